//! The files of the repository.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use anyhow::{Context, Result, bail};

/// Directories at the root with what was built or run (`.gitignore`).
const LEFT_OUT: [&str; 4] = [".git", "target", "data", "dist"];
/// The file by which cargo marks a directory of compiled files, wherever it is.
const CACHE_MARK: &str = "CACHEDIR.TAG";
/// Larger files are data.
const TEXT_BYTES_MAX: u64 = 1 << 20;

/// All files by their paths from the root, and the contents of those that are text.
pub(crate) struct Tree {
    paths: BTreeSet<String>,
    texts: BTreeMap<String, String>,
}

impl Tree {
    /// Reads the repository whose root is `root`.
    ///
    /// # Errors
    /// It is no root of this repository, or a file cannot be read.
    pub(crate) fn read(root: &Path) -> Result<Self> {
        if !root.join("docs").is_dir() || !root.join("Cargo.toml").is_file() {
            bail!("run this in the root of the repository");
        }
        let mut tree = Self {
            paths: BTreeSet::new(),
            texts: BTreeMap::new(),
        };
        tree.read_folder(root, "")?;
        Ok(tree)
    }

    fn read_folder(&mut self, root: &Path, below: &str) -> Result<()> {
        let folder = root.join(below);
        let entries = fs::read_dir(&folder);
        for entry in entries.with_context(|| format!("cannot read {}", folder.display()))? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else {
                continue;
            };
            let path = if below.is_empty() {
                name
            } else {
                format!("{below}/{name}")
            };
            let kind = entry.file_type()?;
            if kind.is_dir() {
                let is_left_out = LEFT_OUT.contains(&path.as_str());
                if !is_left_out && !entry.path().join(CACHE_MARK).exists() {
                    self.read_folder(root, &path)?;
                }
            } else if kind.is_file() {
                if entry.metadata()?.len() <= TEXT_BYTES_MAX {
                    let bytes = fs::read(entry.path());
                    let bytes = bytes.with_context(|| format!("cannot read {path}"))?;
                    if let Ok(text) = String::from_utf8(bytes) {
                        self.texts.insert(path.clone(), text);
                    }
                }
                self.paths.insert(path);
            }
        }
        Ok(())
    }

    /// A tree of these files.
    #[cfg(test)]
    pub(crate) fn of(files: &[(&str, &str)]) -> Self {
        let texts: BTreeMap<String, String> = files
            .iter()
            .map(|(path, text)| ((*path).to_owned(), (*text).to_owned()))
            .collect();
        Self {
            paths: texts.keys().cloned().collect(),
            texts,
        }
    }

    /// The paths of all files.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &str> {
        self.paths.iter().map(String::as_str)
    }

    /// The files that are text.
    pub(crate) fn texts(&self) -> impl Iterator<Item = (&str, &str)> {
        self.texts
            .iter()
            .map(|(path, text)| (path.as_str(), text.as_str()))
    }

    /// The documents.
    pub(super) fn documents(&self) -> impl Iterator<Item = (&str, &str)> {
        self.texts().filter(|(path, _)| path.ends_with(".md"))
    }

    /// The contents of a text file.
    pub(super) fn text(&self, path: &str) -> Option<&str> {
        self.texts.get(path).map(String::as_str)
    }

    /// Whether there is such a file, or a directory with files.
    pub(super) fn has(&self, path: &str) -> bool {
        let below = format!("{path}/");
        self.paths.contains(path)
            || self
                .paths
                .range(below.clone()..)
                .next()
                .is_some_and(|next| next.starts_with(&below))
    }
}

/// The path of `target`, seen from the directory of `file`; none when it is outside of the repository.
pub(super) fn beside(file: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = file.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop()?;
            }
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::{Tree, beside};

    #[test]
    fn targets_are_followed_from_the_folder_of_their_file() {
        let follow = |target| beside("docs/adr/1.md", target);
        assert_eq!(follow("2.md").as_deref(), Some("docs/adr/2.md"));
        assert_eq!(follow("../../README.md").as_deref(), Some("README.md"));
        assert_eq!(follow("../../../x"), None);
    }

    #[test]
    fn a_folder_is_there_when_it_has_files() {
        let tree = Tree::of(&[("docs/adr/1.md", ""), ("docs-old.md", "")]);
        assert!(tree.has("docs/adr") && tree.has("docs/adr/1.md"));
        assert!(!tree.has("docs/ad") && !tree.has("doc"));
    }
}
