//! Keeps certain names out of certain directories, where they would undo a boundary that the compiler cannot enforce.

use super::code::{Code, skip_modifiers};
use crate::lexer::{Kind, Token, starts_with, text_at, tree_length};

struct Rule {
    /// A directory, or a module's path without `.rs`.
    within: &'static str,
    pattern: Pattern,
    except: Exception,
    /// Why, and what to do instead.
    reason: &'static str,
}

enum Pattern {
    /// These consecutive tokens.
    Tokens(&'static [&'static str]),
    /// A function with one of these names that other crates can call.
    PublicFunction(&'static [&'static str]),
    /// An enum variant that begins with one of these.
    Variant(&'static [&'static str]),
    /// A string literal that begins with one of these.
    Literal(&'static [&'static str]),
}

enum Exception {
    None,
    /// The pattern may occur once.
    Once,
    /// The pattern may occur in this file.
    File(&'static str),
}

const RULES: &[Rule] = &[
    Rule {
        within: "crates/server/src/etcd",
        pattern: Pattern::Tokens(&["quorate_coord"]),
        except: Exception::None,
        reason: "etcd's API does not depend on the DataCoord; use the etcd server or the node",
    },
    Rule {
        within: "crates/leadership/src",
        pattern: Pattern::Tokens(&["task_local", "!"]),
        except: Exception::None,
        reason: "a spawned task does not inherit a task-local value; pass an argument",
    },
    Rule {
        within: "crates/leadership/src/error",
        pattern: Pattern::Variant(&["Index", "Token"]),
        except: Exception::None,
        reason: "leadership does not know the subsystems; define the error in the subsystem's crate",
    },
    Rule {
        within: "crates",
        pattern: Pattern::Tokens(&["struct", "ReadQueue"]),
        except: Exception::Once,
        reason: "all follower reads share one queue; keep a single definition",
    },
    Rule {
        within: "crates/coord/src",
        pattern: Pattern::PublicFunction(&[
            "applied_index",
            "barrier",
            "consensus",
            "etcd",
            "is_leading",
            "node",
        ]),
        except: Exception::None,
        reason: "the coordinator does not own the replica; let the caller use the node or the etcd server directly",
    },
    Rule {
        within: "crates/coord/src",
        pattern: Pattern::PublicFunction(&[
            "backup",
            "create_token",
            "list_audit",
            "list_events",
            "list_tokens",
            "record_audit",
            "revoke_token",
        ]),
        except: Exception::None,
        reason: "the coordinator is only the DataCoord; put this into quorate-admin or quorate-backup",
    },
    // The third ticket, "restore", is also the name of several commands.
    Rule {
        within: "crates",
        pattern: Pattern::Literal(&["restore-drill", "restored-from-"]),
        except: Exception::File("crates/meta/src/model/restore.rs"),
        reason: "restore tickets are a storage format; use State::origin or is_reserved_ticket",
    },
];

pub(super) fn check(code: &Code<'_>, violations: &mut Vec<String>) {
    for rule in RULES {
        let mut found = Vec::new();
        for (file, tokens) in code.files(rule.within) {
            if matches!(rule.except, Exception::File(allowed) if allowed == file) {
                continue;
            }
            for token in (0..tokens.len()).flat_map(|at| rule.pattern.matches(&tokens[at..])) {
                let Token { line, text, .. } = token;
                let reason = rule.reason;
                found.push(format!("{file}:{line}: found {text}, but {reason}"));
            }
        }
        if found.len() > usize::from(matches!(rule.except, Exception::Once)) {
            violations.append(&mut found);
        }
    }
}

impl Pattern {
    /// The offending tokens of the construct with which `tokens` begins.
    fn matches<'a>(&self, tokens: &[Token<'a>]) -> Vec<Token<'a>> {
        let has_prefix = |text: &str, all: &[&str]| all.iter().any(|it| text.starts_with(it));
        let first = tokens[0];
        match self {
            Self::Tokens(texts) if starts_with(tokens, texts) => {
                let words = tokens[..texts.len()].iter().copied();
                Vec::from_iter(words.rev().find(|token| token.kind == Kind::Word))
            }
            Self::PublicFunction(names) if first.text == "pub" => {
                let at = 1 + usize::from(matches!(text_at(tokens, 1), "async" | "const"));
                let is_match =
                    text_at(tokens, at) == "fn" && names.contains(&text_at(tokens, at + 1));
                Vec::from_iter(is_match.then(|| tokens[at + 1]))
            }
            Self::Variant(prefixes) if first.text == "enum" => {
                let mut names = variants(tokens);
                names.retain(|name| has_prefix(name.text, prefixes));
                names
            }
            Self::Literal(prefixes) if first.kind == Kind::Literal => {
                let contents = first.text.split('"').nth(1).unwrap_or_default();
                Vec::from_iter(has_prefix(contents, prefixes).then_some(first))
            }
            _ => Vec::new(),
        }
    }
}

