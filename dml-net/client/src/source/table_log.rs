//! Warnings about data files of Delta Lake, Hudi and Iceberg tables, where only a log tells which rows are current.

use std::{fmt::Display, sync::LazyLock};

use dml_core::Note;
use regex::Regex;

/// Returns the warning for a file that is known to belong to `table`.
pub fn known_member(table: impl Display) -> Note {
    let message = format!(
        "the file is part of a Delta Lake, Hudi or Iceberg table ({table}), so it may hold deleted rows: export the \
         table as Parquet"
    );
    Note::warning("table-log", message)
}

/// Returns a warning if a file has a UUID in its name, as those of such tables do. Use it if no log can be looked up.
pub fn suspected_member(path: &str) -> Option<Note> {
    static NAME: LazyLock<Regex> = LazyLock::new(|| {
        Regex::new(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}[^/]*\.parquet$").expect("the pattern is valid")
    });
    let message = "a file is named like a part of a Delta Lake, Hudi or Iceberg table, whose log cannot be checked \
                   here; if it is one, it may hold deleted rows: export the table as Parquet";
    NAME.is_match(path).then(|| Note::warning("table-log", message))
}
