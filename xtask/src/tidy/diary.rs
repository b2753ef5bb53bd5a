//! Checks that the documentation describes today's product. The past, and the findings of runs, belong in commits.

use super::markdown::Document;
use super::{Finding, Tree};

/// The list of changes, which may describe the past.
const HISTORY: &str = "CHANGELOG.md";
/// Phrases that speak of a past state or a past run.
const WORDS: [&str; 9] = [
    "no longer",
    "found by",
    "formerly",
    "recently",
    "earlier run",
    "later run",
    "last run",
    "other runs",
    "runs gave",
];
/// The same words with another meaning.
const LENGTH: &str = "no longer than";
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    for (file, text) in tree.documents().filter(|(file, _)| *file != HISTORY) {
        let document = Document::parse(text);
        let mut before = String::new();
        for (line, of) in document.numbered() {
            let prose = of.prose.to_lowercase();
            // A phrase may begin on the line before.
            let joined = format!("{before} {prose}");
            // The next line may change its meaning.
            let next = document.lines.get(line).map_or("", |next| &next.prose);
            let found = phrase(&joined)
                .filter(|_| phrase(&format!("{joined} {next}")).is_some())
                .filter(|found| !before.contains(found))
                .map(|found| format!("\"{found}\""))
                .or_else(|| {
                    let date =
                        date(&prose).or_else(|| date(&joined).filter(|_| date(&before).is_none()));
                    date.map(|date| format!("the date {date}"))
                })
                .or_else(|| {
                    let seed = seed(&joined).filter(|_| seed(&before).is_none());
                    seed.map(|seed| format!("the number of seed {seed}"))
                });
            if let Some(found) = found {
                let what = format!(
                    "{found} tells of the past; say what holds, and leave the rest to commits"
                );
                findings.push(Finding::new(file, line, what));
            }
            before = prose;
        }
    }
}

fn phrase(prose: &str) -> Option<&'static str> {
    let prose = prose.replace(LENGTH, "");
    WORDS.into_iter().find(|words| prose.contains(words))
}

/// `2026-12-24` or `December 2026`.
fn date(prose: &str) -> Option<String> {
    let is_year = |word: &str| word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_digit());
    let words: Vec<&str> = prose
        .split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '-')
        .filter(|word| !word.is_empty())
        .collect();
    let is_date = |word: &&str| {
        let parts: Vec<&str> = word.split('-').collect();
        parts.len() == 3 && is_year(parts[0]) && parts[1..].iter().all(|part| part.len() == 2)
    };
    let in_month = |pair: &&[&str]| MONTHS.contains(&pair[0]) && is_year(pair[1]);
    let date = words.iter().copied().find(is_date).map(str::to_owned);
    date.or_else(|| words.windows(2).find(in_month).map(|pair| pair.join(" ")))
}

/// `seed 109`.
fn seed(prose: &str) -> Option<&str> {
    prose.split("seed ").skip(1).find_map(|rest| {
        let end = rest.find(|letter: char| !letter.is_ascii_digit());
        let number = &rest[..end.unwrap_or(rest.len())];
        (!number.is_empty()).then_some(number)
    })
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn the_past_is_found_in_documents() {
        let tree = Tree::of(&[
            (
                "README.md",
                "It is no\nlonger slow.\n\n\
                 A bug found by seed 109.\n\
                 Since 2010, no longer than 3 s; `2026-01-01`, ten seeds, `SEED=7`.\n\
                 Measured in May 2026.\n\
                 On 2026-12-24.\n\
                 As seed\n12 shows, it takes no longer\nthan a second.\n",
            ),
            ("CHANGELOG.md", "It is no longer slow."),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        let past = "tells of the past; say what holds, and leave the rest to commits";
        assert_eq!(
            found,
            [
                format!("README.md:2: \"no longer\" {past}"),
                format!("README.md:4: \"found by\" {past}"),
                format!("README.md:6: the date may 2026 {past}"),
                format!("README.md:7: the date 2026-12-24 {past}"),
                format!("README.md:9: the number of seed 12 {past}"),
            ]
        );
    }
}
