//! Checks what no compiler does: that documents, rules, files, tests and variables exist wherever code or documentation
//! names them.

mod assertions;
mod figures;
mod links;
mod markdown;
mod names;
mod prints;
mod release;
mod shown;
mod sources;
mod tree;
mod variables;

use std::fmt;

pub(crate) use tree::Tree;

/// Something to correct.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// Path from the root of the repository.
    file: String,
    /// Counted from 1.
    line: usize,
    /// What is wrong, and what to do.
    what: String,
}

impl Finding {
    fn new(file: &str, line: usize, what: impl Into<String>) -> Self {
        Self {
            file: file.to_owned(),
            line,
            what: what.into(),
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.file, self.line, self.what)
    }
}

/// All findings, by file and line.
pub(crate) fn findings(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    assertions::check(tree, &mut findings);
    figures::check(tree, &mut findings);
    links::check(tree, &mut findings);
    names::check(tree, &mut findings);
    prints::check(tree, &mut findings);
    release::check(tree, &mut findings);
    shown::check(tree, &mut findings);
    sources::check(tree, &mut findings);
    variables::check(tree, &mut findings);
    findings.sort();
    findings.dedup();
    findings
}

/// Whether a file belongs to these checks, whose tests name things that do not exist.
fn is_own(file: &str) -> bool {
    file.starts_with("xtask/src/tidy")
}

#[cfg(test)]
mod tests {
    use super::{Tree, findings};

    #[test]
    fn a_tidy_tree_has_no_findings() {
        let tree = Tree::of(&[
            ("README.md", "# Name\n\n[Rules](docs/rules.md#rules)"),
            (
                "docs/rules.md",
                "# Rules\n\n| 1.1 | a rule | `src/lib.rs` |",
            ),
            (
                "src/lib.rs",
                "//! By `docs/rules.md` §1.1.\n\n// Rule 1.1\n#[test]\nfn a_rule() {}\n",
            ),
        ]);
        assert_eq!(findings(&tree), []);
    }
}
