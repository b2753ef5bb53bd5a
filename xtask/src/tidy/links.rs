//! Checks that links between documents lead somewhere, and that each page is linked.

use std::collections::BTreeSet;

use super::markdown::Document;
use super::tree::beside;
use super::{Finding, Tree};

/// Where readers begin.
const FIRST: &str = "README.md";

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let mut linked = BTreeSet::from([FIRST.to_owned()]);
    for (file, text) in tree.documents() {
        for (line, target) in Document::parse(text).links() {
            if target.contains("://") || target.starts_with("mailto:") {
                continue;
            }
            match follow(tree, file, target) {
                Ok(to) if to != file => {
                    linked.insert(to);
                }
                Ok(_) => {}
                Err(what) => findings.push(Finding::new(file, line, what)),
            }
        }
    }
    let pages = tree.documents().map(|(file, _)| file);
    for page in pages.filter(|file| file.starts_with("docs/") && !linked.contains(*file)) {
        // A link to a directory counts for all pages in it.
        let folder = page.rsplit_once('/').map_or("", |(folder, _)| folder);
        if !linked.contains(folder) {
            let what = format!("no document links to this page; link to it in {FIRST}");
            findings.push(Finding::new(page, 1, what));
        }
    }
}

/// The file a link leads to.
fn follow(tree: &Tree, file: &str, target: &str) -> Result<String, String> {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let to = match path {
        "" => Some(file.to_owned()),
        path => beside(file, path),
    };
    let to = to
        .filter(|to| tree.has(to))
        .ok_or_else(|| format!("the link to {path} leads nowhere; correct it, or take it out"))?;
    let has_anchor = match tree.text(&to) {
        Some(text) if !anchor.is_empty() && to.ends_with(".md") => {
            Document::parse(text).anchors().contains(anchor)
        }
        _ => true,
    };
    if has_anchor {
        Ok(to)
    } else {
        Err(format!(
            "{to} has no heading #{anchor}; link to one that is there"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn links_that_lead_nowhere_are_found() {
        let tree = Tree::of(&[
            (
                "README.md",
                "[a](docs/a.md) [b](docs/b.md) [site](https://quorate.dev/x.md)\n[all](docs/adr)",
            ),
            (
                "docs/a.md",
                "# One\n[here](#one) [there](#two)\n[up](../README.md)",
            ),
            ("docs/adr/1.md", "# One\n[a](../a.md#tow)"),
            ("docs/alone.md", "[itself](alone.md)"),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "README.md:1: the link to docs/b.md leads nowhere; correct it, or take it out",
                "docs/a.md:2: docs/a.md has no heading #two; link to one that is there",
                "docs/adr/1.md:2: docs/a.md has no heading #tow; link to one that is there",
                "docs/alone.md:1: no document links to this page; link to it in README.md",
            ]
        );
    }
}
