//! Identifies a file that is not Parquet from its content, and suggests how to convert or fetch it.

mod binary;

use std::io::Read;
use std::path::Path;

use crate::error::SourceError;
use binary::{Binary, Remedy};

/// Bytes examined: enough for one line of JSON Lines with the longest possible vector.
const HEAD_BYTES: u64 = 1 << 20;
/// Lines examined to find the delimiter of a table.
const TABLE_LINES: usize = 20;

/// A format that users mistake for Parquet. Text formats carry Python's name for their encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Format {
    /// CSV with this delimiter.
    Table(char, &'static str),
    Json(&'static str),
    JsonLines(&'static str),
    Npy,
    Npz,
    Html,
    Xml,
    LfsPointer,
    Text,
    Binary(Binary),
}

/// The error for a file in another format. `None` if it may be a truncated or corrupt Parquet file.
pub(super) fn not_parquet(path: &Path, content: impl Read, length: u64) -> Option<SourceError> {
    let mut head = Vec::new();
    content.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
    let format = detect(&head, length)?;
    Some(SourceError::NotParquet {
        path: path.to_owned(),
        format: format.name(),
        advice: format.advice(path),
    })
}

fn detect(head: &[u8], length: u64) -> Option<Format> {
    if head.len() < 4 || head.starts_with(b"PAR1") {
        return None;
    }
    if head.starts_with(b"\x93NUMPY") {
        return Some(Format::Npy);
    }
    if head.starts_with(b"\x1f\x8b") {
        return Some(Format::Binary(binary::GZIP));
    }
    if head.starts_with(b"PK\x03\x04") {
        return Some(match first_zip_entry(head).unwrap_or_default() {
            name if name.ends_with(b".npy") => Format::Npz,
            name if name.ends_with(b"/data.pkl") => Format::Binary(binary::TORCH),
            b"[Content_Types].xml" | b"docProps/app.xml" | b"_rels/.rels" => {
                Format::Binary(binary::EXCEL)
            }
            _ => Format::Binary(binary::ZIP),
        });
    }
    let (text, encoding) = decode(head);
    // Some Windows programs end a text file with Ctrl-Z.
    let is_binary = |c: char| c.is_ascii_control() && !c.is_ascii_whitespace() && c != '\u{1a}';
    if text.chars().any(is_binary) {
        // An encrypted Parquet file has its own signature.
        let other = binary::detect(head, length).filter(|_| !head.starts_with(b"PARE"));
        return other.map(Format::Binary);
    }
    let text = text.trim_start_matches('\u{feff}').trim_start();
    Some(detect_text(text, encoding))
}

/// The file name in the first local header of a ZIP archive.
fn first_zip_entry(head: &[u8]) -> Option<&[u8]> {
    let length = u16::from_le_bytes([*head.get(26)?, *head.get(27)?]);
    head.get(30..30 + usize::from(length))
}

/// The bytes as text, including any byte order mark, and Python's name for their encoding.
fn decode(head: &[u8]) -> (String, &'static str) {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, _) = head.as_chunks::<2>();
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        String::from_utf16_lossy(&units)
    };
    let utf8 = || String::from_utf8_lossy(head).into_owned();
    // The head may end in the middle of a character; such an error has no length.
    let is_legacy = std::str::from_utf8(head).is_err_and(|error| error.error_len().is_some());
    match head {
        [0xff, 0xfe, ..] => (utf16(u16::from_le_bytes), "utf-16"),
        [0xfe, 0xff, ..] => (utf16(u16::from_be_bytes), "utf-16"),
        [1..=0x7f, 0, 1..=0x7f, 0, ..] => (utf16(u16::from_le_bytes), "utf-16-le"),
        [0, 1..=0x7f, 0, 1..=0x7f, ..] => (utf16(u16::from_be_bytes), "utf-16-be"),
        [0xef, 0xbb, 0xbf, ..] => (utf8(), "utf-8-sig"),
        _ if is_legacy => (utf8(), "cp1252"),
        _ => (utf8(), "utf-8"),
    }
}

fn detect_text(text: &str, encoding: &'static str) -> Format {
    if text.starts_with("version https://git-lfs.github.com/spec/") {
        return Format::LfsPointer;
    }
    if text.starts_with('<') {
        let lower = text.to_ascii_lowercase();
        let tags = ["<!doctype html", "<html", "<head>", "<body>"];
        let is_html = tags.iter().any(|tag| lower.contains(*tag));
        return if is_html { Format::Html } else { Format::Xml };
    }
    let lines = text.split(['\r', '\n']).filter(|l| !l.trim().is_empty());
    let lines: Vec<&str> = lines.take(TABLE_LINES).collect();
    if text.starts_with(['{', '[']) {
        let is_value = |line: &str| serde_json::from_str::<serde_json::Value>(line).is_ok();
        return match lines[..] {
            [first, _, ..] if is_value(first) => Format::JsonLines(encoding),
            _ => Format::Json(encoding),
        };
    }
    // The delimiter appears outside quotes in the most lines. In a tie the last one wins, and the comma is first
    // because it also appears in vectors and as a decimal separator.
    let lines_with = |delimiter: char| {
        let has = |line: &str| line.split('"').step_by(2).any(|s| s.contains(delimiter));
        lines.iter().filter(|line| has(line)).count()
    };
    let counts = [',', '|', ';', '\t'].map(|delimiter| (delimiter, lines_with(delimiter)));
    match counts.into_iter().max_by_key(|(_, count)| *count) {
        Some((delimiter, count)) if count * 2 > lines.len() => Format::Table(delimiter, encoding),
        _ => Format::Text,
    }
}

impl Format {
    fn name(self) -> &'static str {
        match self {
            Self::Table('\t', _) => "a tab-separated CSV file",
            Self::Table(..) => "a CSV file",
            Self::Json(_) => "a JSON file",
            Self::JsonLines(_) => "a JSON Lines file",
            Self::Npy => "a NumPy array (.npy)",
            Self::Npz => "a NumPy archive (.npz)",
            Self::Html => "an HTML page",
            Self::Xml => "an XML document",
            Self::LfsPointer => "a Git LFS pointer",
            Self::Text => "a text file",
            Self::Binary((name, _)) => name,
        }
    }

    /// One line that says how to get a Parquet file. Conversions write to the same path plus `.parquet`.
    fn advice(self, path: &Path) -> String {
        let file = path.to_string_lossy().replace('\'', r"'\''");
        let convert = |imports: &str, setup: &str, frame: &str| {
            format!(
                "python3 -c \"import sys, {imports}; f = sys.argv[1]; {setup}{frame}\
                 .to_parquet(f + '.parquet')\" '{file}'"
            )
        };
        let json = |options: &str, encoding: &str| {
            let frame = format!("pd.read_json(f, {options}dtype=False, encoding='{encoding}')");
            format!("convert it with: {}", convert("pandas as pd", "", &frame))
        };
        let numpy = |imports: &str, setup: &str| {
            let frame = "pd.DataFrame({'id': range(len(v)), 'vector': list(v)})";
            convert(&format!("numpy as np, pandas as pd{imports}"), setup, frame)
        };
        match self {
            Self::Table(delimiter, encoding) => {
                let frame = format!(
                    "pd.read_csv(f, sep={delimiter:?}, encoding='{encoding}', \
                     converters={{'vector': json.loads}})"
                );
                let command = convert("json, pandas as pd", "", &frame);
                format!("convert it, replacing 'vector' with your vector column: {command}")
            }
            Self::Json(encoding) => json("", encoding),
            Self::JsonLines(encoding) => json("lines=True, ", encoding),
            Self::Npy => format!("convert it with: {}", numpy("", "v = np.load(f); ")),
            Self::Npz => format!(
                "convert its first array with: {}",
                numpy("", "z = np.load(f); v = z[z.files[0]]; ")
            ),
            Self::Html | Self::Xml => "the download probably saved a web page or an error \
                response; fetch the raw file with: curl -fL -o FILE RAW_URL"
                .to_owned(),
            Self::LfsPointer => "fetch the file in its repository with: git lfs pull".to_owned(),
            Self::Text => "write the rows as Parquet, for example with DataFrame.to_parquet in \
                pandas"
                .to_owned(),
            Self::Binary((_, remedy)) => match remedy {
                Remedy::Decompress(command) => {
                    format!("decompress it with: {command} '{file}' > FILE")
                }
                Remedy::Extract(command) => format!("extract it with: {command} '{file}'"),
                Remedy::Frame(imports, frame) => {
                    format!("convert it with: {}", convert(imports, "", frame))
                }
                Remedy::Matrix(imports, setup) => {
                    format!("convert it with: {}", numpy(imports, setup))
                }
                Remedy::Advice(text) => text.to_owned(),
            },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CSV: &str = "id,vector\n1,\"[0.5, 1.5]\"\n2,\"[2.5, 3.5]\"\n";
    const JSON_LINES: &str = "{\"id\": 1, \"vector\": [0.5]}\n{\"id\": 2, \"vector\": [1.5]}\n";
    const POINTER: &str = "version https://git-lfs.github.com/spec/v1\noid sha256:4d7a\nsize 12\n";

    fn detect(bytes: &[u8]) -> Option<Format> {
        super::detect(bytes, bytes.len() as u64)
    }

    fn message(path: &str, content: &str) -> String {
        let error = not_parquet(Path::new(path), content.as_bytes(), content.len() as u64);
        error.expect("the format is recognized").to_string()
    }

    #[test]
    fn text_formats_are_recognized_in_any_encoding_and_line_ending() {
        let cases = |encoding: &'static str| {
            let table = |delimiter: char| Format::Table(delimiter, encoding);
            [
                (CSV, table(',')),
                ("Export\n\nid,vector\n1,\"[1; 2]\"\n", table(',')),
                ("id;vector\n1;[0.5, 1.5]\n", table(';')),
                ("1;0,5\n2;1,5\n", table(';')),
                ("id\tvector\n1\t[0.5, 1.5]\n", table('\t')),
                (JSON_LINES, Format::JsonLines(encoding)),
                ("[{\"id\": 1}, {\"id\": 2}]\n", Format::Json(encoding)),
                ("\n{\n  \"id\": [1, 2]\n}\n", Format::Json(encoding)),
                ("\n<!DOCTYPE html>\n<title>a, b</title>\n", Format::Html),
                ("<?xml version=\"1.0\"?>\n<Error/>\n", Format::Xml),
                (POINTER, Format::LfsPointer),
                ("Entry not found", Format::Text),
            ]
        };
        let encode = |text: &str, encoding: &str| -> Vec<u8> {
            let marked = format!("\u{feff}{text}");
            match encoding {
                "utf-8" => text.as_bytes().to_vec(),
                "utf-8-sig" => marked.into_bytes(),
                "utf-16" => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                "utf-16-le" => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                _ => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            }
        };
        for encoding in ["utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"] {
            for (text, format) in cases(encoding) {
                for ending in ["\n", "\r\n", "\r"] {
                    let text = text.replace('\n', ending);
                    let found = detect(&encode(&text, encoding));
                    assert_eq!(found, Some(format), "{encoding}: {text:?}");
                }
            }
        }
        let legacy = detect(b"id;name\r\n1;caf\xe9\r\n");
        assert_eq!(legacy, Some(Format::Table(';', "cp1252")));
    }

    #[test]
    fn binary_formats_are_recognized_by_their_signature() {
        let zip = |name: &str| {
            let mut bytes = b"PK\x03\x04".to_vec();
            bytes.resize(26, 0);
            bytes.extend([name.len() as u8, 0, 0, 0]);
            bytes.extend(name.bytes());
            bytes
        };
        assert_eq!(detect(b"\x93NUMPY\x01\x00"), Some(Format::Npy));
        assert_eq!(detect(&zip("arr_0.npy")), Some(Format::Npz));
        assert_eq!(
            detect(&zip("rows.parquet")),
            Some(Format::Binary(binary::ZIP))
        );
        assert_eq!(detect(b"PK\x03\x04"), Some(Format::Binary(binary::ZIP)));
        assert_eq!(
            detect(b"\x1f\x8b\x08\x00"),
            Some(Format::Binary(binary::GZIP))
        );
    }

    #[test]
    fn what_may_be_broken_parquet_is_not_given_another_format() {
        for head in ["", "PAR", "PAR1", "PAR1a,b\n", "\0\0\0\0\0\0\0\0"] {
            assert_eq!(detect(head.as_bytes()), None, "{head:?}");
        }
    }

    #[test]
    fn the_message_names_the_format_and_a_command() {
        let csv = message("it's.csv", "id\tvector\n1\t[0.5]\n");
        assert!(csv.contains("CSV file, not a Parquet file"), "{csv}");
        assert!(csv.contains(r"pd.read_csv(f, sep='\t', "), "{csv}");
        assert!(csv.ends_with(r" 'it'\''s.csv'"), "{csv}");
        assert!(message("f", JSON_LINES).contains("lines=True"));
        assert!(message("f", POINTER).ends_with("git lfs pull"));
        assert!(!message("f", CSV).contains('\n'));
    }
}
