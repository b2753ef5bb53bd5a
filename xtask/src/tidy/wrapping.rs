//! Checks that prose in Markdown files is wrapped, so that a change can be reviewed line by line.

use super::markdown::Document;
use super::{Finding, Tree};

const CHARACTERS_MAX: usize = 120;

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    for (file, text) in tree.documents() {
        let mut in_comment = false;
        for (number, line) in Document::parse(text).numbered() {
            if line.is_block {
                continue;
            }
            in_comment |= line.content().starts_with("<!--");
            let is_exempt = in_comment || line.is_row() || line.heading().is_some();
            in_comment &= !line.raw.contains("-->");
            let length = line.raw.chars().count();
            if length > CHARACTERS_MAX && !is_exempt && can_break(line.content()) {
                let what = format!(
                    "this line has {length} characters; wrap it at {CHARACTERS_MAX}, outside of links and code spans"
                );
                findings.push(Finding::new(file, number, what));
            }
        }
    }
}

/// Whether there is a space outside of links and code spans.
fn can_break(mut text: &str) -> bool {
    while let Some(at) = text.find([' ', '`', '[']) {
        text = &text[at..];
        if text.starts_with(' ') {
            return true;
        }
        let rest = after_code_span(text).or_else(|| after_link(text));
        text = rest.unwrap_or(&text[1..]);
    }
    false
}

/// A span ends with as many backticks as it begins with.
fn after_code_span(text: &str) -> Option<&str> {
    let contents = text.strip_prefix('`')?.trim_start_matches('`');
    let backticks = &text[..text.len() - contents.len()];
    Some(contents.split_once(backticks)?.1)
}

fn after_link(text: &str) -> Option<&str> {
    let (label, target) = text.strip_prefix('[')?.split_once("](")?;
    // In `[a] and [b](c)`, the first bracket does not begin a link.
    let is_link = label.matches('[').count() == label.matches(']').count()
        && label.find('[') <= label.find(']');
    let rest = target.split_once(')')?.1;
    is_link.then_some(rest)
}

#[cfg(test)]
mod tests {
    use super::{Tree, check};

    fn long_lines(text: &str) -> Vec<usize> {
        let mut findings = Vec::new();
        check(&Tree::of(&[("a.md", text)]), &mut findings);
        findings.iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn long_prose_is_found() {
        let (fits, long) = ("µ ".repeat(59) + "µs", "word ".repeat(24) + "end");
        let text = format!(
            "{fits}\n{fits}.\n- {long}\n> {long}\n`{long}` b\n[{long}](a) b\n[a] {long} [b](c)\n<!-- a -->\n{long}"
        );
        assert_eq!(long_lines(&text), [2, 3, 4, 5, 6, 7, 9]);
    }

    #[test]
    fn lines_that_cannot_be_wrapped_are_exempt() {
        let (long, word) = ("word ".repeat(24) + "end", "a".repeat(121));
        let text = format!(
            "# {long}\n| {long} |\n  | {long} |\n```\n{long}\n```\n<!-- {long}\n{long} -->\n\
             {word}\n  - `{long}`,\n> 12. ([`a[0]` {long}](a)).\n``a ` {long}``"
        );
        assert_eq!(long_lines(&text), [0; 0]);
    }
}
