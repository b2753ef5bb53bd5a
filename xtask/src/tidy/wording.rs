//! Checks that documents use standard technical terms. [`super::comments`] applies the same list to Rust comments.

use super::markdown::{Document, without_link_targets};
use super::{Finding, Tree};

/// Phrases that always have a better replacement, with that replacement.
const PHRASES: &[(&str, &str)] = &[
    ("somebody", "the client, leader or operator"),
    ("whoever", "the client, leader or operator"),
    ("everybody", "all clients"),
    ("anybody", "any client, any replica"),
    ("nobody", "no client, no replica"),
    ("folder", "directory"),
    ("folders", "directories"),
    ("processor", "CPU"),
    ("processors", "CPUs"),
    ("anew", "again"),
    ("for good", "permanently"),
    ("all the same", "anyway"),
    ("by itself", "automatically"),
    ("by themselves", "automatically"),
    ("under way", "in progress"),
    ("level zero", "L0"),
    ("level-zero", "L0"),
    ("switch on", "enable"),
    ("switches on", "enables"),
    ("switched on", "enabled"),
    ("switch off", "disable"),
    ("switches off", "disables"),
    ("switched off", "disabled"),
    ("carry out", "execute"),
    ("carries out", "executes"),
    ("carried out", "executed"),
    ("go on", "continue"),
    ("goes on", "continues"),
    ("take back", "undo"),
    ("takes back", "undoes"),
    ("taken back", "undone"),
    ("give back", "release"),
    ("gives back", "releases"),
    ("given back", "released"),
    ("mend", "fix"),
    ("a try", "an attempt"),
    ("delete log", "deltalog"),
    ("delete logs", "deltalogs"),
    ("short way", "fast path"),
    ("usual way", "regular path"),
    ("show a certificate", "present a certificate"),
    ("shows a certificate", "presents a certificate"),
    ("odd requests", "malformed requests"),
    ("in the place of", "instead of"),
    ("behind etcd's api", "in the etcd keyspace"),
];
/// Product names that take an article only before another noun, as in "a Milvus cluster".
const ARTICLES: [&str; 3] = ["a milvus", "an etcd", "a kubernetes"];

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    for (file, text) in tree.documents() {
        findings.extend(find(file, text));
    }
}

/// One finding for each occurrence of a phrase in Markdown text, on the line where the phrase ends.
pub(super) fn find(file: &str, markdown: &str) -> Vec<Finding> {
    // The lines are joined, because a phrase may be wrapped. An empty line leaves two spaces, which no phrase has.
    let (mut text, mut line_starts) = (String::new(), Vec::new());
    for line in Document::parse(markdown).lines {
        line_starts.push(text.len());
        text.push_str(&without_link_targets(&line.prose).to_lowercase());
        text.push(' ');
    }
    let finding = |end: usize, what: String| {
        Finding::new(
            file,
            line_starts.partition_point(|&start| start < end),
            what,
        )
    };
    let mut findings = Vec::new();
    for (phrase, better) in PHRASES {
        for end in ends(&text, phrase) {
            findings.push(finding(
                end,
                format!("write \"{better}\" instead of \"{phrase}\""),
            ));
        }
    }
    for phrase in ARTICLES {
        for end in ends(&text, phrase).filter(|&end| text[end..].starts_with(['.', ',', ';', '\'']))
        {
            let what = format!("write the name without an article instead of \"{phrase}\"");
            findings.push(finding(end, what));
        }
    }
    findings.sort();
    findings
}

/// The end offset of each place where `phrase` stands as whole words.
fn ends(text: &str, phrase: &str) -> impl Iterator<Item = usize> {
    text.match_indices(phrase).filter_map(|(start, _)| {
        let end = start + phrase.len();
        let is_whole = !text[..start].ends_with(char::is_alphanumeric)
            && !text[end..].starts_with(char::is_alphanumeric);
        is_whole.then_some(end)
    })
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    fn found(readme: &str) -> Vec<String> {
        let findings = findings(&Tree::of(&[("README.md", readme)]));
        findings.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn nonstandard_phrases_are_found_even_if_wrapped() {
        assert_eq!(
            found("- It is gone for\n  good.\n\n> Start a Milvus cluster, or an\n> etcd.\n"),
            [
                "README.md:2: write \"permanently\" instead of \"for good\"",
                "README.md:5: write the name without an article instead of \"an etcd\"",
            ]
        );
    }

    #[test]
    fn code_link_targets_and_separate_words_are_allowed() {
        let text = "Recommended: `--folder`, [a page](https://example.com/folder) for\n`a` good reason, for\n\ngood.";
        assert!(found(text).is_empty());
    }
}
