//! Checks the order of the server crate's modules.

use super::code::Code;
use super::order;

const ROOT: &str = "crates/server/src";
/// The top-level modules, lowest first. A module may import only from earlier ones. `lib.rs` is outside of the order.
const ORDER: &[&str] = &[
    "error",
    "config",
    "metrics",
    "process",
    "console",
    "replica",
    "access",
    "membership",
    "monitor",
    "etcd",
    "grpc",
    "ports",
    "limits",
];

pub(super) fn check(code: &Code<'_>, violations: &mut Vec<String>) {
    order::check(code, ROOT, ORDER, violations);
    for (file, tokens) in code.files(&format!("{ROOT}/etcd")) {
        for token in tokens.iter().filter(|token| token.text == "quorate_coord") {
            violations.push(format!(
                "{file}:{}: etcd's API must not depend on the DataCoord; use the etcd server or the node",
                token.line
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Code, ORDER, ROOT, check};
    use crate::tidy::Tree;

    /// The violations of a server crate with these modules.
    fn violations(modules: &[(&str, &str)]) -> Vec<String> {
        let path = |(name, text)| (format!("{ROOT}/{name}.rs"), text);
        let files: Vec<(String, &str)> = modules.iter().copied().map(path).collect();
        let files: Vec<_> = files.iter().map(|(path, text)| (&**path, *text)).collect();
        let mut violations = Vec::new();
        check(&Code::of(&Tree::of(&files)), &mut violations);
        violations
    }

    #[test]
    fn imports_must_follow_the_order() {
        let (low, high) = (ORDER[0], ORDER[1]);
        let (down, up) = (
            format!("use crate::{low}::A;"),
            format!("use crate::{high}::B;"),
        );
        assert!(violations(&[("lib", &up), (low, ""), (high, &down)]).is_empty());
        let child = format!("{low}/child");
        let found = violations(&[("lib", ""), (low, ""), (&child, &up), (high, "")]);
        assert_eq!(found.len(), 1);
        let expected =
            format!("{ROOT}/{child}.rs:1: {low} must not import from the later module {high};");
        assert!(found[0].starts_with(&expected), "{found:?}");
    }

    #[test]
    fn a_new_module_needs_a_place_in_the_order() {
        let found = violations(&[("lib", ""), ("stray", ""), ("stray/child", "")]);
        assert_eq!(found.len(), 1);
        assert!(found[0].contains("stray.rs has no place in the order"));
    }

    #[test]
    fn etcds_api_must_not_import_the_datacoord() {
        let import = "use quorate_coord::A;";
        assert!(violations(&[("grpc", import), ("etcd", "// quorate_coord")]).is_empty());
        let found = violations(&[("etcd", ""), ("etcd/kv", import)]);
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with(&format!("{ROOT}/etcd/kv.rs:1: ")));
    }
}
