//! Resolves paths to the files that define them, which gives the import graph of a crate.
//!
//! Only names count. A method call is no import of the file with the `impl` block: that would take type inference.

use std::collections::{BTreeMap, BTreeSet};

use super::code::{Code, directory};
use super::paths::Paths;

/// How many `use` declarations a path is followed through. This stops at `use name::name`, which seems to be circular.
const ALIASES_MAX: usize = 16;

/// For each file, the other files of its crate that it imports from.
pub(super) type Imports<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Import<'a>>>;

/// What one file imports from another.
pub(super) struct Import<'a> {
    /// The line of the first mention.
    pub(super) line: usize,
    names: BTreeSet<&'a str>,
}

impl Import<'_> {
    /// The imported items, separated by commas.
    pub(super) fn names(&self) -> String {
        Vec::from_iter(self.names.iter().copied()).join(", ")
    }
}

/// The import graph of the crate whose source directory is `root`.
pub(super) fn of_crate<'a>(code: &Code<'a>, root: &str) -> Imports<'a> {
    let files = code.files(root);
    let modules = files.map(|(file, tokens)| (directory(file), (file, Paths::of(tokens))));
    let modules = modules.collect();
    let resolver = Resolver { root, modules };
    let mut imports = Imports::new();
    for (module, (file, paths)) in &resolver.modules {
        let targets = imports.entry(file).or_default();
        for (line, path) in &paths.used {
            if let Some((target, name)) = resolver.resolve(module, path, ALIASES_MAX)
                && target != *file
            {
                let (line, names) = (*line, BTreeSet::new());
                let import = targets.entry(target).or_insert(Import { line, names });
                import.names.insert(name);
            }
        }
    }
    imports
}

struct Resolver<'r, 'a> {
    root: &'r str,
    /// The file and the paths of each module, by the directory of its children.
    modules: BTreeMap<&'a str, (&'a str, Paths<'a>)>,
}

impl<'a> Resolver<'_, 'a> {
    /// The file and the item that a path in `module` leads to. `None` for local names, other crates, and modules:
    /// importing a module depends only on the items that are then used through it.
    fn resolve(&self, module: &str, path: &[&'a str], budget: usize) -> Option<(&'a str, &'a str)> {
        let mut module = module.to_owned();
        for (at, &name) in path.iter().enumerate() {
            let (file, paths) = self.modules.get(module.as_str())?;
            let child = format!("{module}/{name}");
            let alias = paths.aliases.get(name);
            // A function may be re-exported under the name of a module.
            let is_function = alias.is_some() && at + 1 == path.len();
            module = match name {
                "crate" => self.root.to_owned(),
                "self" => module,
                "super" => module.rsplit_once('/')?.0.to_owned(),
                _ if self.modules.contains_key(child.as_str()) && !is_function => child,
                _ => {
                    let Some(alias) = alias else {
                        return (at > 0).then_some((file, name));
                    };
                    let path = [alias, &path[at + 1..]].concat();
                    return self.resolve(&module, &path, budget.checked_sub(1)?);
                }
            };
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, of_crate};
    use crate::tidy::Tree;

    /// The edges of a small crate in which the module `a::user` has this text.
    fn edges(user: &str) -> Vec<String> {
        let tree = Tree::of(&[
            (
                "crates/x/src/lib.rs",
                "mod a; mod b; pub use b::{Deep as Renamed, B}; pub use std::fmt::Debug;",
            ),
            ("crates/x/src/a.rs", "mod user; pub struct A;"),
            ("crates/x/src/a/user.rs", user),
            ("crates/x/src/a/user/child.rs", ""),
            (
                "crates/x/src/b.rs",
                "mod deep; pub(crate) use self::deep::{Deep, deep}; pub struct B;",
            ),
            ("crates/x/src/b/deep.rs", "pub struct Deep;"),
        ]);
        let mut edges = Vec::new();
        for (from, targets) in of_crate(&Code::of(&tree), "crates/x/src") {
            for (to, import) in targets {
                assert_eq!(from, "crates/x/src/a/user.rs");
                let to = to.trim_start_matches("crates/x/src/");
                edges.push(format!("{to}: {}", import.names()));
            }
        }
        edges
    }

    #[test]
    fn use_trees_lead_to_the_defining_files() {
        assert_eq!(
            edges("use crate::{\n a::{self, A as _},\n b::{B, deep::{f, g}},\n};"),
            ["a.rs: A", "b.rs: B", "b/deep.rs: f, g"]
        );
        assert_eq!(edges("use super::*;"), ["a.rs: *"]);
        assert_eq!(edges("use crate::Renamed;"), ["b/deep.rs: Deep"]);
        assert_eq!(edges("use crate::b::deep;"), ["b/deep.rs: deep"]);
    }

    #[test]
    fn inline_paths_lead_to_the_defining_files() {
        assert_eq!(
            edges(
                "use crate::b::{self}; fn f() { b::Deep::new(); 0..child::N; super::super::g(); }"
            ),
            ["a/user/child.rs: N", "b/deep.rs: Deep", "lib.rs: g"]
        );
        assert_eq!(
            edges("mod inline { use super::{Own, super::A}; }"),
            ["a.rs: A"]
        );
    }

    #[test]
    fn a_reexport_counts_only_if_the_file_uses_it() {
        assert!(edges("pub use child::f; fn g() { x.f(); }").is_empty());
        assert_eq!(
            edges("pub use child::f; fn g() { f(); }"),
            ["a/user/child.rs: f"]
        );
    }

    #[test]
    fn comments_strings_tests_and_other_crates_do_not_count() {
        let text = "mod child; // crate::B\nconst S: &str = \"crate::B\";\n\
                    use crate::Debug; use other::other; use other::b::B; pub(in crate::a) fn f() {}\n\
                    #[cfg(test)] mod tests { use crate::B; }";
        assert!(edges(text).is_empty());
    }
}
