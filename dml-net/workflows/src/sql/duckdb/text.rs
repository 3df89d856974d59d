//! The tokens of a query in DuckDB's dialect, for what must work without the program or must edit the text.
//!
//! The sandbox does not rely on any of this.

use std::{collections::BTreeSet, ops::Range};

use sqlparser::{
    dialect::PostgreSqlDialect,
    tokenizer::{Token, Tokenizer},
};

use super::quote::list;

const MAX_QUERY_BYTES: usize = 64 << 10;

const FIRST_WORDS: [&str; 9] =
    ["select", "with", "from", "values", "pivot", "unpivot", "summarize", "describe", "("];

pub(super) const READ_ONLY_ERROR: &str = "a query must be a single SELECT statement: it cannot change tables, \
     attach files or run pragmas, and a PIVOT must list its values with IN (…)";

struct Lexeme<'a> {
    token: Token,
    text: &'a str,
    bytes: Range<usize>,
    /// The number of open parentheses after it.
    depth: usize,
}

impl Lexeme<'_> {
    fn is_any(&self, words: &[&str]) -> bool {
        words.iter().any(|word| self.text.eq_ignore_ascii_case(word))
    }

    fn name(&self) -> Option<&str> {
        if let Token::Word(word) = &self.token { Some(&word.value) } else { None }
    }
}

/// A query without the semicolons and comments at its end.
pub(in crate::sql) struct QueryText<'a> {
    text: &'a str,
    lexemes: Vec<Lexeme<'a>>,
}

impl<'a> QueryText<'a> {
    /// Reads a user's query, and reports the mistakes that its tokens show.
    pub(in crate::sql) fn check(text: &'a str) -> Result<Self, String> {
        if text.len() > MAX_QUERY_BYTES {
            return Err(format!("the query is longer than {} KiB: split it", MAX_QUERY_BYTES >> 10));
        }
        if text.contains("${") {
            return Err("`${…}` is not replaced in a query: write :NAME for a parameter, and give other values a name in `bind`".into());
        }
        if text.contains('\0') {
            return Err("the query has a NUL character: write chr(0)".into());
        }
        let query = Self::new(text.trim_start_matches('\u{feff}'))?;
        let is_select = query.lexemes.first().is_some_and(|first| first.is_any(&FIRST_WORDS));
        if !is_select || query.lexemes.iter().any(|lexeme| lexeme.text == ";") {
            return Err(READ_ONLY_ERROR.into());
        }
        if query.lexemes.iter().any(|lexeme| matches!(lexeme.token, Token::Placeholder(_) | Token::Question))
        {
            return Err("a placeholder must have the form :NAME".into());
        }
        Ok(query)
    }

    pub(super) fn new(text: &'a str) -> Result<Self, String> {
        // DuckDB has PostgreSQL's lexical rules. The dialect that is named after it lacks escape strings.
        let tokens = Tokenizer::new(&PostgreSqlDialect {}, text).tokenize_with_location();
        let mut lexemes = Vec::new();
        let mut characters = text.chars();
        let mut position = (1, 1);
        let mut end = 0;
        let mut depth = 0_usize;
        for token in tokens.map_err(|error| format!("syntax error: {error}"))? {
            let start = end;
            while position < (token.span.end.line, token.span.end.column)
                && let Some(character) = characters.next()
            {
                position = if character == '\n' { (position.0 + 1, 1) } else { (position.0, position.1 + 1) };
                end += character.len_utf8();
            }
            let token = token.token;
            depth += usize::from(token == Token::LParen);
            depth = depth.saturating_sub(usize::from(token == Token::RParen));
            if !matches!(token, Token::Whitespace(_)) {
                lexemes.push(Lexeme { token, text: &text[start..end], bytes: start..end, depth });
            }
        }
        while lexemes.pop_if(|last| last.text == ";").is_some() {}
        Ok(Self { text: &text[..lexemes.last().map_or(0, |last| last.bytes.end)], lexemes })
    }

    /// Returns the name and the position of each `:NAME`.
    pub(in crate::sql) fn placeholders(&self) -> Vec<(&'a str, Range<usize>)> {
        let mut found = Vec::new();
        for window in self.lexemes.windows(3) {
            let [before, colon, name] = window else { continue };
            let is_named = colon.bytes.end == name.bytes.start && name.name() == Some(name.text);
            // These colons are part of a slice, a struct or an alias: `list[a:b]`, `{'a':b}`, `a:b`.
            let is_infix = before.bytes.end == colon.bytes.start
                && before.text.ends_with(|last: char| last.is_alphanumeric() || "_'\")]".contains(last));
            if colon.text == ":" && is_named && !is_infix {
                found.push((name.text, colon.bytes.start..name.bytes.end));
            }
        }
        found
    }

