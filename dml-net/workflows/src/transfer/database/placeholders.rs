//! Finds the `:name` placeholders of a query, outside its strings, quoted names and comments.

use crate::connection::Dialect;

/// A part of a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Token<'a> {
    Text(&'a str),
    /// The name, without its colon.
    Placeholder(&'a str),
}

/// Splits a query into tokens. Comments and semicolons at its end are left out, so that it can be a subquery.
pub(super) fn tokenize(query: &str, dialect: Dialect) -> Vec<Token<'_>> {
    let mut tokens = Vec::new();
    let mut significant = 0;
    let mut rest = query;
    let mut follows_operand = false;
    while let Some(first) = rest.chars().next() {
        let comment = comment_length(rest, dialect);
        let length = comment.unwrap_or_else(|| lexeme_length(rest, first, dialect));
        let (text, after) = rest.split_at(length.min(rest.len()));
        // Directly after a word, a colon belongs to an array slice such as `[1:n]`.
        let name = after.starts_with(is_name_start).then(|| &after[..word_length(after, false)]);
        match name.filter(|_| text == ":" && !follows_operand) {
            Some(name) => {
                tokens.push(Token::Placeholder(name));
                rest = &after[name.len()..];
                follows_operand = true;
            }
            None => {
                tokens.push(Token::Text(text));
                rest = after;
                follows_operand = is_word_char(first);
            }
        }
        if comment.is_none() && !first.is_whitespace() && first != ';' {
            significant = tokens.len();
        }
    }
    tokens.truncate(significant);
    tokens
}

fn is_name_start(c: char) -> bool {
    c.is_ascii_alphabetic() || c == '_'
}

fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn word_length(text: &str, allows_dollar: bool) -> usize {
    text.find(|c| !(is_word_char(c) || allows_dollar && c == '$')).unwrap_or(text.len())
}

/// Returns the length of the comment at the start of `text`, if there is one.
fn comment_length(text: &str, dialect: Dialect) -> Option<usize> {
    let is_line_comment = match dialect {
        Dialect::Postgres => text.starts_with("--"),
        Dialect::Mysql => {
            text.starts_with('#')
                || text.strip_prefix("--").is_some_and(|rest| rest.starts_with(char::is_whitespace))
        }
    };
    if is_line_comment {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    if !text.starts_with("/*") {
        return None;
    }
    let mut depth = 1;
    let mut position = 2;
    while depth > 0 && position < text.len() {
        let pair = text.as_bytes().get(position..position + 2);
        let closes = pair == Some(b"*/");
        // Only PostgreSQL nests comments.
        let opens = pair == Some(b"/*") && dialect == Dialect::Postgres;
        depth += i32::from(opens) - i32::from(closes);
        position += if opens || closes { 2 } else { 1 };
    }
    Some(position)
}

/// Returns the length of the string, quoted name, word or symbol at the start of `text`.
fn lexeme_length(text: &str, first: char, dialect: Dialect) -> usize {
    let is_mysql = dialect == Dialect::Mysql;
    match first {
        '\'' | '"' => quoted_length(text, is_mysql),
        '`' if is_mysql => quoted_length(text, false),
        'e' | 'E' if !is_mysql && text[1..].starts_with('\'') => 1 + quoted_length(&text[1..], true),
        '$' if !is_mysql => dollar_quoted_length(text).unwrap_or(1),
        ':' if text.starts_with("::") => 2,
        _ if is_word_char(first) => word_length(text, true),
        _ => first.len_utf8(),
    }
}

/// Returns the length up to and including the closing quote. A doubled quote does not close it.
fn quoted_length(text: &str, has_escapes: bool) -> usize {
    let bytes = text.as_bytes();
    let mut position = 1;
    while let Some(&byte) = bytes.get(position) {
        let is_quote = byte == bytes[0];
        if has_escapes && byte == b'\\' || is_quote && bytes.get(position + 1) == Some(&byte) {
            position += 2;
        } else if is_quote {
            return position + 1;
        } else {
            position += 1;
        }
    }
    text.len()
}

/// Returns the length of a string such as `$tag$…$tag$`.
fn dollar_quoted_length(text: &str) -> Option<usize> {
    let tag_end = 1 + word_length(&text[1..], false);
    if !text[tag_end..].starts_with('$') || text[1..].starts_with(|c: char| c.is_ascii_digit()) {
        return None;
    }
    let (delimiter, rest) = text.split_at(tag_end + 1);
    Some(rest.find(delimiter).map_or(text.len(), |end| end + 2 * delimiter.len()))
}
