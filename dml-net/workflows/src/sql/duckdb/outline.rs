//! The tables, columns and functions of a query, according to DuckDB's own parser.

use std::collections::BTreeSet;

use dml_core::Note;
use serde::Deserialize;

use super::{
    process::Process,
    quote::string,
    text::{QueryText, READ_ONLY_ERROR},
};
use crate::StepError;

/// The table functions that compute rows from their arguments. Others read files or settings, or change them.
const TABLE_FUNCTIONS: [&str; 6] = ["range", "generate_series", "unnest", "repeat", "json_each", "json_tree"];

/// The functions and keywords whose value differs between runs.
const VOLATILE: [&str; 18] = [
    "ago",
    "current_date",
    "current_localtime",
    "current_localtimestamp",
    "current_time",
    "current_timestamp",
    "gen_random_uuid",
    "get_current_time",
    "get_current_timestamp",
    "localtime",
    "localtimestamp",
    "now",
    "random",
    "today",
    "transaction_timestamp",
    "uuid",
    "uuidv4",
    "uuidv7",
];

/// Selects the fields of [`Outline`] from a syntax tree, which can be too deep to deserialize here.
const FIELDS: &str = "
    original ->> 'error_message' as error,
    (original ->> 'position')::integer as error_offset,
    tree ->> '$..table_name' as tables,
    tree ->> '$..function.function_name' as table_functions,
    tree ->> '$..function_name' as functions,
    tree ->> '$..sample.seed' as sample_seeds,
    (tree ->> '$..column_names[#-1]') || (tree ->> '$..schema') as operands,
    (tree ->> '$..from_table.alias') || (tree ->> '$..left.alias') || (tree ->> '$..right.alias') as table_aliases,
    list_distinct((tree ->> '$..class') || (tree ->> '$..ref_type') || (tree ->> '$..type')) as kinds,
    (tree ->> '$..column_name_alias[*]') || (tree ->> '$..aliases[*]') || (tree ->> '$..replace_list[*].key') as redefined,
    [[item ->> 'alias', item ->> '$.column_names[#-1]'] for item in json_extract(tree, '$..select_list[*]')] as items";

/// The parts of a query at any depth. All names are in lowercase.
#[derive(Deserialize)]
pub(super) struct Outline {
    error: Option<String>,
    error_offset: Option<usize>,
    tables: BTreeSet<String>,
    table_functions: BTreeSet<String>,
    functions: BTreeSet<String>,
    /// The seed of each `SAMPLE` clause, or -1 if it has none.
    sample_seeds: BTreeSet<String>,
    /// The names that are used as values.
    operands: BTreeSet<String>,
    table_aliases: BTreeSet<String>,
    /// The kinds of the tree's nodes.
    kinds: BTreeSet<String>,
    /// The columns that are named by position or replaced in a `*`.
    redefined: BTreeSet<String>,
    /// The alias of each selected expression, and the column that it copies.
    items: Vec<(Option<String>, Option<String>)>,
}

impl Outline {
    /// Parses a query, and fails unless it is one `SELECT` without forbidden table functions.
    pub(super) async fn parse(process: &mut Process<'_>, query: &str) -> Result<Self, StepError> {
        let tree = format!("json_serialize_sql({}, skip_empty := true, skip_null := true)", string(query));
        let select =
            format!("select {FIELDS} from (select {tree} as original, lower(original)::json as tree)");
        let outline: Self = process.row(&select).await?;
        if let Some(error) = &outline.error {
            // Some versions count bytes, and others characters.
            let before =
                outline.error_offset.and_then(|offset| query.get(..offset)).filter(|text| text.is_ascii());
            return Err(StepError::permanent(match before {
                _ if error.starts_with("Only SELECT") => READ_ONLY_ERROR.to_owned(),
                Some(before) => format!("{error}, at line {} of the query", before.matches('\n').count() + 1),
                None => error.clone(),
            }));
        }
        if let Some(name) =
            outline.table_functions.iter().find(|name| !TABLE_FUNCTIONS.contains(&name.as_str()))
        {
            return Err(StepError::permanent(format!(
                "a query can read only its own tables, not {name}(): import the data as a dataset, and add that to its tables"
            )));
        }
        Ok(outline)
    }

    pub(super) fn reads(&self, table: &str) -> bool {
        self.tables.contains(&table.to_lowercase()) || !table.is_ascii()
    }

    /// Returns `true` if the query may depend on columns that it does not name.
    pub(super) fn needs_all_columns(&self) -> bool {
        let implicit = ["star", "positional_reference", "natural", "pivot", "show_ref"];
        implicit.iter().any(|kind| self.kinds.contains(*kind))
            || !self.redefined.is_empty()
            || self.tables.union(&self.table_aliases).any(|table| self.operands.contains(table))
    }

    /// Returns the name in the tables of the column that a result column copies, or `None` if it is computed.
    pub(super) fn source_of(&self, column: &str) -> Option<String> {
        let mut name = column.to_lowercase();
        let mut seen = BTreeSet::new();
        while !self.redefined.contains(&name) && seen.insert(name.clone()) {
            let renamed =
                self.items.iter().find(|(alias, source)| alias.as_ref() == Some(&name) && alias != source);
            match renamed {
                Some((_, source)) => name = source.clone()?,
                None => return Some(name),
            }
        }
        None
    }

    pub(super) fn warnings(&self, text: &QueryText<'_>) -> Vec<Note> {
        let keywords =
            self.operands.iter().filter(|name| name.starts_with("current_") || name.starts_with("local"));
        let volatile = self.functions.iter().chain(keywords).filter(|name| VOLATILE.contains(&name.as_str()));
        let age = text.has_unary_call("age").then_some("age() with one argument");
        let sample = self.sample_seeds.contains("-1").then_some("SAMPLE without a seed");
        let warning = |name: &str| {
            let message = format!(
                "{name} has another value in a retry or a backfill: use :interval_end or :end_date for the time, and \
                 hash() of a key for a sample"
            );
            Note::warning("volatile-query", message)
        };
        volatile.map(String::as_str).chain(age).chain(sample).map(warning).collect()
    }
}