/// The names of the variants of the enum with which the tokens begin.
fn variants<'a>(tokens: &[Token<'a>]) -> Vec<Token<'a>> {
    let open = tokens.iter().position(|token| token.text == "{");
    let mut rest = &tokens[open.unwrap_or(tokens.len())..];
    let mut names = Vec::new();
    while matches!(text_at(rest, 0), "{" | ",") {
        rest = skip_modifiers(&rest[1..]);
        names.extend(rest.first().filter(|token| token.kind == Kind::Word));
        while !matches!(text_at(rest, 0), "," | "}" | "") {
            rest = &rest[tree_length(rest)..];
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::{Code, check};
    use crate::tidy::Tree;

    /// The violations without their reasons.
    fn violations(files: &[(&str, &str)]) -> Vec<String> {
        let mut violations = Vec::new();
        check(&Code::of(&Tree::of(files)), &mut violations);
        let places = violations.iter().filter_map(|it| it.split_once(", but"));
        places.map(|(place, _)| place.to_owned()).collect()
    }

    #[test]
    fn similar_code_and_other_places_are_allowed() {
        let found = violations(&[
            ("crates/server/src/etcd.rs", "// quorate_coord"),
            ("crates/server/src/etcd_like.rs", "use quorate_coord::A;"),
            ("crates/server/src/a.rs", "task_local! {} struct ReadQueue;"),
            (
                "crates/leadership/src/error.rs",
                "enum E { NoIndex(u8, Index), A { b: u8, c: Token } } struct Index;",
            ),
            (
                "crates/coord/src/a.rs",
                "pub(crate) fn node() {} pub fn nodes() {} const A: &str = \"restore\";",
            ),
            ("crates/meta/src/model/restore.rs", "\"restore-drill\""),
        ]);
        assert_eq!(found, Vec::<String>::new());
    }

    #[test]
    fn each_rule_is_enforced() {
        let found = violations(&[
            ("crates/server/src/etcd.rs", "use quorate_coord::A;"),
            ("crates/server/src/etcd/a.rs", "\nquorate_coord::f();"),
            ("crates/leadership/src/a.rs", "tokio::task_local! {}"),
            (
                "crates/leadership/src/error.rs",
                "enum E { #[error(\"a\")] IndexNotFound(u8), A { b: u8 },\nTokenNotFound }",
            ),
            ("crates/a/src/lib.rs", "struct ReadQueue;"),
            ("crates/b/src/lib.rs", "pub struct ReadQueue {}"),
            (
                "crates/coord/src/a.rs",
                "pub fn node() {} pub async fn barrier() {}",
            ),
            (
                "crates/backup/src/a.rs",
                "f(\"restore-drill\", r\"restored-from-{id}\")",
            ),
        ]);
        assert_eq!(
            found,
            [
                "crates/server/src/etcd.rs:1: found quorate_coord",
                "crates/server/src/etcd/a.rs:2: found quorate_coord",
                "crates/leadership/src/a.rs:1: found task_local",
                "crates/leadership/src/error.rs:1: found IndexNotFound",
                "crates/leadership/src/error.rs:2: found TokenNotFound",
                "crates/a/src/lib.rs:1: found ReadQueue",
                "crates/b/src/lib.rs:1: found ReadQueue",
                "crates/coord/src/a.rs:1: found node",
                "crates/coord/src/a.rs:1: found barrier",
                "crates/backup/src/a.rs:1: found \"restore-drill\"",
                "crates/backup/src/a.rs:1: found r\"restored-from-{id}\"",
            ]
        );
    }
}