    /// Returns the query with one expression in the place of each of its [placeholders](Self::placeholders).
    pub(super) fn substitute(&self, expressions: &[String]) -> String {
        let mut text = self.text.to_owned();
        for ((_, bytes), expression) in self.placeholders().into_iter().zip(expressions).rev() {
            text.replace_range(bytes, expression);
        }
        text
    }

    /// Returns the contents and the position of each string literal. Escapes are not resolved.
    pub(super) fn strings(&self) -> Vec<(&'a str, Range<usize>)> {
        let quoted = self.lexemes.iter().filter(|lexeme| lexeme.text.ends_with(['\'', '$']));
        quoted.map(|lexeme| (lexeme.text.trim_matches(['\'', '$', 'e', 'E']), lexeme.bytes.clone())).collect()
    }

    pub(super) fn source(&self, bytes: Range<usize>) -> &'a str {
        &self.text[bytes]
    }

    /// Returns `true` if the string at this position is explicitly read in a way that keeps a UTC offset.
    pub(super) fn keeps_offset(&self, bytes: &Range<usize>) -> bool {
        let start = self.lexemes.partition_point(|lexeme| lexeme.bytes.start < bytes.start);
        let end = self.lexemes.partition_point(|lexeme| lexeme.bytes.start < bytes.end);
        let ahead =
            |by: usize, words: &[&str]| self.lexemes.get(end + by).is_some_and(|next| next.is_any(words));
        let behind = |by: usize, words: &[&str]| start >= by && self.lexemes[start - by].is_any(words);
        behind(1, &["timestamptz"])
            || behind(1, &["zone"]) && behind(3, &["with"])
            || behind(2, &["strptime", "try_strptime"])
            || ahead(0, &["::", "as"])
                && (ahead(1, &["timestamptz", "varchar", "text"]) || ahead(2, &["with"]))
    }

    /// Finds each `x AT TIME ZONE zone` and `timezone(zone, x)` that does not state whether `x` is an instant. Returns
    /// the names in `x` and its end, if `x` is a column or an expression that converts nothing.
    pub(super) fn zone_conversions(&self) -> Vec<Option<(Vec<&str>, usize)>> {
        let is = |at: usize, word: &str| self.lexemes.get(at).is_some_and(|lexeme| lexeme.is_any(&[word]));
        let is_utc = |at: usize| ["'utc'", "'etc/utc'", "'gmt'", "'z'"].iter().any(|zone| is(at, zone));
        let mut found = Vec::new();
        for at in 1..self.lexemes.len() {
            let (operand, zone) = if is(at, "at") && is(at + 1, "time") && is(at + 2, "zone") {
                (Some(at - 1), at + 3)
            } else if is(at, "timezone") && is(at + 1, "(") {
                let operand = at + if is(at + 5, ".") { 6 } else { 4 };
                (Some(operand).filter(|operand| is(at + 3, ",") && is(operand + 1, ")")), at + 2)
            } else {
                continue;
            };
            // The type or the zone may be followed by a closing parenthesis.
            let states_type = |end: usize| {
                let follows = |word| is(end.saturating_sub(1), word);
                is_utc(end)
                    || is(end, "zone") && follows("time")
                    || (is(end, "timestamp") || is(end, "timestamptz")) && (follows("::") || follows("as"))
            };
            let is_stated = match operand {
                Some(end) => states_type(end) || is(end, ")") && states_type(end.saturating_sub(1)),
                None => is(at + 4, "timezone") || is(at + 6, "timestamptz"),
            };
            if !is_stated && !is_utc(zone) {
                found.push(operand.and_then(|end| self.plain_operand(end)));
            }
        }
        found
    }

    /// Returns the names and the last byte of the column or the parentheses that end at a lexeme.
    fn plain_operand(&self, end: usize) -> Option<(Vec<&str>, usize)> {
        const OPAQUE: [&str; 11] = [
            "::",
            "cast",
            "try_cast",
            "zone",
            "timezone",
            "timestamp",
            "date",
            "select",
            "over",
            "filter",
            "strptime",
        ];
        let last = self.lexemes.get(end)?;
        if last.text != ")" {
            return Some((vec![last.name()?], last.bytes.end));
        }
        // This is the lexeme before the opening parenthesis, such as the name of a function.
        let start = self.lexemes[..end].iter().rposition(|lexeme| lexeme.depth <= last.depth)?;
        let is_call = self.lexemes[start].is_any(&["date_trunc", "time_bucket", "min", "max", "coalesce"]);
        let is_group = self.lexemes[start].name().is_none() || self.lexemes[start].is_any(&["select"]);
        let inside = &self.lexemes[start + 1..end];
        let is_plain = (is_call || is_group) && !inside.iter().any(|lexeme| lexeme.is_any(&OPAQUE));
        is_plain.then(|| (inside.iter().filter_map(Lexeme::name).collect(), last.bytes.end))
    }

    /// Returns `true` if the query has no subquery, so that the name of a column can mean nothing else.
    pub(super) fn is_flat(&self) -> bool {
        ["select", "from"].iter().all(|word| self.lexemes.iter().filter(|at| at.is_any(&[word])).count() <= 1)
    }

    /// Returns all identifiers and keywords in lowercase.
    pub(super) fn words(&self) -> BTreeSet<String> {
        self.lexemes.iter().filter_map(Lexeme::name).map(str::to_ascii_lowercase).collect()
    }

    /// Returns `true` if the query calls this function with one argument.
    pub(super) fn has_unary_call(&self, function: &str) -> bool {
        self.lexemes.windows(3).enumerate().any(|(index, window)| {
            let [before, name, open] = window else { return false };
            if !name.is_any(&[function]) || open.text != "(" {
                return false;
            }
            let mut inside = self.lexemes[index + 3..].iter().take_while(|lexeme| lexeme.depth >= open.depth);
            if before.text == "." {
                // `x.f()` means `f(x)`.
                return inside.next().is_none();
            }
            !inside.any(|lexeme| lexeme.depth == open.depth && lexeme.text == ",")
        })
    }

    /// Returns the index of the last of these keywords outside parentheses.
    fn clause(&self, keywords: &[&str]) -> Option<usize> {
        // The clauses after these belong to the query that they examine.
        if self.lexemes.first()?.is_any(&["summarize", "describe"]) {
            return None;
        }
        (1..self.lexemes.len()).rfind(|index| {
            let lexeme = &self.lexemes[*index];
            lexeme.depth == 0 && lexeme.is_any(keywords) && !self.lexemes[index - 1].is_any(&[".", "as"])
        })
    }

    /// Returns the byte at which the outermost `LIMIT`, `OFFSET` and `FETCH` start.
    fn limit(&self) -> Option<usize> {
        let clauses = ["limit", "offset", "fetch"].into_iter().filter_map(|keyword| self.clause(&[keyword]));
        clauses.min().map(|index| self.lexemes[index].bytes.start)
    }

    /// Returns the query with the ties of its outermost `ORDER BY` broken by all its columns, if it has that clause.
    pub(super) fn break_ties(&self, columns: usize) -> Option<String> {
        let first_key = self.lexemes.get(self.clause(&["order"])? + 2)?;
        if first_key.is_any(&["all"]) {
            return Some(self.text.into());
        }
        let end = self.limit().unwrap_or(self.text.len());
        let last = self.lexemes.iter().rfind(|lexeme| lexeme.bytes.end <= end)?;
        Some(self.insert_keys(end, if last.text == "," { "" } else { "," }, columns))
    }

    /// Returns the query with a sort by all columns before its `LIMIT`, which would otherwise keep arbitrary rows.
    pub(super) fn sort_before_limit(&self, columns: usize) -> Option<String> {
        // The limit may be all that ends a recursion.
        let limit = self.limit().filter(|_| !self.words().contains("recursive"))?;
        Some(self.insert_keys(limit, "order by", columns))
    }

    fn insert_keys(&self, at: usize, prefix: &str, columns: usize) -> String {
        let (before, after) = self.text.split_at(at);
        format!("{before} {prefix} {} {after}", list((1..=columns).map(|position| position.to_string())))
    }
}

