//! Checks what no compiler does: that documents, rules, files, tests and variables exist wherever code or documentation
//! names them, and that the documentation describes today's product.

mod assertions;
mod comments;
mod diary;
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
mod wording;
mod wrapping;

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
    module_layout(tree, &mut findings);
    assertions::check(tree, &mut findings);
    comments::check(tree, &mut findings);
    figures::check(tree, &mut findings);
    links::check(tree, &mut findings);
    names::check(tree, &mut findings);
    prints::check(tree, &mut findings);
    release::check(tree, &mut findings);
    shown::check(tree, &mut findings);
    sources::check(tree, &mut findings);
    variables::check(tree, &mut findings);
    diary::check(tree, &mut findings);
    wording::check(tree, &mut findings);
    wrapping::check(tree, &mut findings);
    findings.sort();
    findings.dedup();
    findings
}

/// Whether a file belongs to these checks, whose tests name things that do not exist.
fn is_own(file: &str) -> bool {
    file.starts_with("xtask/src/tidy")
}

/// A module is `name.rs`, and its submodules are in `name/`.
fn module_layout(tree: &Tree, findings: &mut Vec<Finding>) {
    for path in tree.paths() {
        if let Some(folder) = path.strip_suffix("/mod.rs") {
            findings.push(Finding::new(path, 1, format!("move it to {folder}.rs")));
        }
    }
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

    #[test]
    fn a_module_in_the_other_layout_is_found() {
        let tree = Tree::of(&[("crates/a/src/b/mod.rs", "")]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            ["crates/a/src/b/mod.rs:1: move it to crates/a/src/b.rs"]
        );
    }
}
