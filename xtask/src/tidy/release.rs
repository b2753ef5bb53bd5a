//! Checks the numbers of releases. No document may call this tree's number an earlier one, and what is named after a
//! release, such as a package, must have this number.

use super::{Finding, Tree};

const MANIFEST: &str = "Cargo.toml";
const CHANGELOG: &str = "CHANGELOG.md";
/// Names of packages, images and downloads have this word beside the number.
const PROGRAM: &str = "quorate";
/// The chart names an image of this release.
const CHART: &str = "cluster/helm/";
const CHART_KEYS: [&str; 2] = ["appVersion:", "tag:"];

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let Some(release) = tree.text(MANIFEST).and_then(version) else {
        return;
    };
    for (file, text) in tree.documents() {
        let lines = text.lines().enumerate();
        // The change log has a heading for each release.
        for (at, line) in lines.filter(|(_, line)| file != CHANGELOG || !line.starts_with("## ")) {
            let problems = line
                .split_whitespace()
                .filter_map(|word| problem(word, release));
            findings.extend(problems.map(|what| Finding::new(file, at + 1, what)));
        }
    }
    if let Some(text) = tree.text(CHANGELOG) {
        findings.extend(changelog(text, release));
    }
    for (file, text) in tree.texts().filter(|(file, _)| file.starts_with(CHART)) {
        for (at, line) in text.lines().enumerate() {
            let is_named = CHART_KEYS
                .iter()
                .any(|key| line.trim_start().starts_with(key));
            for number in numbers(line).filter(|number| is_named && *number != release) {
                let what = format!("this release is {release}, not {number}; correct it");
                findings.push(Finding::new(file, at + 1, what));
            }
        }
    }
}

/// The changelog begins with this release. Once that is dated, the next one's section may precede it, but only while it
/// is empty: the first change after a release also changes the version.
fn changelog(text: &str, release: &str) -> Option<Finding> {
    let lines = text.lines().zip(1..).filter(|(line, _)| !line.is_empty());
    let mut lines = lines.skip_while(|(line, _)| !line.starts_with("## "));
    let is_own = |line: &str| line.starts_with("## ") && numbers(line).next() == Some(release);
    let (first, at) = lines.next()?;
    let is_released = lines
        .next()
        .is_some_and(|(line, _)| is_own(line) && !line.contains("unreleased"));
    let what = format!(
        "the first section with entries is that of release {release}; add it, or raise the version in {MANIFEST}"
    );
    (!is_own(first) && !is_released).then(|| Finding::new(CHANGELOG, at, what))
}

/// The version of the workspace.
fn version(manifest: &str) -> Option<&str> {
    let mut lines = manifest.lines();
    let value = lines.find_map(|line| line.strip_prefix("version = \""))?;
    value.strip_suffix('"')
}

/// What is wrong with a word of a document.
fn problem(word: &str, release: &str) -> Option<String> {
    let is_of_program = word.contains(PROGRAM);
    numbers(word).find_map(|number| match (is_of_program, number == release) {
        (true, false) => Some(format!(
            "{MANIFEST} says {release}, and this names {number}; correct it"
        )),
        (false, true) => Some(format!(
            "{number} is this release, not an earlier one; say what holds, without its number"
        )),
        _ => None,
    })
}

/// All numbers of the form `1.2.3`, as releases have them.
fn numbers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter: char| !letter.is_ascii_digit() && letter != '.')
        .map(|number| number.trim_matches('.'))
        .filter(|number| number.split('.').count() == 3 && !number.contains(".."))
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn the_first_change_after_a_release_needs_a_new_version() {
        let passes = |next: &str, date: &str| {
            let text = format!("# Changelog\n\n## 0.3.0 (unreleased)\n\n{next}## 0.2.0 ({date})\n");
            super::changelog(&text, "0.2.0").is_none()
        };
        assert!(passes("", "2026-12-30"));
        assert!(!passes("- A change.\n\n", "2026-12-30"));
        assert!(!passes("", "unreleased"));
    }

    #[test]
    fn this_release_is_no_earlier_one() {
        let tree = Tree::of(&[
            (
                "Cargo.toml",
                "[workspace.package]\nversion = \"0.2.0\"\n\n[workspace.dependencies]\n",
            ),
            (
                "CHANGELOG.md",
                "# Changelog\n\n## 0.2.0 (unreleased)\n\nAs in 0.2.0.\n\n## 0.1.0\n",
            ),
            (
                "README.md",
                "Upgrade from 0.1.0 or 0.2.0.\n\
                 Install quorate_0.2.0-1_amd64.deb or quorate_0.1.0-1_amd64.deb, at 10.1.0.1.\n",
            ),
            ("cluster/helm/a.yaml", "a:\n  tag: \"0.1.0\"\n  b: 0.1.0\n"),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        let earlier =
            "0.2.0 is this release, not an earlier one; say what holds, without its number";
        assert_eq!(
            found,
            [
                format!("CHANGELOG.md:5: {earlier}"),
                format!("README.md:1: {earlier}"),
                "README.md:2: Cargo.toml says 0.2.0, and this names 0.1.0; correct it".to_owned(),
                "cluster/helm/a.yaml:2: this release is 0.2.0, not 0.1.0; correct it".to_owned(),
            ]
        );
    }

    #[test]
    fn the_changelog_begins_with_this_release() {
        let tree = Tree::of(&[
            ("Cargo.toml", "version = \"0.2.0\"\n"),
            ("CHANGELOG.md", "# Changelog\n\n## 0.1.0\n"),
            ("README.md", ""),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "CHANGELOG.md:3: the first section with entries is that of release 0.2.0; add it, or raise the version in Cargo.toml"
            ]
        );
    }
}
