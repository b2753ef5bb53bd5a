//! Checks that the product does not panic when a line for people cannot be written.

use super::{Finding, Tree};

/// They panic when the write fails. `eprint!` and `eprintln!` end with the same letters.
const MACROS: [&str; 2] = ["print!(", "println!("];
/// What follows this line in a file is tests.
const TESTS: &str = "#[cfg(test)]";

pub(super) fn check(tree: &Tree, findings: &mut Vec<Finding>) {
    let sources = tree.texts().filter(|(file, _)| {
        file.starts_with("crates/")
            && file.contains("/src/")
            && file.ends_with(".rs")
            && !file.ends_with("/tests.rs")
            && !file.contains("/tests/")
    });
    for (file, text) in sources {
        let product = text.lines().take_while(|line| *line != TESTS);
        for (number, line) in (1..).zip(product) {
            let is_comment = line.trim_start().starts_with("//");
            if !is_comment && MACROS.iter().any(|name| line.contains(name)) {
                let what =
                    "this panics when nobody can read it; use quorate_runtime::stderr::tell!";
                findings.push(Finding::new(file, number, what));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Tree, findings};

    #[test]
    fn prints_of_the_product_are_found() {
        let text = "//! No `println!(…)`.\neprintln!(\"a\");\n\n#[cfg(test)]\nprintln!(\"b\");\n";
        let tree = Tree::of(&[
            ("crates/a/src/b.rs", text),
            ("crates/a/src/b/tests.rs", text),
            ("crates/a/build.rs", text),
            ("xtask/src/b.rs", text),
            ("tests/src/b.rs", text),
        ]);
        let found: Vec<String> = findings(&tree).iter().map(ToString::to_string).collect();
        assert_eq!(
            found,
            [
                "crates/a/src/b.rs:2: this panics when nobody can read it; use quorate_runtime::stderr::tell!"
            ]
        );
    }
}
