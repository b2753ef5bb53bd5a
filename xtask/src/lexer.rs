//! Splits Rust source into tokens, so that checks can distinguish code from comments and literals.

/// The kind of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// An identifier, a keyword or a number.
    Word,
    /// `::`, or a single other character.
    Punctuation,
    /// A string or character literal.
    Literal,
    /// A line or block comment.
    Comment,
}

/// A token. Its text includes any quotes or comment markers, so a literal or comment never equals a word.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Token<'a> {
    pub(crate) kind: Kind,
    pub(crate) text: &'a str,
    /// The line on which it begins, counted from 1.
    pub(crate) line: usize,
}

/// Returns the tokens of a source file. An unterminated literal or comment extends to the end of the file.
pub(crate) fn tokenize(source: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut line, mut rest) = (Vec::new(), 1, source);
    while let Some(first) = rest.chars().next() {
        let (kind, length) = first_token(rest, first);
        let (text, after) = rest.split_at(length.unwrap_or(rest.len()));
        if !first.is_whitespace() {
            tokens.push(Token { kind, text, line });
        }
        line += text.matches('\n').count();
        rest = after;
    }
    tokens
}

/// The text of the token at `index`, or an empty string past the end.
pub(crate) fn text_at<'a>(tokens: &[Token<'a>], index: usize) -> &'a str {
    tokens.get(index).map_or("", |token| token.text)
}

/// Whether the tokens begin with these texts.
pub(crate) fn starts_with(tokens: &[Token<'_>], texts: &[&str]) -> bool {
    (0..texts.len()).all(|index| text_at(tokens, index) == texts[index])
}

/// The number of tokens in the first token tree: a single token, or a pair of brackets with their contents.
pub(crate) fn tree_length(tokens: &[Token<'_>]) -> usize {
    let mut depth = 0;
    let last = tokens.iter().position(|token| {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth -= 1,
            _ => {}
        }
        depth <= 0
    });
    last.map_or(tokens.len(), |last| last + 1)
}

/// The kind and byte length of the token with which `text` begins. The length is `None` if it takes all of `text`.
fn first_token(text: &str, first: char) -> (Kind, Option<usize>) {
    let is_word = |letter: char| letter.is_alphanumeric() || letter == '_';
    if text.starts_with("//") {
        (Kind::Comment, text.find('\n'))
    } else if text.starts_with("/*") {
        (Kind::Comment, block_comment_length(text))
    } else if let Some(length) = raw_string_length(text) {
        (Kind::Literal, Some(length))
    } else if first == '"' || is_character(text) {
        (Kind::Literal, quoted_length(text, first))
    } else if is_word(first) {
        (Kind::Word, text.find(|letter| !is_word(letter)))
    } else if text.starts_with("::") {
        (Kind::Punctuation, Some(2))
    } else {
        (Kind::Punctuation, Some(first.len_utf8()))
    }
}

/// Whether `text` begins with a character literal rather than a lifetime.
fn is_character(text: &str) -> bool {
    text.starts_with("'\\") || (text.starts_with('\'') && text.chars().nth(2) == Some('\''))
}

fn quoted_length(text: &str, quote: char) -> Option<usize> {
    let mut letters = text.char_indices().skip(1);
    while let Some((at, letter)) = letters.next() {
        if letter == quote {
            return Some(at + 1);
        } else if letter == '\\' {
            letters.next();
        }
    }
    None
}

fn raw_string_length(text: &str) -> Option<usize> {
    let rest = text.strip_prefix(['b', 'c']).unwrap_or(text);
    let rest = rest.strip_prefix('r')?;
    let quoted = rest.trim_start_matches('#');
    let contents = quoted.strip_prefix('"')?;
    let end = format!("\"{}", &rest[..rest.len() - quoted.len()]);
    let (_, after) = contents.split_once(&end).unwrap_or_default();
    Some(text.len() - after.len())
}

/// Block comments nest.
fn block_comment_length(text: &str) -> Option<usize> {
    let (mut depth, mut at) = (1, 2);
    while depth > 0 {
        (depth, at) = match text.as_bytes().get(at..at + 2)? {
            b"/*" => (depth + 1, at + 2),
            b"*/" => (depth - 1, at + 2),
            _ => (depth, at + 1),
        };
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::{Kind, tokenize};

    fn texts(source: &str, kind: Kind) -> Vec<(usize, &str)> {
        let tokens = tokenize(source).into_iter();
        let tokens = tokens.filter(|token| token.kind == kind);
        tokens.map(|token| (token.line, token.text)).collect()
    }

    #[test]
    fn comments_and_literals_do_not_contain_each_other() {
        let source = "f::<'a>('\"', '\\'', \"\\\" //\n\"); // \"µ\n/* /* */ */ br#\"\"\\\"# x";
        assert_eq!(
            texts(source, Kind::Literal),
            [
                (1, "'\"'"),
                (1, "'\\''"),
                (1, "\"\\\" //\n\""),
                (3, "br#\"\"\\\"#")
            ]
        );
        assert_eq!(
            texts(source, Kind::Comment),
            [(2, "// \"µ"), (3, "/* /* */ */")]
        );
        assert_eq!(texts(source, Kind::Word), [(1, "f"), (1, "a"), (3, "x")]);
    }

    #[test]
    fn an_unterminated_token_extends_to_the_end() {
        for source in ["\"a b", "r#\"a\" b", "/* a b", "'\\"] {
            assert_eq!(tokenize(source).len(), 1, "{source}");
        }
    }
}
