//! The tokens and the syntax tree of a query, from `sqlparser`.

mod extent;
mod grammar;

use sqlparser::{
    ast::Query,
    dialect::SQLiteDialect,
    keywords::Keyword,
    parser::Parser,
    tokenizer::{Location, Token as Lexeme, TokenWithSpan, Tokenizer},
};

pub(super) use self::extent::extent;
use self::grammar::{Grammar, KEYWORDS};

/// The depth of nesting at which the parser gives up.
const MAX_NESTING: usize = 250;

/// The operators whose chains escape SQLite's limit on depth, and the number of them at which the parser gives up.
const UNBOUNDED_OPERATORS: [&str; 6] = ["and", "in", "is", "isnull", "not", "notnull"];
const MAX_UNBOUNDED_OPERATORS: usize = 3_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// A keyword, a plain identifier or a number.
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
    /// The position as the syntax tree gives it.
    pub(super) location: Location,
}

impl<'a> Token<'a> {
    fn new(text: &'a str, offset: usize, location: Location) -> Self {
        let kind = match text.bytes().next() {
            Some(b'\'') => TokenKind::String,
            Some(b'"' | b'`' | b'[') => TokenKind::QuotedName,
            Some(b':' | b'@' | b'$' | b'?' | b'#') => TokenKind::Placeholder,
            Some(b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'_' | 0x80..) => TokenKind::Word,
            Some(_) | None => TokenKind::Symbol,
        };
        // The cast operator of other dialects does not start a placeholder.
        Self { kind: if text == "::" { TokenKind::Symbol } else { kind }, text, offset, location }
    }

    pub(super) fn end(&self) -> usize {
        self.offset + self.text.len()
    }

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

/// Splits a query into tokens. What follows a lexical error is one token, so that SQLite reports the error.
pub(super) fn tokenize(query: &str) -> Vec<Token<'_>> {
    scan(query).into_iter().map(|(token, _)| token).collect()
}

/// Returns the syntax tree, or `None` if the parser cannot read the query. Use and drop it on a query thread.
pub(super) fn parse(query: &str) -> Option<Box<Query>> {
    let tokens = scan(query);
    if tokens.iter().filter(|(token, _)| token.is_any(&UNBOUNDED_OPERATORS)).count() > MAX_UNBOUNDED_OPERATORS
    {
        return None;
    }
    let mut lexemes = Vec::new();
    let mut rest = tokens.as_slice();
    while let [(token, lexeme), following @ ..] = rest {
        rest = following;
        if token.is("isnull") {
            lexemes.extend(["IS", "NULL"].map(|word| TokenWithSpan::wrap(Lexeme::make_word(word, None))));
        } else if token.is("exclude")
            && let Some(length) = exclusion_length(following)
        {
            rest = &following[length..];
        } else {
            lexemes.push(as_in_sqlite(*token, lexeme.clone()));
        }
    }
    let mut parser =
        Parser::new(&Grammar).with_recursion_limit(MAX_NESTING).with_tokens_with_locations(lexemes);
    let tree = parser.parse_query().ok()?;
    matches!(parser.peek_token_ref().token, Lexeme::EOF | Lexeme::SemiColon).then_some(tree)
}

/// Returns the number of tokens that complete a frame's `EXCLUDE` clause. The parser lacks it, and it changes no type.
fn exclusion_length(tokens: &[(Token<'_>, TokenWithSpan)]) -> Option<usize> {
    let length = tokens.iter().take(3).position(|(token, _)| token.is(")"))?;
    tokens[0].0.is_any(&["current", "group", "no", "ties"]).then_some(length)
}

fn scan(query: &str) -> Vec<(Token<'_>, TokenWithSpan)> {
    // The tokenizer takes a byte order mark for a letter, and `|/` for an operator even where a comment starts. The
    // replacements keep every character's position, and the tokens' text comes from the original.
    let masked = query.replace('\u{feff}', " ").replace("||/*", "<</*").replace("|/*", "&/*");
    let mut lexemes = Vec::new();
    if Tokenizer::new(&SQLiteDialect {}, &masked).tokenize_with_location_into_buf(&mut lexemes).is_err() {
        let mut rest = TokenWithSpan::wrap(Lexeme::Backslash);
        rest.span.end.line = u64::MAX;
        lexemes.push(rest);
    }
    let mut tokens: Vec<(Token<'_>, TokenWithSpan)> = Vec::new();
    let mut characters = query.chars();
    let mut location = Location { line: 1, column: 1 };
    let mut end = 0;
    for lexeme in lexemes {
        let start = end;
        while location < lexeme.span.end
            && let Some(character) = characters.next()
        {
            end += character.len_utf8();
            location.column += 1;
            if character == '\n' {
                location = Location { line: location.line + 1, column: 1 };
            }
        }
        if matches!(lexeme.token, Lexeme::Whitespace(_)) {
            continue;
        }
        let token = Token::new(&query[start..end], start, lexeme.span.start);
        if let Some((last, _)) = tokens.last_mut()
            && last.kind == TokenKind::Placeholder
            && token.kind == TokenKind::Word
            && last.end() == start
        {
            last.text = &query[last.offset..end];
        } else {
            tokens.push((token, lexeme));
        }
    }
    tokens
}

/// Gives a token the meaning that it has in SQLite.
fn as_in_sqlite(token: Token<'_>, mut lexeme: TokenWithSpan) -> TokenWithSpan {
    if token.kind == TokenKind::Placeholder {
        lexeme.token = Lexeme::Placeholder(token.text.into());
    } else if token.is("||") {
        lexeme.token = Lexeme::StringConcat;
    } else if token.text.starts_with("0x") {
        lexeme.token = Lexeme::Number(token.text.into(), false);
    } else if let Lexeme::Word(word) = &mut lexeme.token
        && word.keyword != Keyword::NoKeyword
        && !KEYWORDS.split(' ').any(|keyword| token.is(keyword))
    {
        word.keyword = Keyword::NoKeyword;
    }
    lexeme
}
