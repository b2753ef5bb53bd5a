//! A Markdown document: its headings, its links, and its words apart from its code.

use std::collections::{BTreeMap, BTreeSet};

/// A document, line by line.
pub(super) struct Document<'a> {
    pub(super) lines: Vec<Line<'a>>,
}

/// A line of a document.
pub(super) struct Line<'a> {
    pub(super) raw: &'a str,
    /// Whether it is in a code block.
    pub(super) is_block: bool,
    /// The line without its code, indentation and quote markers.
    pub(super) prose: String,
    /// The code that begins here: spans, or the line itself in a code block.
    pub(super) code: Vec<String>,
}

impl<'a> Line<'a> {
    /// Whether it is a row of a table.
    pub(super) fn is_row(&self) -> bool {
        !self.is_block && unquoted(self.raw).starts_with('|')
    }

    /// The line without its indentation, quote markers and list marker.
    pub(super) fn content(&self) -> &'a str {
        let text = unquoted(self.raw);
        let (first, rest) = text.split_once(' ').unwrap_or_default();
        let is_marker = matches!(first, "-" | "*" | "+")
            || first
                .strip_suffix(['.', ')'])
                .is_some_and(|it| it.parse::<u32>().is_ok());
        if is_marker { rest.trim_start() } else { text }
    }

    /// Whether it is plain text, which continues the paragraph or list item of the line before.
    pub(super) fn is_plain(&self) -> bool {
        let text = unquoted(self.raw);
        !(self.is_block || self.is_row() || self.heading().is_some() || text.is_empty())
            && self.content() == text
    }

    pub(super) fn heading(&self) -> Option<&'a str> {
        let heading = self.raw.trim_start_matches('#');
        (!self.is_block && heading.len() < self.raw.len()).then(|| heading.trim())
    }

    /// The number of the rule in this row: `7.13`.
    pub(super) fn rule(&self) -> Option<&'a str> {
        let first = self.raw.split('|').nth(1)?.trim();
        (self.is_row() && first.contains('.') && is_number(first)).then_some(first)
    }
}

impl<'a> Document<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let mut lines: Vec<Line> = Vec::new();
        let mut in_block = false;
        // The line on which a span began that is still open: it may end on a later line.
        let mut open: Option<usize> = None;
        for raw in text.lines() {
            let is_fence = unquoted(raw).starts_with("```");
            in_block ^= is_fence;
            let mut line = Line {
                raw,
                is_block: in_block || is_fence,
                prose: String::new(),
                code: Vec::new(),
            };
            if line.is_block {
                if !is_fence {
                    line.code.push(raw.to_owned());
                }
                lines.push(line);
                open = None;
                continue;
            }
            if unquoted(raw).is_empty() || raw.starts_with(['|', '#']) {
                open = None;
            }
            let at = lines.len();
            lines.push(line);
            if let Some(span) = open.and_then(|from| lines[from].code.last_mut()) {
                span.push(' ');
            }
            for (number, piece) in unquoted(raw).split('`').enumerate() {
                if number > 0 {
                    open = match open {
                        Some(_) => None,
                        None => {
                            lines[at].code.push(String::new());
                            Some(at)
                        }
                    };
                }
                match open.and_then(|from| lines[from].code.last_mut()) {
                    Some(span) => span.push_str(piece),
                    None => lines[at].prose.push_str(piece),
                }
            }
        }
        Self { lines }
    }

    /// The lines with their numbers.
    pub(super) fn numbered(&self) -> impl Iterator<Item = (usize, &Line<'a>)> {
        (1..).zip(&self.lines)
    }

    /// Targets of links, with the numbers of their lines.
    pub(super) fn links(&self) -> impl Iterator<Item = (usize, &str)> {
        self.numbered().flat_map(|(number, line)| {
            let targets = line.prose.split("](").skip(1);
            targets.filter_map(move |rest| Some((number, rest.split_once(')')?.0)))
        })
    }

    fn headings(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().filter_map(Line::heading)
    }

    /// What a link can name after `#`, made from the headings as GitHub does.
    pub(super) fn anchors(&self) -> BTreeSet<String> {
        let mut seen: BTreeMap<String, usize> = BTreeMap::new();
        let anchors = self.headings().map(|heading| {
            let anchor = anchor(heading);
            let times = seen.entry(anchor.clone()).or_default();
            *times += 1;
            match *times {
                1 => anchor,
                times => format!("{anchor}-{}", times - 1),
            }
        });
        anchors.collect()
    }

    /// The text between each heading and the next one, without its code, by the heading's anchor.
    pub(super) fn sections(&self) -> BTreeMap<String, String> {
        let mut sections: BTreeMap<String, String> = BTreeMap::new();
        let mut current = String::new();
        for line in &self.lines {
            match line.heading() {
                Some(heading) => current = anchor(heading),
                None => {
                    let text = sections.entry(current.clone()).or_default();
                    text.extend([line.prose.as_str(), "\n"]);
                }
            }
        }
        sections
    }

    /// The numbers that headings and rows of tables begin with: `7` of `## 7. Compaction`, `7.1` of `| 7.1 |`.
    pub(super) fn numbers(&self) -> BTreeSet<&str> {
        let rows = self.lines.iter().filter(|line| line.is_row());
        let rows = rows.filter_map(|line| line.raw.split('|').nth(1));
        let firsts = self.headings().chain(rows);
        firsts
            .filter_map(|text| text.split_whitespace().next())
            .map(|word| word.trim_end_matches('.'))
            .filter(|word| is_number(word))
            .collect()
    }
}

