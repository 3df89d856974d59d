//! Indexes for correlated subqueries, which SQLite would answer by scanning a table for every outer row.
//!
//! An index must not change the order in which rows are visited, because sums of floats and the result's ID depend on
//! it. So it is built on a copy of the table that only the subqueries read, and all its terms are compared for equality,
//! which leaves the matching rows in their original order. The tokens only suggest indexes. Each is tried while the copy is
//! still empty, and SQLite's plan decides.

mod plan;

use std::{collections::BTreeSet, ops::Range};

use dml_core::ColumnType;
use dml_net_protocol::problem::Problem;

use self::plan::Plan;
use crate::{
    check::INSTANT_COLLATION,
    database::{Database, column_definitions, quote_name},
    syntax::{Token, tokenize},
};

/// The number of indexes that are tried for one query. Each trial compiles the query.
const MAX_TRIALS: usize = 1_000;

/// The distance in tokens at which a column may be an operand, as in `= lower(t.x)`.
const REACH: usize = 5;

/// The words after a table that are not its alias.
const CLAUSES: &str = "where join left right full inner cross natural on using group having window order limit union \
                       except intersect not indexed";

/// A place where a query may read a table.
struct Reference<'a> {
    /// The name in lowercase.
    table: String,
    alias: &'a str,
    /// The bytes of the name and the alias.
    span: Range<usize>,
    /// The terms of its index.
    key: Vec<String>,
}

impl Reference<'_> {
    fn index(&self) -> String {
        format!("\"dml index {}\"", self.span.start)
    }

    fn create_index(&self) -> String {
        format!(
            "create index {} on {} ({})",
            self.index(),
            quote_name(&copy_of(&self.table)),
            self.key.join(", ")
        )
    }

    /// Makes the query read the copy through the index.
    fn redirect(&self, sql: &mut String) {
        let source =
            format!(" {} as {} indexed by {} ", quote_name(&copy_of(&self.table)), self.alias, self.index());
        sql.replace_range(self.span.clone(), &source);
    }
}

fn copy_of(table: &str) -> String {
    format!("dml copy of {table}")
}

impl Database {
    /// Builds indexes for a valid query, and returns the query that uses them. Returns `None` if none helps.
    pub(super) fn index_subqueries(&self, sql: &str) -> Result<Option<String>, Problem> {
        let tokens = tokenize(sql);
        if !tokens.iter().skip(1).any(|token| token.is("select")) {
            return Ok(None);
        }
        let original = Plan::of(self, sql)?;
        let is_name_taken = self.tables.keys().any(|table| self.tables.contains_key(&copy_of(table)));
        if is_name_taken || !original.has_repeated_scan() {
            return Ok(None);
        }
        let mut references = self.references(&tokens);
        let mut trials = 0;
        for reference in &mut references {
            self.create_empty_copy(&reference.table)?;
            let mut redirected = sql.to_owned();
            reference.redirect(&mut redirected);
            for term in key_terms(&tokens, &self.tables[&reference.table].columns)
                .into_iter()
                .take(MAX_TRIALS - trials)
            {
                trials += 1;
                reference.key.push(term);
                self.alter(&reference.create_index())?;
                // A name that is not a table after all makes this a syntax error.
                let used = Plan::of(self, &redirected).ok().and_then(|plan| plan.key_length(&original));
                self.alter(&format!("drop index {}", reference.index()))?;
                if used != Some(reference.key.len()) {
                    reference.key.pop();
                }
            }
        }

        let mut redirected = sql.to_owned();
        let mut filled = BTreeSet::new();
        // Editing from the end keeps the earlier spans valid.
        for reference in references.iter().rev().filter(|reference| !reference.key.is_empty()) {
            let table = reference.table.as_str();
            if filled.insert(table) {
                self.alter(&format!(
                    "insert into {} select * from {}",
                    quote_name(&copy_of(table)),
                    quote_name(table)
                ))?;
            }
            self.alter(&reference.create_index())?;
            reference.redirect(&mut redirected);
        }
        let keeps_order = Plan::of(self, &redirected)?.key_length(&original).is_some();
        Ok(keeps_order.then_some(redirected))
    }

