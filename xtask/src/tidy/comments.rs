//! Applies the phrase list of [`super::wording`] to Rust comments.
//!
//! Some crates, and command help, must have none of the phrases. The others have a recorded count that may only fall.

use std::collections::{BTreeMap, BTreeSet};

use super::{Finding, Tree, wording};
use crate::lexer::{Kind, tokenize};

/// Crates whose comments must have none of the phrases.
const CLEAN: [&str; 5] = [
    "crates/admin",
    "crates/backup",
    "crates/leadership",
    "crates/membership",
    "crates/server",
];
/// Has a line `DIRECTORY COUNT` for each directory whose count is not zero.
const RECORD: &str = ".config/comment-phrases.txt";
/// Doc comments of items that derive one of these are command help.
const CLAP_TRAITS: [&str; 4] = ["Parser", "Subcommand", "Args", "ValueEnum"];

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let mut counted: BTreeMap<&str, Vec<Finding>> = BTreeMap::new();
    for (file, source) in tree.texts().filter(|(file, _)| file.ends_with(".rs")) {
        let (directory, help) = (directory(file), help_lines(source));
        for finding in wording::find(file, &comments(source)) {
            if CLEAN.contains(&directory) || help.contains(&finding.line) {
                findings.push(finding);
            } else {
                counted.entry(directory).or_default().push(finding);
            }
        }
    }
    let record = read_record(tree, findings);
    let directories: BTreeSet<&str> = record.keys().chain(counted.keys()).copied().collect();
    for directory in directories {
        let (line, recorded) = record.get(directory).copied().unwrap_or((1, 0));
        let mut found = counted.remove(directory).unwrap_or_default();
        let count = found.len();
        let advice = if count > recorded {
            findings.append(&mut found);
            "all are listed: rewrite those that you added".to_owned()
        } else if count == recorded {
            continue;
        } else if count == 0 {
            "delete this line".to_owned()
        } else {
            format!("record {count} here")
        };
        let what = format!(
            "the comments in {directory} have {count} nonstandard phrases, not {recorded}; {advice}"
        );
        findings.push(Finding::new(RECORD, line, what));
    }
}

/// The line number and the count of each recorded directory.
fn read_record<'a>(
    tree: &'a Tree,
    findings: &mut Vec<Finding>,
) -> BTreeMap<&'a str, (usize, usize)> {
    let mut record = BTreeMap::new();
    let lines = (1..).zip(tree.text(RECORD).unwrap_or_default().lines());
    for (number, line) in lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')) {
        let (directory, count) = line.split_once(' ').unwrap_or_default();
        if let Ok(count) = count.parse() {
            record.insert(directory, (number, count));
        } else {
            let what = "write a directory, a space and a count";
            findings.push(Finding::new(RECORD, number, what));
        }
    }
    record
}

/// The directory under which a file is counted: `crates/NAME`, or else its top-level directory.
fn directory(file: &str) -> &str {
    let depth = usize::from(file.starts_with("crates/"));
    let end = file.match_indices('/').nth(depth);
    end.map_or(file, |(end, _)| &file[..end])
}

/// The line comments of a source file as a Markdown document with the same line numbers.
fn comments(source: &str) -> String {
    let mut lines = vec![""; source.lines().count()];
    for token in tokenize(source) {
        if let (Kind::Comment, Some(text)) = (token.kind, token.text.strip_prefix("//")) {
            lines[token.line - 1] = text.trim_start_matches(['/', '!']);
        }
    }
    lines.join("\n")
}

/// The numbers of the doc comment lines inside clap's structs and enums.
fn help_lines(source: &str) -> BTreeSet<usize> {
    let (mut lines, mut is_inside) = (BTreeSet::new(), false);
    for (number, line) in (1..).zip(source.lines()) {
        if line.starts_with("#[derive(") {
            is_inside = CLAP_TRAITS.iter().any(|name| line.contains(name));
        } else if line.starts_with('}') {
            is_inside = false;
        } else if is_inside && line.trim_start().starts_with("///") {
            lines.insert(number);
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::{RECORD, Tree, check};

    fn found(files: &[(&str, &str)]) -> Vec<String> {
        let mut findings = Vec::new();
        check(&Tree::of(files), &mut findings);
        findings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn a_clean_crate_has_no_phrase_in_its_comments() {
        let source = "//! Gone for\n//! good, unlike `folder`.\n\
                      /// ```\n/// let folder;\n/// ```\n\
                      f(folder, \"\n// folder\"); // A folder.\n// Its folder.\n";
        assert_eq!(
            found(&[("crates/admin/src/lib.rs", source)]),
            [
                "crates/admin/src/lib.rs:2: write \"permanently\" instead of \"for good\"",
                "crates/admin/src/lib.rs:7: write \"directory\" instead of \"folder\"",
                "crates/admin/src/lib.rs:8: write \"directory\" instead of \"folder\"",
            ]
        );
    }

    #[test]
    fn command_help_has_no_phrase_in_any_crate() {
        let source = "#[derive(clap::Args)]\nstruct Save {\n    /// The Folder\n    to: String,\n}\n\
                      /// A private comment about a folder.\nfn save() {}\n";
        assert_eq!(
            found(&[("src/cli.rs", source), (RECORD, "src 1")]),
            ["src/cli.rs:3: write \"directory\" instead of \"folder\""]
        );
    }

    #[test]
    fn other_crates_must_match_the_record() {
        let with = |record| {
            found(&[
                ("crates/a/src/b.rs", "// folder\n// anew"),
                (RECORD, record),
            ])
        };
        assert!(with("# Counts\ncrates/a 2\n").is_empty());
        assert!(with("crates/a 3")[0].ends_with("not 3; record 2 here"));
        assert!(with("crates/a 2\ntests 1")[0].ends_with("not 1; delete this line"));
        assert!(with("crates/a two")[0].ends_with("a space and a count"));
        for record in ["crates/a 1", ""] {
            let found = with(record);
            assert!(found[0].starts_with("crates/a/src/b.rs:1:"));
            assert!(found[1].starts_with("crates/a/src/b.rs:2:"));
            assert!(found[2].ends_with("rewrite those that you added"));
        }
    }
}
