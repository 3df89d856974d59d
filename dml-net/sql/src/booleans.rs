//! Recognition of computed columns that are booleans. SQLite represents them as the integers 0 and 1.

use std::collections::BTreeSet;

use crate::tokens::{Token, tokenize};

/// The operators that bind less tightly than arithmetic. An expression with one at its top level is a boolean.
const PREDICATES: [&str; 15] = [
    "=", "<", ">", "and", "or", "not", "is", "isnull", "notnull", "in", "like", "glob", "between", "exists",
    "!",
];

/// The functions whose result has the type of their first argument.
const TYPE_PRESERVING: [&str; 10] =
    ["min", "max", "coalesce", "ifnull", "nullif", "lag", "lead", "first_value", "last_value", "nth_value"];

/// The number of aliases of aliases that are followed.
const MAX_ALIAS_DEPTH: usize = 4;

/// The aliases of a query, and the names that are known to be booleans.
pub(super) struct Booleans<'a> {
    aliases: Vec<(String, &'a [Token<'a>])>,
    names: BTreeSet<String>,
}

impl<'a> Booleans<'a> {
    /// `names` are the boolean columns of the query's tables, in lowercase.
    pub(super) fn new(tokens: &'a [Token<'a>], mut names: BTreeSet<String>) -> Self {
        let alias = |(at, pair): (usize, &[Token<'_>])| {
            let name = pair[1].name().filter(|_| pair[0].is("as"))?;
            Some((name, last_expression(&tokens[..at])))
        };
        let aliases: Vec<_> = tokens.windows(2).enumerate().filter_map(alias).collect();
        for _ in 0..MAX_ALIAS_DEPTH {
            for (name, expression) in &aliases {
                if is_boolean(expression, &names) {
                    names.insert(name.clone());
                }
            }
        }
        Self { aliases, names }
    }

    /// Returns `true` if the result column with this name is evidently a boolean.
    pub(super) fn contains(&self, column: &str) -> bool {
        let name = column.to_ascii_lowercase();
        let mut definitions = self.aliases.iter().filter(|(alias, _)| *alias == name).peekable();
        if definitions.peek().is_none() {
            // A column without an alias is named after its expression.
            return is_boolean(&tokenize(column), &self.names);
        }
        definitions.all(|(_, expression)| is_boolean(expression, &self.names))
    }
}

/// Returns the change in nesting depth that a token causes.
fn nesting(token: &Token<'_>) -> i32 {
    i32::from(token.is_any(&["(", "case"])) - i32::from(token.is_any(&[")", "end"]))
}

/// Returns the item of a select list that ends with the last of `tokens`.
fn last_expression<'a>(tokens: &'a [Token<'a>]) -> &'a [Token<'a>] {
    let mut depth = 0;
    let boundary = tokens.iter().rposition(|token| {
        depth -= nesting(token);
        depth < 0 || depth == 0 && token.is_any(&[",", "select"])
    });
    &tokens[boundary.map_or(0, |at| at + 1)..]
}

/// Returns the position of the first of these keywords or symbols that is not nested.
fn find_outer(tokens: &[Token<'_>], texts: &[&str]) -> Option<usize> {
    let mut depth = 0;
    tokens.iter().position(|token| {
        let is_found = depth == 0 && token.is_any(texts);
        depth += nesting(token);
        is_found
    })
}

fn before_outer<'a>(tokens: &'a [Token<'a>], texts: &[&str]) -> &'a [Token<'a>] {
    &tokens[..find_outer(tokens, texts).unwrap_or(tokens.len())]
}

fn after_outer<'a>(tokens: &'a [Token<'a>], text: &str) -> &'a [Token<'a>] {
    &tokens[find_outer(tokens, &[text]).map_or(tokens.len(), |at| at + 1)..]
}

fn is_boolean<'a>(mut expression: &'a [Token<'a>], names: &BTreeSet<String>) -> bool {
    loop {
        if find_outer(expression, &PREDICATES).is_some() {
            return true;
        }
        if find_outer(expression, &["+", "-", "*", "/", "%", "|", "&"]).is_some() {
            return false;
        }
        // Continue with the operand that decides the type.
        expression = match expression {
            [first, rest @ ..] if first.is("distinct") => rest,
            [open, first, rest @ ..] if open.is("(") && first.is("select") => {
                before_outer(rest, &["from", "where", ")"])
            }
            [open, rest @ ..] if open.is("(") => before_outer(rest, &[")"]),
            [case, rest @ ..] if case.is("case") => {
                before_outer(after_outer(rest, "then"), &["when", "else", "end"])
            }
            [function, open, rest @ ..] if open.is("(") && function.is_any(&TYPE_PRESERVING) => {
                before_outer(rest, &[",", ")"])
            }
            [function, open, rest @ ..] if open.is("(") && function.is_any(&["iif", "if"]) => {
                before_outer(after_outer(rest, ","), &[",", ")"])
            }
            [function, .., r#type, _] if function.is("cast") => return r#type.is_any(&["boolean", "bool"]),
            [_, dot, rest @ ..] if dot.is(".") => rest,
            [only] => {
                return only.is_any(&["true", "false"])
                    || only.name().is_some_and(|name| names.contains(&name));
            }
            _ => return false,
        };
    }
}
