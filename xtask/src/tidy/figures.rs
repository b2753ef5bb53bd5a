//! Checks that documents repeat measured figures as the benchmarks have them. Such a figure must be in a section of the
//! benchmarks that is linked next to it.
//!
//! In the README, every figure counts as measured. Other pages also state settings and limits, so these count there:
//!
//! - the figures in a table that is introduced as "measured";
//! - those in a table row that links to a section of the benchmarks, or in the text of such a link;
//! - those with a decimal point in a sentence with such a link. Settings are mostly whole numbers.

use super::markdown::{Document, is_number};
use super::tree::beside;
use super::{Finding, Tree};

const README: &str = "README.md";
const BENCHMARKS: &str = "docs/benchmarks.md";
/// A number is a figure if one of these follows it.
const UNITS: [&str; 9] = ["µs", "ms", "s", "min", "kB", "MB", "GB", "%", "×"];

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let Some(benchmarks) = tree.text(BENCHMARKS) else {
        return;
    };
    let sections = Document::parse(benchmarks).sections();
    for (file, text) in tree.documents().filter(|(file, _)| *file != BENCHMARKS) {
        for claim in claims(file, &Document::parse(text)) {
            let linked = claim.anchors.iter().filter_map(|it| sections.get(it));
            let measured: Vec<String> = linked.flat_map(|text| figures(text)).collect();
            for figure in claim.figures.iter().filter(|it| !measured.contains(it)) {
                let what = format!(
                    "{figure} is in no section of {BENCHMARKS} that is linked here; correct it, link its section, or, \
                     if it is not a measurement, separate it from the link"
                );
                findings.push(Finding::new(file, claim.line, what));
            }
        }
    }
}

/// Measured figures, and the sections of the benchmarks that are given as their source.
struct Claim {
    /// The first line of the paragraph, list item or table row.
    line: usize,
    figures: Vec<String>,
    anchors: Vec<String>,
}

fn claims(file: &str, document: &Document<'_>) -> Vec<Claim> {
    let (mut claims, mut introduction) = (Vec::new(), String::new());
    for (line, block) in blocks(document) {
        let claim = |text: &str, source: &str| Claim {
            line,
            figures: figures(text),
            anchors: anchors(file, source),
        };
        let is_row = block.starts_with('|');
        if is_row && introduction.to_lowercase().contains("measured") {
            claims.push(claim(&block, &format!("{introduction} {block}")));
        } else if file == README || (is_row && !anchors(file, &block).is_empty()) {
            claims.push(claim(&block, &block));
        } else {
            for sentence in block.split(". ").filter(|it| !anchors(file, it).is_empty()) {
                let links = sentence
                    .split('[')
                    .filter_map(|rest| rest.split_inclusive(')').next());
                let links = links.filter(|link| !anchors(file, link).is_empty());
                let in_links: Vec<String> = links.flat_map(figures).collect();
                let mut claim = claim(sentence, sentence);
                claim
                    .figures
                    .retain(|it| it.contains('.') || in_links.contains(it));
                claims.push(claim);
            }
        }
        if !is_row && !block.is_empty() {
            // Only the last sentence before a table introduces it.
            introduction = block.rsplit(". ").next().unwrap_or_default().to_owned();
        }
    }
    claims
}

/// The sections of the benchmarks that a text in `file` links to.
fn anchors(file: &str, text: &str) -> Vec<String> {
    let anchors = text.split("](").skip(1).filter_map(|rest| {
        let (path, anchor) = rest.split_once(')')?.0.split_once('#')?;
        (beside(file, path)? == BENCHMARKS).then(|| anchor.to_owned())
    });
    anchors.collect()
}

/// Paragraphs, list items and table rows, each joined into one line, with the numbers of their first lines.
fn blocks(document: &Document<'_>) -> Vec<(usize, String)> {
    let mut blocks: Vec<(usize, String)> = Vec::new();
    let mut is_open = false;
    for (number, line) in document.numbered() {
        match blocks.last_mut() {
            Some((_, block)) if is_open && line.is_plain() => {
                block.push(' ');
                block.push_str(&line.prose);
            }
            _ => blocks.push((number, line.prose.clone())),
        }
        is_open = !line.is_block && !line.content().is_empty() && line.heading().is_none();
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

    /// The lines and figures that are reported for one document.
    fn reported(file: &str, text: &str) -> Vec<String> {
        let benchmarks = ("docs/benchmarks.md", "## Failover\n\nIt takes 0.76\ns.\n");
        let mut findings = Vec::new();
        super::check(&Tree::of(&[(file, text), benchmarks]), &mut findings);
        let figures = findings.iter().filter_map(|finding| {
            let (figure, _) = finding.what.split_once(" is in no section")?;
            Some(format!("{}: {figure}", finding.line))
        });
        figures.collect()
    }

    #[test]
    fn wrapping_does_not_separate_a_figure_from_its_link_or_unit() {
        let text = "> It takes 0.76 s or 9\n> s with\n> `a flag`\n> ([figures](docs/benchmarks.md#failover)).";
        assert_eq!(reported("README.md", text), ["1: 9 s"]);
    }

    #[test]
    fn other_pages_are_checked_where_they_cite_the_benchmarks() {
        let text = "The timeout is 0.5 s. With 5 s, it takes 0.76 s or\n\
                    0.8 s ([not 2 s](../benchmarks.md#failover)).\n\n\
                    | limit | 3 s |\n| [failover](../benchmarks.md#failover) | Slow. 0.9 s |\n";
        assert_eq!(
            reported("docs/adr/a.md", text),
            ["1: 0.8 s", "1: 2 s", "5: 0.9 s"]
        );
    }

    #[test]
    fn a_table_of_measurements_needs_a_source() {
        let table = "\n\n| leader killed | 0.76 s |\n\n## Limits\n\n| timeout | 5 s |";
        let page = |introduction| reported("docs/a.md", &format!("{introduction}{table}"));
        assert_eq!(page("The test measured:"), ["3: 0.76 s"]);
        assert!(page("The test [measured](benchmarks.md#failover):").is_empty());
    }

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
