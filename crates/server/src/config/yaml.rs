//! Reads a YAML configuration file into keys and values with line numbers, tolerating the variations that editors and
//! Windows introduce.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};
use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_saphyr::Spanned;

/// A key in the file, with its full dotted name and its value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) name: String,
    /// `None` if the value is a list.
    pub(super) value: Option<String>,
    /// The items, if the value is a list.
    pub(super) items: Vec<String>,
    pub(super) line: u64,
}

/// Parses a file into entries. Sections, and keys without a value, produce no entry.
///
/// # Errors
/// The file is not valid YAML. The message has the position and the cause.
pub(super) fn entries(bytes: &[u8]) -> Result<Vec<Entry>, String> {
    let text = decode(bytes)?;
    let text = spaced(&text);
    let tree = parse(&text).or_else(|problem| match untabbed(&text)? {
        Some(text) => parse(&text),
        None => Err(problem),
    })?;
    let mut entries = Vec::new();
    flatten(String::new(), tree, 0, &mut entries);
    Ok(entries)
}

/// Decodes a file by its byte-order mark. YAML starts with an ASCII character, so UTF-16 is also detected without one.
fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or(match bytes {
        [0, _, ..] => (UTF_16BE, 0),
        [_, 0, ..] => (UTF_16LE, 0),
        _ => (UTF_8, 0),
    });
    let bytes = &bytes[mark..];
    encoding
        .decode_without_bom_handling_and_without_replacement(bytes)
        .ok_or_else(|| {
            let good =
                std::str::from_utf8(bytes).map_or_else(|error| error.valid_up_to(), str::len);
            let line = 1 + bytes[..good].iter().filter(|&&byte| byte == b'\n').count();
            format!("line {line} is not valid UTF-8; save the file as UTF-8")
        })
}

/// Replaces non-breaking spaces in indentation and after colons. Text copied from a web page often contains them.
fn spaced(text: &str) -> Cow<'_, str> {
    const NBSP: char = '\u{a0}';
    if !text.contains(NBSP) {
        return Cow::Borrowed(text);
    }
    let lines = text.split_inclusive('\n').map(|line| {
        let inner = line.trim_start_matches([' ', NBSP]);
        let indent = line[..line.len() - inner.len()].chars().count();
        " ".repeat(indent) + &inner.replace(": \u{a0}", ":  ").replace(":\u{a0}", ": ")
    });
    Cow::Owned(lines.collect())
}

/// Converts tab indentation to spaces. Returns `None` if no line is indented with tabs.
///
/// # Errors
/// Tabs and spaces are mixed, which makes the nesting ambiguous.
fn untabbed(text: &str) -> Result<Option<String>, String> {
    let Some(at) = text.lines().position(|line| split(line).0.contains('\t')) else {
        return Ok(None);
    };
    if text.lines().any(|line| split(line).0.contains(' ')) {
        return Err(format!(
            "line {} is indented with a tab while other lines use spaces; use spaces",
            at + 1
        ));
    }
    let lines = text.split_inclusive('\n').map(|line| {
        let (tabs, rest) = split(line);
        "  ".repeat(tabs.len()) + rest
    });
    Ok(Some(lines.collect()))
}

/// Splits a line into its indentation and the rest.
fn split(line: &str) -> (&str, &str) {
    let rest = line.trim_start_matches([' ', '\t']);
    line.split_at(line.len() - rest.len())
}

fn parse(text: &str) -> Result<Node, String> {
    let options = serde_saphyr::options! { with_snippet: false };
    serde_saphyr::from_str_with_options(text, options)
        .map_err(|error| error.render_with_formatter(&serde_saphyr::UserMessageFormatter))
}

enum Node {
    Nothing,
    Value(String),
    List(Vec<String>),
    Section(Vec<(String, Spanned<Node>)>),
}

fn flatten(name: String, node: Node, line: u64, entries: &mut Vec<Entry>) {
    let (value, items) = match node {
        Node::Nothing => return,
        Node::Section(inner) => {
            for (key, node) in inner {
                let name = if name.is_empty() {
                    key
                } else {
                    format!("{name}.{key}")
                };
                flatten(name, node.value, node.referenced.line(), entries);
            }
            return;
        }
        Node::Value(value) => (Some(unquoted(value)), Vec::new()),
        Node::List(items) => (None, items),
    };
    entries.push(Entry {
        name,
        value,
        items,
        line,
    });
}