    fn references<'a>(&self, tokens: &[Token<'a>]) -> Vec<Reference<'a>> {
        let shadowed = common_table_names(tokens);
        let mut references = Vec::new();
        for (at, name) in tokens.iter().enumerate().skip(1) {
            let table =
                name.name().filter(|table| self.tables.contains_key(table) && !shadowed.contains(table));
            let Some(table) = table.filter(|_| tokens[at - 1].is_any(&["from", "join", ","])) else {
                continue;
            };
            let alias = match &tokens[at + 1..] {
                [next, ..] if next.is(".") => continue,
                [next, alias, ..] if next.is("as") => alias,
                [next, ..] if next.name().is_some() && !CLAUSES.split(' ').any(|clause| next.is(clause)) => {
                    next
                }
                _ => name,
            };
            references.push(Reference {
                table,
                alias: alias.text,
                span: name.offset..alias.end(),
                key: Vec::new(),
            });
        }
        references
    }

    fn create_empty_copy(&self, table: &str) -> Result<(), Problem> {
        let copy = copy_of(table);
        self.allow_table(&copy);
        let columns = column_definitions(&self.tables[table].columns);
        self.alter(&format!("create table if not exists {} ({columns})", quote_name(&copy)))
    }

    fn alter(&self, statement: &str) -> Result<(), Problem> {
        self.unrestricted(|| self.connection.execute_batch(statement).map_err(|error| self.problem(error)))
    }
}

/// Returns the names that a `WITH` clause may define.
fn common_table_names(tokens: &[Token<'_>]) -> BTreeSet<String> {
    let definitions = tokens.windows(4).filter(|four| {
        four[0].is_any(&["with", "recursive", ","])
            && (four[2].is("(") || four[2].is("as") && four[3].is_any(&["(", "not", "materialized"]))
    });
    // SQLite also accepts a string as the name.
    definitions
        .map(|four| four[1].name().unwrap_or_else(|| four[1].text.trim_matches('\'').to_ascii_lowercase()))
        .collect()
}

/// Returns the columns, and the functions of them, that the query may compare for equality.
fn key_terms(tokens: &[Token<'_>], columns: &[(String, ColumnType)]) -> BTreeSet<String> {
    let has_instants = tokens.windows(2).any(|pair| pair[0].is("collate") && pair[1].is(INSTANT_COLLATION));
    let mut terms = BTreeSet::new();
    for (at, token) in tokens.iter().enumerate() {
        let nearby = &tokens[at.saturating_sub(REACH)..tokens.len().min(at + REACH)];
        let is_near = |word: &str| nearby.iter().any(|token| token.is(word));
        // A renamed column may be compared under its new name.
        let Some(name) = token.name().filter(|_| ["=", "==", "is", "as"].into_iter().any(is_near)) else {
            continue;
        };
        let Some((_, r#type)) = columns.iter().find(|(column, _)| column.eq_ignore_ascii_case(&name)) else {
            continue;
        };
        let column = quote_name(&name);
        let is_temporal = matches!(r#type, ColumnType::Date | ColumnType::DateTime);
        // An index evaluates these on rows that the query may skip, so they must not fail.
        let functions: &[&str] = if is_temporal { &["date"] } else { &["lower", "upper", "trim"] };
        let calls = functions
            .iter()
            .filter(|function| is_near(function))
            .map(|function| format!("{function}({column})"));
        for term in calls.chain([column.clone()]) {
            if is_temporal && has_instants {
                terms.insert(format!("{term} collate {INSTANT_COLLATION}"));
            }
            terms.insert(term);
        }
    }
    terms
}
