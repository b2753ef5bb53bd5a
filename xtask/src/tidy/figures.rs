//! Checks that the README repeats measured figures as the benchmarks have them. Each figure must be in a section of the
//! benchmarks that its paragraph, list item or table row links to.

use super::markdown::{Document, is_number};
use super::{Finding, Tree};

const README: &str = "README.md";
const BENCHMARKS: &str = "docs/benchmarks.md";
/// A number is a figure if one of these follows it.
const UNITS: [&str; 9] = ["µs", "ms", "s", "min", "kB", "MB", "GB", "%", "×"];

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let (Some(readme), Some(benchmarks)) = (tree.text(README), tree.text(BENCHMARKS)) else {
        return;
    };
    let sections = Document::parse(benchmarks).sections();
    let link = format!("]({BENCHMARKS}#");
    for (line, block) in blocks(&Document::parse(readme)) {
        let anchors = block.split(&link).skip(1);
        let anchors = anchors.filter_map(|rest| sections.get(rest.split_once(')')?.0));
        let measured: Vec<String> = anchors.flat_map(|text| figures(text)).collect();
        for figure in figures(&block) {
            if !measured.contains(&figure) {
                let what = format!(
                    "{figure} is in no section of {BENCHMARKS} that is linked here; correct it, or link its section"
                );
                findings.push(Finding::new(README, line, what));
            }
        }
    }
}

/// Paragraphs, list items and table rows, with the numbers of their first lines.
fn blocks(document: &Document<'_>) -> Vec<(usize, String)> {
    let mut blocks: Vec<(usize, String)> = Vec::new();
    for (number, line) in document.numbered() {
        let begins = line.prose.is_empty() || line.prose.starts_with(['|', '-', '#']);
        match blocks.last_mut() {
            Some((_, block)) if !begins && !block.is_empty() => {
                block.push(' ');
                block.push_str(&line.prose);
            }
            _ => blocks.push((number, line.prose.clone())),
        }
    }
    blocks
}

/// All numbers with a unit: `0.76 s`, `1,200 MB`, `1.4 ×`.
fn figures(text: &str) -> Vec<String> {
    let text = text.replace(',', "").replace('×', " × ");
    let words = text.split(|letter: char| letter.is_whitespace() || "|[]()*:;".contains(letter));
    let words = words.filter(|word| !word.is_empty());
    let words: Vec<&str> = words.map(|word| word.trim_end_matches('.')).collect();
    let pairs = words.windows(2);
    let pairs = pairs.filter(|pair| is_number(pair[0]) && UNITS.contains(&pair[1]));
    pairs.map(|pair| pair.join(" ")).collect()
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn figures_that_the_linked_section_does_not_have_are_found() {
        let tree = Tree::of(&[
            (
                "README.md",
                "Release 2.3.5 needs [0.5 GB](docs/benchmarks.md#memory) or 1,200 MB,\n\
                 and restarts in 1.52 s.\n\
                 \n\
                 | [failover](docs/benchmarks.md#failover) | 0.76 s | 1.4× | 1.52 s |\n\
                 | no link | 0.76 s |\n\
                 - [1.76 s](docs/benchmarks.md#failover), `sleep 5 s`\n",
            ),
            (
                "docs/benchmarks.md",
                "## Memory\n\n| 1,200 MB | 1.52 s | 10.5 GB |\n\n## Failover\n\n1.4× faster: 0.76 s.\n",
            ),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        let found = found
            .iter()
            .filter_map(|line| line.split_once(" is in no section"));
        assert_eq!(
            found.map(|(figure, _)| figure).collect::<Vec<_>>(),
            [
                "README.md:1: 0.5 GB",
                "README.md:4: 1.52 s",
                "README.md:5: 0.76 s",
                "README.md:6: 1.76 s"
            ]
        );
    }
}
