//! Checks that source files and targets of `make` exist where documents and comments name them.

use std::collections::BTreeSet;

use super::markdown::Document;
use super::names::{ends_with, words};
use super::{Finding, Tree};

/// Ends of the names that are checked.
const KINDS: [&str; 4] = [".rs", ".sh", ".proto", ".c"];
const MAKEFILE: &str = "Makefile";

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let sources: Vec<String> = tree
        .paths()
        .filter(|path| is_source(path))
        .flat_map(|path| [path.to_owned(), short(path)])
        .collect();
    let targets = tree.text(MAKEFILE).map(targets);
    for (file, text) in tree.texts().filter(|(file, _)| !super::is_own(file)) {
        let text = match file.rsplit_once('.') {
            Some((_, "md")) => text.to_owned(),
            Some((_, "rs")) => comments(text),
            _ => continue,
        };
        for (line, code) in Document::parse(&text)
            .numbered()
            .flat_map(|(line, of)| of.code.iter().map(move |code| (line, code)))
        {
            let names = words(code).filter(|word| is_source(word) && !is_placeholder(word));
            for name in names.filter(|name| !sources.iter().any(|path| ends_with(path, name))) {
                let what = format!("there is no source file {name}; say where it is");
                findings.push(Finding::new(file, line, what));
            }
            if let Some(name) = target_in(code)
                && targets.as_ref().is_some_and(|all| !all.contains(name))
            {
                let what = format!("the {MAKEFILE} has no target {name}; name one that is there");
                findings.push(Finding::new(file, line, what));
            }
        }
    }
}

fn is_source(word: &str) -> bool {
    KINDS.iter().any(|end| word.ends_with(end))
}

/// Whether a name such as `NAME.rs` stands for any file.
fn is_placeholder(word: &str) -> bool {
    let name = word.rsplit('/').next().unwrap_or(word);
    let stem = name.split('.').next().unwrap_or(name);
    !stem.contains(|letter: char| letter.is_ascii_lowercase())
}

/// Shortens a path as documents do: `coord/wire.rs` for `crates/coord/src/wire.rs`.
fn short(path: &str) -> String {
    let parts = path
        .split('/')
        .filter(|part| !["crates", "src"].contains(part));
    parts.collect::<Vec<_>>().join("/")
}

/// The comments of a Rust file, which are Markdown; all other lines are empty.
fn comments(text: &str) -> String {
    let lines = text.lines().map(|line| {
        let comment = line.trim_start().strip_prefix("//").unwrap_or_default();
        comment.trim_start_matches(['/', '!'])
    });
    lines.collect::<Vec<_>>().join("\n")
}

fn targets(makefile: &str) -> BTreeSet<&str> {
    let names = makefile
        .lines()
        .filter_map(|line| Some(line.split_once(':')?.0));
    names.filter(|name| !name.contains([' ', '\t'])).collect()
}

/// The target that a command gives to `make`.
fn target_in(code: &str) -> Option<&str> {
    let mut words = code.split_whitespace();
    let target = (words.next()? == "make").then(|| words.next())??;
    target
        .bytes()
        .all(|byte| byte.is_ascii_lowercase() || byte == b'-')
        .then_some(target)
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn sources_and_targets_that_are_not_there_are_found() {
        let tree = Tree::of(&[
            ("Makefile", "demo: build ## see it\n\t@run\nX := a:b\n"),
            (
                "README.md",
                "`crates/a/src/b.rs`, `a/b.rs`, `b.rs` and `a/c.rs`; `a/NAME.rs`\n\
                 ```sh\n\
                 make demo     # as c.rs says\n\
                 make demos\n\
                 ```\n",
            ),
            (
                "crates/a/src/b.rs",
                "//! See `c/b.rs`; `make demo` and `make\n//! more` run it.\nlet x = \"`d.rs`\";\n",
            ),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "README.md:1: there is no source file a/c.rs; say where it is",
                "README.md:3: there is no source file c.rs; say where it is",
                "README.md:4: the Makefile has no target demos; name one that is there",
                "crates/a/src/b.rs:1: the Makefile has no target more; name one that is there",
                "crates/a/src/b.rs:1: there is no source file c/b.rs; say where it is",
            ]
        );
    }
}
