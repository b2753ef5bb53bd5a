//! Checks that documents, their sections and decisions exist where code or documentation names them.

use super::markdown::{Document, is_number, without_link_targets};
use super::tree::beside;
use super::{Finding, Tree};

/// The rules of the domain, whose numbers the code cites.
pub(super) const RULES: &str = "docs/rules.md";
/// Where the package puts the documentation (`scripts/dist.sh`).
const INSTALLED: &str = "/usr/share/doc/quorate/";
/// Documents that programs write.
const WRITTEN: [&str; 1] = ["result.md"];
/// Works outside of the repository whose sections may be cited.
const OUTSIDE: [&str; 2] = ["dissertation", "RFC"];
/// A section's number may come this many lines after the name of its document.
const LINES_BEFORE: usize = 2;

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    for (file, text) in tree.texts().filter(|(file, _)| !super::is_own(file)) {
        let lines: Vec<&str> = text.lines().collect();
        for (at, line) in lines.iter().enumerate() {
            let before = lines[at.saturating_sub(LINES_BEFORE)..at].join(" ");
            let problems = documents(tree, file, line)
                .into_iter()
                .chain(sections(tree, &before, line))
                .chain(decisions(tree, line));
            findings.extend(problems.map(|what| Finding::new(file, at + 1, what)));
        }
    }
    if let Some(text) = tree.text(RULES) {
        let rules = Document::parse(text);
        let numbers = rules.numbers();
        for (line, of) in rules.numbered() {
            let cited = of.prose.split('(').skip(1).filter_map(|rest| {
                let (cited, _) = rest.split_once(')')?;
                (is_number(cited) && cited.contains('.')).then_some(cited)
            });
            for number in cited.filter(|number| !numbers.contains(number)) {
                let what = format!("there is no rule {number}; cite one that is there");
                findings.push(Finding::new(RULES, line, what));
            }
        }
    }
}

/// Splits a text into words that may be paths or names.
pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"_./:-".contains(letter))
        .map(|word| word.trim_end_matches(['.', ':', '-', '/']))
        .filter(|word| !word.is_empty())
}

/// Whether a path ends with this name, which may begin at any directory.
pub(super) fn ends_with(path: &str, name: &str) -> bool {
    let name = name.trim_start_matches("../").trim_start_matches("./");
    let before = path.strip_suffix(name);
    before.is_some_and(|before| before.is_empty() || before.ends_with('/'))
}

fn is_document(word: &str) -> bool {
    let stem = word.strip_suffix(".md").filter(|stem| !stem.is_empty());
    stem.is_some_and(|stem| !stem.contains("://"))
}

fn documents(tree: &Tree, file: &str, line: &str) -> Vec<String> {
    // Targets of links are checked as links.
    let prose = without_link_targets(line);
    let named = words(&prose).filter(|word| is_document(word));
    let missing = named.filter(|word| {
        let name = word.strip_prefix(INSTALLED).unwrap_or(word);
        let is_there = tree.has(name)
            || beside(file, name).is_some_and(|path| tree.has(&path))
            || tree.documents().any(|(path, _)| ends_with(path, name));
        !is_there && !WRITTEN.contains(&name)
    });
    missing
        .map(|name| format!("there is no {name}; name a document that is there"))
        .collect()
}

/// Before each `§` must come the name of a document that has this section or rule.
fn sections(tree: &Tree, before: &str, line: &str) -> impl Iterator<Item = String> {
    line.match_indices('§').filter_map(move |(at, sign)| {
        let number = words(&line[at + sign.len()..]).next().unwrap_or_default();
        let context = format!("{before} {}", &line[..at]);
        let cited = words(&context).filter(|word| is_document(word) || OUTSIDE.contains(word));
        let Some(cited) = cited.last() else {
            return Some(format!(
                "§{number} of what? Name the document before it, as in `{RULES}` §1.1"
            ));
        };
        let has = OUTSIDE.contains(&cited)
            || tree
                .text(cited)
                .is_some_and(|text| Document::parse(text).numbers().contains(number));
        (!has).then(|| format!("{cited} has no §{number}; cite one that is there"))
    })
}

/// `ADR 14` is `docs/adr/0014-….md`.
fn decisions(tree: &Tree, line: &str) -> impl Iterator<Item = String> {
    let numbers = line.split("ADR ").skip(1).filter_map(|rest| {
        let end = rest.find(|letter: char| !letter.is_ascii_digit());
        rest[..end.unwrap_or(rest.len())].parse::<u32>().ok()
    });
    let missing = numbers.filter(move |number| {
        let begin = format!("docs/adr/{number:04}-");
        !tree.paths().any(|path| path.starts_with(&begin))
    });
    missing.map(|number| format!("there is no ADR {number} in docs/adr; cite one that is there"))
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn names_of_what_is_not_there_are_found() {
        let tree = Tree::of(&[
            (
                "README.md",
                "[rules](docs/rules.md), [one](docs/adr/0001-one.md)",
            ),
            (
                "docs/rules.md",
                "## 1. A\n| 1.1 | as in (1.1) |\n| 1.2 | as in (1.3), at 0.3 (or 7) |",
            ),
            ("docs/adr/0001-one.md", "See ADR 1 and ADR 2."),
            ("src/tests.rs", "// Rules 1.1, 1.2\n#[test]\n"),
            (
                "src/a.rs",
                "//! `docs/rules.md` §1, §1.2 and §1.3.\n\
                 //! Raft's dissertation §6.4.\n\
                 // See docs/gone.md, https://example.org/a.md and rules.md.\n",
            ),
            (
                "src/b.rs",
                "/// By `docs/rules.md`\n/// §1.1.\n\n\n// By §5.\n",
            ),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "docs/adr/0001-one.md:1: there is no ADR 2 in docs/adr; cite one that is there",
                "docs/rules.md:3: there is no rule 1.3; cite one that is there",
                "src/a.rs:1: docs/rules.md has no §1.3; cite one that is there",
                "src/a.rs:3: there is no docs/gone.md; name a document that is there",
                "src/b.rs:5: §5 of what? Name the document before it, as in `docs/rules.md` §1.1",
            ]
        );
    }
}