/// Strips typographic quotes, which text editors may insert and YAML does not treat as quotes.
fn unquoted(value: String) -> String {
    for (open, close) in [('“', '”'), ('‘', '’'), ('„', '“'), ('«', '»')] {
        let inner = value
            .strip_prefix(open)
            .and_then(|text| text.strip_suffix(close));
        if let Some(inner) = inner {
            return inner.to_owned();
        }
    }
    value
}

impl<'de> Deserialize<'de> for Node {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(NodeVisitor)
    }
}

struct NodeVisitor;

macro_rules! values {
    ($($visit:ident: $type:ty),*) => {
        $(fn $visit<E>(self, value: $type) -> Result<Node, E> {
            Ok(Node::Value(value.to_string()))
        })*
    };
}

impl<'de> Visitor<'de> for NodeVisitor {
    type Value = Node;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("settings")
    }

    values!(visit_bool: bool, visit_i64: i64, visit_u64: u64, visit_i128: i128, visit_u128: u128, visit_f64: f64, visit_str: &str);

    fn visit_unit<E>(self) -> Result<Node, E> {
        Ok(Node::Nothing)
    }

    fn visit_none<E>(self) -> Result<Node, E> {
        Ok(Node::Nothing)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Node, D::Error> {
        Node::deserialize(deserializer)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Node, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            if let Node::Value(value) = item {
                items.push(value);
            }
        }
        Ok(Node::List(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Node, A::Error> {
        let mut inner = Vec::new();
        while let Some(entry) = map.next_entry()? {
            inner.push(entry);
        }
        Ok(Node::Section(inner))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn read(bytes: &[u8]) -> Result<Vec<(String, String, u64)>, String> {
        let entries = entries(bytes)?;
        Ok(entries
            .into_iter()
            .map(|entry| (entry.name, entry.value.unwrap_or_default(), entry.line))
            .collect())
    }

    const PLAIN: &str = "quorate:\n  dataDir: /é\n  raft:\n    heartbeat: 50ms\n";

    #[test]
    fn a_file_reads_the_same_however_an_editor_saves_it() {
        let expected = read(PLAIN.as_bytes()).unwrap();
        assert_eq!(
            expected[1],
            ("quorate.raft.heartbeat".into(), "50ms".into(), 4)
        );
        let utf16 = |order: fn(u16) -> [u8; 2], mark: &[u8]| {
            let text = PLAIN.encode_utf16().flat_map(order);
            [mark, &text.collect::<Vec<u8>>()].concat()
        };
        for (how, bytes) in [
            ("byte-order mark", format!("\u{feff}{PLAIN}").into_bytes()),
            ("CRLF", PLAIN.replace('\n', "\r\n").into_bytes()),
            ("UTF-16", utf16(u16::to_le_bytes, b"\xff\xfe")),
            (
                "UTF-16, big end first",
                utf16(u16::to_be_bytes, b"\xfe\xff"),
            ),
            ("UTF-16 without a mark", utf16(u16::to_le_bytes, b"")),
            ("tabs", PLAIN.replace("  ", "\t").into_bytes()),
            (
                "non-breaking spaces",
                PLAIN.replace(' ', "\u{a0}").into_bytes(),
            ),
            ("quotes", PLAIN.replace("50ms", "\"50ms\"").into_bytes()),
            ("curly quotes", PLAIN.replace("50ms", "“50ms”").into_bytes()),
            (
                "dotted names",
                b"quorate.dataDir: /\xc3\xa9\n\n\nquorate.raft.heartbeat: 50ms\n".into(),
            ),
        ] {
            let mut got = read(&bytes);
            if let Ok(entries) = &mut got {
                // In the "dotted names" case, this key is on a different line.
                entries[0].2 = expected[0].2;
            }
            assert_eq!(got.as_ref(), Ok(&expected), "{how}");
        }
    }

    #[test]
    fn what_is_ambiguous_is_refused_with_its_line() {
        for (bytes, says) in [
            (
                &b"quorate:\n  a: 1\n\tb: 2\n"[..],
                "line 3 is indented with a tab",
            ),
            (b"quorate:\n  dataDir: /\xe9\n", "line 2 is not valid UTF-8"),
            (b"quorate:\n  a: 1\n  a: 2\n", "line 3"),
            (b"quorate: [\n", "at line "),
        ] {
            let problem = read(bytes).unwrap_err();
            assert!(
                problem.contains(says) && !problem.contains('\n'),
                "{problem}"
            );
        }
    }
}
