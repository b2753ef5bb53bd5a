//! A crate that has debug assertions must enable them in the `dev` profile. Otherwise no test would run them.

use super::{Finding, Tree};

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let manifest = tree.text("Cargo.toml").unwrap_or_default();
    for path in tree.paths().filter(|path| path.ends_with(".rs")) {
        let Some((name, _)) = path
            .strip_prefix("crates/")
            .and_then(|it| it.split_once('/'))
        else {
            continue;
        };
        let is_enabled = |line: &str| {
            line.starts_with(&format!("quorate-{name} = "))
                && line.contains("debug-assertions = true")
        };
        let mut lines = tree.text(path).unwrap_or_default().lines();
        if let Some(at) = lines.position(|line| line.trim_start().starts_with("debug_assert"))
            && !manifest.lines().any(is_enabled)
        {
            let what = format!(
                "enable debug-assertions for quorate-{name} in [profile.dev.package] of Cargo.toml"
            );
            findings.push(Finding::new(path, at + 1, what));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assertion_that_would_never_run_is_found() {
        let tree = Tree::of(&[
            ("Cargo.toml", "quorate-a = { debug-assertions = true }"),
            ("crates/a/src/lib.rs", "debug_assert!(a);"),
            ("crates/b/src/lib.rs", "\n  debug_assert_eq!(a, b);"),
        ]);
        let mut findings = Vec::new();
        check(&tree, &mut findings);
        let places: Vec<_> = findings.iter().map(|it| (&*it.file, it.line)).collect();
        assert_eq!(places, [("crates/b/src/lib.rs", 2)]);
    }
}
