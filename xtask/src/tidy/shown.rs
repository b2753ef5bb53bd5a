//! Checks that each rule of the domain has its own number, which is above a test that shows it:
//!
//! ```text
//! // Rules 2.5, 2.6
//! #[test]
//! fn a_grant_counts_until_the_time_tick_reaches_its_expiry() {
//! ```
//!
//! It also checks that the tests exist that documents name.

use std::collections::{BTreeMap, BTreeSet};

use super::markdown::{Document, is_number};
use super::names::RULES;
use super::{Finding, Tree};

/// What stands before a test function.
const TESTS: [&str; 2] = ["#[test]", "#[tokio::test"];
/// What a line with the numbers of rules begins with.
const MARKS: [&str; 2] = ["// Rule ", "// Rules "];
/// Names of tests have at least this many words.
const WORDS_MIN: usize = 4;
/// Beginnings of the names of metrics, which can be as long.
const METRICS: [&str; 5] = ["quorate_", "milvus_", "etcd_", "grpc_", "process_"];

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    check_names(tree, findings);
    let text = tree.text(RULES).unwrap_or_default();
    let mut unshown = BTreeMap::new();
    for (line, of) in Document::parse(text).numbered() {
        if let Some(number) = of.rule()
            && unshown.insert(number, line).is_some()
        {
            let what = format!("there are two rules {number}; give this one another number");
            findings.push(Finding::new(RULES, line, what));
        }
    }
    let rules: BTreeSet<&str> = unshown.keys().copied().collect();
    for (file, text) in sources(tree) {
        let lines: Vec<&str> = text.lines().map(str::trim_start).collect();
        for (at, line) in lines.iter().enumerate() {
            let numbers = marked(line);
            if numbers.is_empty() {
                continue;
            }
            let mut find = |what: String| findings.push(Finding::new(file, at + 1, what));
            let next = lines.get(at + 1).copied().unwrap_or_default();
            if !TESTS.iter().any(|mark| next.starts_with(mark)) {
                find("the numbers of rules stand right above #[test]; move them there".to_owned());
                continue;
            }
            for number in numbers {
                if !rules.contains(number) {
                    find(format!(
                        "there is no rule {number} in {RULES}; name one that is there"
                    ));
                }
                unshown.remove(number);
            }
        }
    }
    for (number, line) in unshown {
        let what =
            format!("no test shows this rule; write \"// Rule {number}\" above one that does");
        findings.push(Finding::new(RULES, line, what));
    }
}

/// The rules that a line marks as shown by the test below it: `// Rules 2.5, 2.6`.
fn marked(line: &str) -> Vec<&str> {
    let numbers = MARKS.iter().find_map(|mark| line.strip_prefix(mark));
    let numbers: Vec<&str> = numbers.unwrap_or_default().split(", ").collect();
    let are_rules = numbers
        .iter()
        .all(|number| number.contains('.') && is_number(number));
    if are_rules { numbers } else { Vec::new() }
}

/// Checks that tests exist which documents name, and functions with names as long.
fn check_names(tree: &Tree, findings: &mut Vec<Finding>) {
    let functions = functions(tree);
    for (file, text) in tree.documents() {
        for (line, of) in Document::parse(text).numbered() {
            let named = of.code.iter().filter(|code| is_test_name(code));
            for name in named.filter(|name| !functions.contains(name.as_str())) {
                let what = format!("there is no test {name}; name one that is there");
                findings.push(Finding::new(file, line, what));
            }
        }
    }
}

fn is_test_name(code: &str) -> bool {
    let mut words = code.split('_');
    words.clone().count() >= WORDS_MIN
        && !METRICS.iter().any(|begin| code.starts_with(begin))
        && words.all(|word| {
            let mut letters = word.bytes();
            !word.is_empty()
                && letters.all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
        })
}

/// The names of all functions.
fn functions(tree: &Tree) -> BTreeSet<&str> {
    let behind = sources(tree).flat_map(|(_, text)| text.split("fn ").skip(1));
    let named = behind.filter_map(|rest| rest.split(['(', '<']).next());
    named.collect()
}

fn sources(tree: &Tree) -> impl Iterator<Item = (&str, &str)> {
    let texts = tree.texts();
    texts.filter(|(file, _)| file.ends_with(".rs") && !super::is_own(file))
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn rules_without_a_number_or_test_of_their_own_are_found() {
        let tree = Tree::of(&[
            ("README.md", "[rules](docs/rules.md)"),
            (
                "docs/rules.md",
                "| 1.1 | a |\n| 1.2 | b |\n| 1.2 | c |\n| 1.3 | d |\n",
            ),
            (
                "src/a.rs",
                "// Rules 1.1, 1.4\n\
                 #[tokio::test(start_paused = true)]\n\
                 async fn it_is_so() {}\n\
                 \n\
                 // Rule 1.3\n\
                 fn no_test() {}\n\
                 \n\
                 // Rule 1 of a game, and no rule of ours.\n\
                 \x20   // Rule 1.2\n\
                 \x20   #[test]\n",
            ),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "docs/rules.md:3: there are two rules 1.2; give this one another number",
                "docs/rules.md:4: no test shows this rule; write \"// Rule 1.3\" above one that does",
                "src/a.rs:1: there is no rule 1.4 in docs/rules.md; name one that is there",
                "src/a.rs:5: the numbers of rules stand right above #[test]; move them there",
            ]
        );
    }

    #[test]
    fn names_of_tests_that_are_not_there_are_found() {
        let tree = Tree::of(&[
            (
                "README.md",
                "`it_is_so_here`, `it_was_so_here`, `quorate_log_lines_lost`, `a_b`, `__a_b__`",
            ),
            ("src/a.rs", "#[test]\nfn it_is_so_here() {}\n"),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            ["README.md:1: there is no test it_was_so_here; name one that is there"]
        );
    }
}
