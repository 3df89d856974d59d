//! Finds the `:name` placeholders of a query, outside its strings, quoted names and comments.

use sqlparser::tokenizer::{Token as SqlToken, Tokenizer};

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
    let mut lexemes = lexemes(query, dialect).into_iter().peekable();
    let mut tokens = Vec::new();
    let mut significant = 0;
    let mut follows_operand = false;
    while let Some((kind, text)) = lexemes.next() {
        // Directly after a word, a colon belongs to an array slice such as `[1:n]`.
        let may_bind = kind == SqlToken::Colon && !follows_operand;
        let name =
            lexemes.next_if(|(next, name)| may_bind && matches!(next, SqlToken::Word(_)) && is_name(name));
        follows_operand = name.is_some() || text.starts_with(|c: char| c.is_alphanumeric() || c == '_');
        tokens.push(name.map_or(Token::Text(text), |(_, name)| Token::Placeholder(name)));
        if !matches!(kind, SqlToken::Whitespace(_) | SqlToken::SemiColon) {
            significant = tokens.len();
        }
    }
    tokens.truncate(significant);
    tokens
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
}

/// Returns sqlparser's tokens, each with its text in the query.
fn lexemes(query: &str, dialect: Dialect) -> Vec<(SqlToken, &str)> {
    let mut tokens = Vec::new();
    // What follows an error, such as an unclosed string, is passed on for the server to report.
    let _ = Tokenizer::new(&dialect, &simplified(query)).tokenize_with_location_into_buf(&mut tokens);
    let mut lexemes = Vec::new();
    let mut characters = query.chars();
    let mut position: (u64, u64) = (1, 1);
    for token in tokens {
        let rest = characters.as_str();
        while position < (token.span.end.line, token.span.end.column)
            && let Some(c) = characters.next()
        {
            position = if c == '\n' { (position.0 + 1, 1) } else { (position.0, position.1 + 1) };
        }
        lexemes.push((token.token, &rest[..rest.len() - characters.as_str().len()]));
    }
    if !characters.as_str().is_empty() {
        lexemes.push((SqlToken::EOF, characters.as_str()));
    }
    lexemes
}

/// Replaces, one for one, the characters by which sqlparser would misread `(a)._b`, `||/* … */` and `E'\xC3\xA9'`.
fn simplified(query: &str) -> String {
    let previous = std::iter::once(' ').chain(query.chars());
    let characters = query.chars().zip(previous).map(|(c, previous)| match c {
        '.' | '|' => ',',
        _ if previous == '\\' && c.is_ascii_alphanumeric() => 'n',
        _ => c,
    });
    characters.collect()
}

/// The rules for words, quotes and comments. sqlparser's own dialects misplace the tokens of `/*! … */`, and take a
/// comment that touches an operator for a part of it.
impl sqlparser::dialect::Dialect for Dialect {
    fn is_identifier_start(&self, c: char) -> bool {
        c.is_alphabetic() || c == '_' || (c == '$' && *self == Self::Mysql)
    }

    fn is_identifier_part(&self, c: char) -> bool {
        c.is_alphanumeric() || c == '_' || c == '$'
    }

    fn is_delimited_identifier_start(&self, c: char) -> bool {
        matches!((*self, c), (Self::Postgres, '"') | (Self::Mysql, '`'))
    }

    fn supports_string_literal_backslash_escape(&self) -> bool {
        *self == Self::Mysql
    }

    fn supports_string_escape_constant(&self) -> bool {
        *self == Self::Postgres
    }

    fn supports_nested_comments(&self) -> bool {
        *self == Self::Postgres
    }

    fn supports_hash_comment(&self) -> bool {
        *self == Self::Mysql
    }

    fn requires_single_line_comment_whitespace(&self) -> bool {
        *self == Self::Mysql
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn marked(query: &str, dialect: Dialect) -> String {
        let parts = tokenize(query, dialect).into_iter().map(|token| match token {
            Token::Text(text) => text.to_string(),
            Token::Placeholder(name) => format!("<{name}>"),
        });
        parts.collect()
    }

    #[test]
    fn only_placeholders_change() {
        for (dialect, query) in [
            (Dialect::Postgres, "select 'é'':no', \":no\",\r\n:yes::date, a[1:no], a[b:no], x>=:yes"),
            (Dialect::Postgres, r"select '\', :yes, E'\xC3\xA9\':no', (a)._b, 1.5, :yes"),
            (Dialect::Postgres, "select $$:no$$, $t$ ' :no $t$, a$b$, j #> :yes"),
            (Dialect::Postgres, "select a ||/* /* ' */ :no */ :yes >--:no\n:yes"),
            (Dialect::Postgres, "select :yes, 'unclosed :no;"),
            (Dialect::Mysql, r#"select '\':no', "\":no", `:no`, @a:=:yes, $a$, 1--:yes"#),
            (Dialect::Mysql, "select /*!50000 :no */ /* /* */ :yes #:no '\n, :yes -- :no\n, 1"),
        ] {
            assert_eq!(marked(query, dialect), query.replace(":yes", "<yes>"));
        }
    }

    #[test]
    fn the_end_of_a_statement_is_left_out() {
        for dialect in [Dialect::Postgres, Dialect::Mysql] {
            assert_eq!(marked("select :end ; /* a */ ; -- b\n", dialect), "select <end>");
        }
    }
}
