//! Finds the paths that a file mentions, in `use` declarations and in its other code.

use std::collections::BTreeMap;

use super::code::skip_modifiers;
use crate::lexer::{Kind, Token, text_at, tree_length};

/// The paths of one file, relative to the file's module.
#[derive(Default)]
pub(super) struct Paths<'a> {
    /// The names that `use` declarations introduce, with the path that each stands for.
    pub(super) aliases: BTreeMap<&'a str, Vec<&'a str>>,
    /// What the file itself depends on, with line numbers. A re-export counts only if the file also uses the name, or
    /// if it is a glob, whose users cannot be traced through it.
    pub(super) used: Vec<(usize, Vec<&'a str>)>,
}

impl<'a> Paths<'a> {
    pub(super) fn of(tokens: &[Token<'a>]) -> Self {
        let mut paths = Self::default();
        paths.read_module(tokens, 0);
        paths
    }

    /// `depth` is the number of inline modules around the tokens.
    fn read_module(&mut self, mut tokens: &[Token<'a>], depth: usize) {
        while let Some(first) = tokens.first() {
            let item = match first.text {
                "pub" => skip_modifiers(tokens),
                _ => tokens,
            };
            tokens = match (text_at(item, 0), text_at(item, 1), text_at(item, 2)) {
                ("mod", _, "{") => {
                    let (body, rest) = item[2..].split_at(tree_length(&item[2..]));
                    self.read_module(body, depth + 1);
                    rest
                }
                ("mod", _, ";") => &item[3..],
                // `use<'a>` is a bound, not a declaration.
                ("use", next, _) if next != "<" => {
                    let end = item.iter().position(|token| token.text == ";");
                    let (tree, rest) = item.split_at(end.unwrap_or(item.len()));
                    self.read_use(&tree[1..], depth, first.text == "pub");
                    rest
                }
                _ => self.read_path(tokens, depth),
            };
        }
    }

    fn read_use(&mut self, tree: &[Token<'a>], depth: usize, is_reexport: bool) {
        // The length of the path at each open brace.
        let (mut path, mut prefixes) = (Vec::new(), Vec::new());
        for (at, token) in tree.iter().enumerate() {
            match token.text {
                "{" => prefixes.push(path.len()),
                "}" => drop(prefixes.pop()),
                "," => path.truncate(prefixes.last().copied().unwrap_or(0)),
                "::" | "as" => {}
                name => {
                    let is_rename = at > 0 && tree[at - 1].text == "as";
                    if !is_rename && (name != "self" || path.is_empty()) {
                        path.push(name);
                    }
                    if matches!(text_at(tree, at + 1), "::" | "as") {
                        continue;
                    }
                    let alias = path.last().filter(|_| !is_rename).unwrap_or(&name);
                    let target = from_file(&path, depth);
                    if name == "*" || !is_reexport {
                        self.used.push((token.line, target.clone()));
                    }
                    // `use name;` exports a macro that this file defines.
                    if name != "*" && target != [*alias] {
                        self.aliases.insert(alias, target);
                    }
                }
            }
        }
    }

    /// Reads a path or another token, and returns what follows.
    fn read_path<'t>(&mut self, tokens: &'t [Token<'a>], depth: usize) -> &'t [Token<'a>] {
        let is_word = |at: usize| tokens.get(at).is_some_and(|it| it.kind == Kind::Word);
        if !is_word(0) {
            // A method, field or associated item only shares its name with an import.
            let is_member = matches!(text_at(tokens, 0), "." | "::") && text_at(tokens, 2) != "::";
            return &tokens[if is_member && is_word(1) { 2 } else { 1 }..];
        }
        let (mut path, mut end) = (vec![tokens[0].text], 1);
        while text_at(tokens, end) == "::" && is_word(end + 1) {
            path.push(tokens[end + 1].text);
            end += 2;
        }
        self.used.push((tokens[0].line, from_file(&path, depth)));
        &tokens[end..]
    }
}

/// Makes a path in an inline module relative to the file, where the first `depth` times `super` lead.
fn from_file<'a>(path: &[&'a str], depth: usize) -> Vec<&'a str> {
    let inside = path.iter().take(depth).take_while(|it| **it == "super");
    path[inside.count()..].to_vec()
}
