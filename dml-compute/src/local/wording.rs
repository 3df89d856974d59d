//! Rewords the flags in notes and errors as calls of [`Table::option`](super::Table::option).

use dml_core::{Note, OptionRemedy};

use crate::table::{
    ReadOptions, TableError,
    clauses::{self, Flag},
};

pub(super) fn notes(mut notes: Vec<Note>) -> Vec<Note> {
    for note in &mut notes {
        let column = note.columns.first().filter(|_| note.columns.len() == 1);
        note.message = reword(&note.message, note.option_remedy(), column.map(String::as_str));
    }
    notes
}

pub(super) fn error(error: &TableError) -> String {
    reword(&error.to_string(), Some(&error.option_remedy()), None)
}

fn reword(message: &str, remedy: Option<&OptionRemedy>, column: Option<&str>) -> String {
    let mut worded = String::new();
    for clause in clauses::split(message, remedy, takes_value) {
        worded.push_str(clause.separator);
        worded.push_str(&clause.replace_flags(|flag| spell(flag, column)));
    }
    worded
}

fn takes_value(flag: &str) -> Option<bool> {
    let is_known = ReadOptions::DESCRIPTIONS.iter().any(|(name, _)| name.replace('_', "-") == flag);
    if matches!(flag, "header" | "no-header") { Some(false) } else { is_known.then_some(true) }
}

fn spell(flag: &Flag<'_>, column: Option<&str>) -> String {
    let value = match (flag.name, flag.value, column) {
        ("no-header", ..) => "\"false\"".into(),
        ("type", Some(value), Some(column)) => format!("{:?}", value.replacen("COLUMN", column, 1)),
        (_, Some(value), _) => format!("{value:?}"),
        (_, None, _) => "…".into(),
    };
    format!("Table::option({:?}, {value})", flag.name.trim_start_matches("no-").replace('-', "_"))
}