/// Returns the names that a query in DuckDB's dialect seems to use as tables, apart from those that it defines.
#[doc(hidden)]
pub fn duckdb_tables(query: &str) -> Vec<String> {
    let Ok(QueryText { lexemes, .. }) = QueryText::check(query) else { return Vec::new() };
    let mut tables = Vec::<String>::new();
    let mut defined = Vec::<&str>::new();
    // The depths at which a FROM clause is open.
    let mut from_depths = BTreeSet::<usize>::new();
    let mut expects_table = false;
    for (index, lexeme) in lexemes.iter().enumerate() {
        let ahead =
            |by: usize, words: &[&str]| lexemes.get(index + by).is_some_and(|next| next.is_any(words));
        if ahead(1, &["as"]) && ahead(2, &["(", "materialized", "not"]) {
            defined.extend(lexeme.name());
        } else if expects_table && !ahead(1, &["(", "."]) && !lexeme.is_any(&FIRST_WORDS) {
            tables.extend(lexeme.name().map(String::from));
        }
        from_depths.retain(|depth| *depth <= lexeme.depth);
        if lexeme.is_any(&["from"]) {
            from_depths.insert(lexeme.depth);
        } else if lexeme.is_any(&["select", "where", "group", "order", "window"]) {
            from_depths.remove(&lexeme.depth);
        }
        expects_table = lexeme.is_any(&["from", "join", "pivot", "unpivot", "summarize", "describe"])
            || lexeme.text == "," && from_depths.contains(&lexeme.depth)
            || lexeme.text == "(" && expects_table;
    }
    tables.retain(|table| !defined.iter().any(|name| table.eq_ignore_ascii_case(name)));
    tables
}