fn unquoted(line: &str) -> &str {
    line.trim_start_matches([' ', '\t', '>']).trim_end()
}

/// The line without the targets of its links.
pub(super) fn without_link_targets(line: &str) -> String {
    let pieces = (0..).zip(line.split("]("));
    let prose = pieces.map(|(at, piece)| match at {
        0 => piece,
        _ => piece.split_once(')').map_or("", |(_, rest)| rest),
    });
    prose.collect::<Vec<_>>().join(" ")
}

/// Whether this is a number as sections have them: `7`, `7.13`.
pub(super) fn is_number(word: &str) -> bool {
    word.split('.')
        .all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit()))
}

fn anchor(heading: &str) -> String {
    let letters = heading.chars().flat_map(char::to_lowercase);
    letters
        .filter_map(|letter| match letter {
            ' ' => Some('-'),
            '-' | '_' => Some(letter),
            _ => letter.is_alphanumeric().then_some(letter),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::Document;

    const TEXT: &str = "# A title: `make it`\n\
        Words, `code`, [a\n\
        link](b.md#c) and `code over\n\
        two lines` and words.\n\
        ```sh\n\
        # no heading [no link](x.md)\n\
        ```\n\
        ## 7. Rules\n\
        ## 7. Rules\n\
        | 7.1 | a rule |\n";

    #[test]
    fn words_and_code_are_told_apart() {
        let document = Document::parse(TEXT);
        let code: Vec<(usize, &str)> = document
            .numbered()
            .flat_map(|(number, line)| line.code.iter().map(move |code| (number, code.as_str())))
            .collect();
        assert_eq!(
            code,
            [
                (1, "make it"),
                (2, "code"),
                (3, "code over two lines"),
                (6, "# no heading [no link](x.md)"),
            ]
        );
        assert_eq!(document.lines[1].prose, "Words, , [a");
        assert_eq!(document.lines[3].prose, " and words.");
        assert_eq!(document.links().collect::<Vec<_>>(), [(3, "b.md#c")]);
    }

    #[test]
    fn headings_have_anchors_and_numbers() {
        let document = Document::parse(TEXT);
        let anchors: Vec<String> = document.anchors().into_iter().collect();
        assert_eq!(anchors, ["7-rules", "7-rules-1", "a-title-make-it"]);
        let numbers: Vec<&str> = document.numbers().into_iter().collect();
        assert_eq!(numbers, ["7", "7.1"]);
    }
}
