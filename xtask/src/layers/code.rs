//! The product code of the crates as tokens, without comments and tests.

use std::collections::BTreeMap;

use crate::lexer::{Kind, Token, starts_with, text_at, tokenize, tree_length};
use crate::tidy::Tree;

const CFG_TEST: [&str; 7] = ["#", "[", "cfg", "(", "test", ")", "]"];
const CFG_ALL_TEST: [&str; 7] = ["#", "[", "cfg", "(", "all", "(", "test"];
/// Keywords that begin an item. A test-only field or statement is too rare to be worth parsing, and counts as code.
const ITEMS: [&str; 11] = [
    "async", "const", "enum", "fn", "impl", "mod", "static", "struct", "trait", "type", "use",
];

/// Tokens by the path of their file.
pub(super) struct Code<'a>(BTreeMap<&'a str, Vec<Token<'a>>>);

impl<'a> Code<'a> {
    pub(super) fn of(tree: &'a Tree) -> Self {
        let (mut files, mut test_modules) = (BTreeMap::new(), Vec::new());
        for (file, text) in tree.texts().filter(|(file, _)| is_source(file)) {
            let mut tokens = tokenize(text);
            tokens.retain(|token| token.kind != Kind::Comment);
            let (mut product, mut rest) = (Vec::new(), tokens.as_slice());
            while let Some(token) = rest.first() {
                if let Some((item, after)) = split_test_item(rest) {
                    if text_at(item, 0) == "mod" {
                        test_modules.push(format!("{}/{}", directory(file), text_at(item, 1)));
                    }
                    rest = after;
                } else {
                    product.push(*token);
                    rest = &rest[1..];
                }
            }
            files.insert(file, product);
        }
        files.retain(|file, _| !test_modules.iter().any(|module| is_in(file, module)));
        Self(files)
    }

    /// The files of a directory or module, given by its path without `.rs`.
    pub(super) fn files(&self, module: &str) -> impl Iterator<Item = (&'a str, &[Token<'a>])> {
        let files = self.0.iter().filter(move |(file, _)| is_in(file, module));
        files.map(|(file, tokens)| (*file, tokens.as_slice()))
    }
}

/// The directory that contains the child modules of a file.
pub(super) fn directory(file: &str) -> &str {
    let ends = ["/lib.rs", "/main.rs", ".rs"];
    let directory = ends.iter().find_map(|end| file.strip_suffix(end));
    directory.unwrap_or(file)
}

/// Skips any attributes and visibility at the start of an item, field or variant.
pub(super) fn skip_modifiers<'t, 'a>(mut tokens: &'t [Token<'a>]) -> &'t [Token<'a>] {
    while text_at(tokens, 0) == "#" || starts_with(tokens, &["pub", "("]) {
        tokens = &tokens[1 + tree_length(&tokens[1..])..];
    }
    &tokens[usize::from(text_at(tokens, 0) == "pub")..]
}

fn is_source(file: &str) -> bool {
    file.starts_with("crates/") && file.split('/').nth(2) == Some("src") && file.ends_with(".rs")
}

fn is_in(file: &str, module: &str) -> bool {
    let rest = file.strip_prefix(module);
    rest.is_some_and(|rest| rest == ".rs" || rest.starts_with('/'))
}

/// If the tokens begin with an item that only tests compile, returns it from its keyword on, and the tokens after it.
fn split_test_item<'t, 'a>(tokens: &'t [Token<'a>]) -> Option<(&'t [Token<'a>], &'t [Token<'a>])> {
    if !starts_with(tokens, &CFG_TEST) && !starts_with(tokens, &CFG_ALL_TEST) {
        return None;
    }
    let item = skip_modifiers(tokens);
    let mut end = 0;
    while !matches!(text_at(item, end), ";" | "{" | "") {
        end += tree_length(&item[end..]);
    }
    end += tree_length(&item[end..]);
    let is_item = ITEMS.contains(&text_at(item, 0));
    is_item.then(|| item.split_at(end))
}

#[cfg(test)]
mod tests {
    use super::{Code, Tree};

    #[test]
    fn comments_and_tests_are_not_product_code() {
        let tree = Tree::of(&[
            (
                "crates/a/src/lib.rs",
                "mod b; // c\n#[cfg(test)]\n#[allow(x)]\npub(crate) mod testing;\n\
                 #[cfg(all(test, unix))] fn d() -> [u8; 1] { [0] }\nfn e() {}",
            ),
            ("crates/a/src/b.rs", "#[cfg(test)] mod tests { {} } f"),
            ("crates/a/src/testing.rs", "g"),
            ("crates/a/src/testing/h.rs", "h"),
            ("crates/a/tests/i.rs", "i"),
        ]);
        let code = Code::of(&tree);
        let tokens = code.files("crates").flat_map(|(_, tokens)| tokens);
        let texts: Vec<&str> = tokens.map(|token| token.text).collect();
        assert_eq!(texts.join(" "), "f mod b ; fn e ( ) { }");
    }
}
