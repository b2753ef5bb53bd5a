//! Checks that documents have each variable that the code reads.

use std::collections::{BTreeMap, BTreeSet};

use super::markdown::Document;
use super::{Finding, Tree};

/// What all our variables begin with.
const VARIABLE: &str = "QUORATE_";
/// Tests at the end of a file.
const TESTS: &str = "#[cfg(test)]\nmod tests {";

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let mut read = BTreeMap::new();
    for (file, text) in tree.texts().filter(|(file, _)| is_product(file)) {
        let text = text.split(TESTS).next().unwrap_or(text);
        for (at, name) in variables(text) {
            read.entry(name).or_insert((file, line_of(text, at)));
        }
    }
    let told = told_variables(tree);
    for (name, (file, line)) in read {
        if !told.contains(name) {
            let what = format!("no page in docs/ tells of {name}; add it to docs/config.md");
            findings.push(Finding::new(file, line, what));
        }
    }
}

/// Whether a file is compiled into the product.
fn is_product(file: &str) -> bool {
    let of_crate = file.strip_prefix("crates/").and_then(|below| {
        let (_, below) = below.split_once('/')?;
        below.strip_prefix("src/")
    });
    of_crate.is_some_and(|below| {
        below.ends_with(".rs") && !below.ends_with("tests.rs") && !below.starts_with("testing")
    }) && !super::is_own(file)
}

fn line_of(text: &str, at: usize) -> usize {
    text[..at].matches('\n').count() + 1
}

/// Names of variables that are alone in quotes, with their offsets.
fn variables(text: &str) -> impl Iterator<Item = (usize, &str)> {
    text.match_indices(VARIABLE).filter_map(move |(at, _)| {
        let begins = text[..at].ends_with('"');
        let (name, _) = text[at..].split_once('"')?;
        (begins && is_variable(name)).then_some((at, name))
    })
}

fn is_variable(name: &str) -> bool {
    !name.ends_with('_')
        && name
            .bytes()
            .all(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit() || byte == b'_')
}

/// All variables in `docs/`. In a group that differs at the end, the others may be shortened: `QUORATE_TLS_CA`,
/// `_CERT`.
fn told_variables(tree: &Tree) -> BTreeSet<String> {
    let mut told = BTreeSet::new();
    for (_, text) in tree
        .documents()
        .filter(|(file, _)| file.starts_with("docs/"))
    {
        let mut before = String::new();
        for code in Document::parse(text)
            .lines
            .iter()
            .flat_map(|line| &line.code)
        {
            for word in code.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_')
            {
                if word.starts_with(VARIABLE) {
                    before = word.to_owned();
                    told.insert(before.clone());
                } else if word.starts_with('_') && is_variable(word) {
                    let stem = before.rsplit_once('_').map_or("", |(stem, _)| stem);
                    told.insert(format!("{stem}{word}"));
                }
            }
        }
    }
    told
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn variables_that_no_page_tells_of_are_found() {
        let tree = Tree::of(&[
            ("README.md", "[settings](docs/config.md)"),
            ("docs/config.md", "`QUORATE_TLS_CA`, `_CERT`\n"),
            (
                "crates/a/src/a.rs",
                "fn f() {\n\
                 let name = [\"QUORATE_TLS_CERT\", \"QUORATE_NEW\", \"QUORATE_S3_\"];\n}\n\
                 #[cfg(test)]\nmod tests {\n    \"QUORATE_OF_A_TEST\"\n}",
            ),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "crates/a/src/a.rs:2: no page in docs/ tells of QUORATE_NEW; add it to docs/config.md",
            ]
        );
    }
}
