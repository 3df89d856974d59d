//! A tokenizer for SQLite's dialect. It finds placeholders, aliases and operators outside strings and comments.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// A keyword, a plain identifier or a run of digits.
    Word,
    QuotedName,
    String,
    /// A parameter in any of SQLite's notations.
    Placeholder,
    Symbol,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'a> {
    pub(super) kind: TokenKind,
    pub(super) text: &'a str,
    /// The position in the query, in bytes.
    pub(super) offset: usize,
}

impl Token<'_> {
    /// Returns `true` if this is the given keyword or symbol. Quoted text never is, because it includes its quotes.
    pub(super) fn is(&self, text: &str) -> bool {
        self.text.eq_ignore_ascii_case(text)
    }

    pub(super) fn is_any(&self, texts: &[&str]) -> bool {
        texts.iter().any(|text| self.is(text))
    }

    /// Returns the identifier in lowercase and without quotes, if this can be one.
    pub(super) fn name(&self) -> Option<String> {
        match self.kind {
            TokenKind::Word => Some(self.text.to_ascii_lowercase()),
            TokenKind::QuotedName => {
                Some(self.text.get(1..self.text.len() - 1)?.replace("\"\"", "\"").to_ascii_lowercase())
            }
            TokenKind::String | TokenKind::Placeholder | TokenKind::Symbol => None,
        }
    }
}

/// Splits a query into tokens. An unterminated string or comment extends to the end.
pub(super) fn tokenize(query: &str) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut offset = 0;
    while offset < query.len() {
        let rest = &query[offset..];
        let (kind, length) = first_token(rest);
        tokens.extend(kind.map(|kind| Token { kind, text: &rest[..length], offset }));
        offset += length;
    }
    tokens
}

/// Returns the kind and the length of the token that starts `text`. White space and comments have no kind.
fn first_token(text: &str) -> (Option<TokenKind>, usize) {
    let through =
        |from: usize, end: &str| text[from..].find(end).map_or(text.len(), |at| from + at + end.len());
    let is_word_byte = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$' | 0x80..);
    let word_end = |from: usize| from + text.bytes().skip(from).take_while(is_word_byte).count();
    match text.as_bytes() {
        [b'-', b'-', ..] => (None, through(2, "\n")),
        [b'/', b'*', ..] => (None, through(2, "*/")),
        [first, ..] if first.is_ascii_whitespace() => (None, 1),
        [0xEF, 0xBB, 0xBF, ..] => (None, 3),
        [first @ (b'\'' | b'"' | b'`'), ..] => {
            let quote = &text[..1];
            let mut end = through(1, quote);
            // A doubled quote stands for itself.
            while text[end..].starts_with(quote) {
                end = through(end + 1, quote);
            }
            (Some(if *first == b'\'' { TokenKind::String } else { TokenKind::QuotedName }), end)
        }
        [b'[', ..] => (Some(TokenKind::QuotedName), through(1, "]")),
        [b':' | b'@' | b'$' | b'?' | b'#', ..] => (Some(TokenKind::Placeholder), word_end(1)),
        [b'-', b'>', b'>', ..] => (Some(TokenKind::Symbol), 3),
        [b'-', b'>', ..] | [b'<', b'<', ..] | [b'>', b'>', ..] => (Some(TokenKind::Symbol), 2),
        [first, ..] if is_word_byte(first) => (Some(TokenKind::Word), word_end(0)),
        _ => (Some(TokenKind::Symbol), 1),
    }
}

/// Quotes any text as an identifier.
pub(super) fn quote_name(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
