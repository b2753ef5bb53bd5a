//! Shows arbitrary bytes, such as etcd keys, as text that is safe to print and can be converted back.

use std::fmt::Write;

use crate::text::is_control;

/// UTF-8 stays as it is. A backslash becomes `\\`, and control characters and other bytes become `\xNN`.
pub fn escape(bytes: &[u8]) -> String {
    escape_except(bytes, &[])
}

/// The same, but line breaks and tabs are kept.
pub fn escape_lines(bytes: &[u8]) -> String {
    escape_except(bytes, &['\n', '\t'])
}

fn escape_except(bytes: &[u8], kept: &[char]) -> String {
    let push_hex = |text: &mut String, bytes: &[u8]| {
        for byte in bytes {
            // Writing to a string cannot fail.
            let _ = write!(text, "\\x{byte:02x}");
        }
    };
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '\\' => text.push_str("\\\\"),
                _ if is_control(character) && !kept.contains(&character) => {
                    push_hex(&mut text, character.encode_utf8(&mut [0; 4]).as_bytes());
                }
                _ => text.push(character),
            }
        }
        push_hex(&mut text, chunk.invalid());
    }
    text
}

/// The inverse of [`escape`]; `None` if a backslash begins neither `\\` nor `\xNN`.
pub fn unescape(text: &str) -> Option<Vec<u8>> {
    let digit = |byte: &u8| u8::try_from(char::from(*byte).to_digit(16)?).ok();
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    loop {
        let (byte, after) = match rest {
            [] => return Some(bytes),
            [b'\\', b'\\', after @ ..] => (b'\\', after),
            [b'\\', b'x', high, low, after @ ..] => (digit(high)? << 4 | digit(low)?, after),
            [b'\\', ..] => return None,
            [byte, after @ ..] => (*byte, after),
        };
        bytes.push(byte);
        rest = after;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn only_what_a_terminal_would_interpret_is_escaped() {
        assert_eq!(escape("/a/<b>é".as_bytes()), "/a/<b>é");
        assert_eq!(escape(b"\x1b[2J\\\n\xff"), r"\x1b[2J\\\x0a\xff");
        assert_eq!(escape("\u{202e}".as_bytes()), r"\xe2\x80\xae");
        assert_eq!(escape_lines(b"a\n\r"), "a\n\\x0d");
        for wrong in [r"\", r"\n", r"\x1", r"\x+1", r"\xzz"] {
            assert_eq!(unescape(wrong), None, "{wrong}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn any_bytes_survive_as_printable_text(bytes: Vec<u8>, text in r"[\\x0-9a-f\PC]*") {
            for bytes in [bytes, text.clone().into_bytes()] {
                let escaped = escape(&bytes);
                prop_assert!(!escaped.chars().any(is_control));
                prop_assert_eq!(unescape(&escaped), Some(bytes));
            }
            prop_assert!(unescape(&text).is_none_or(|bytes| bytes.len() <= text.len()));
        }
    }
}
