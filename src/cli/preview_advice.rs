//! The advice to preview a file whose layout is in doubt.

use std::path::Path;

use crate::cli::{connect::ConnectOptions, shell::quote};

/// The starts of the flags that say where a table is in its file.
const LAYOUT_FLAGS: [&str; 6] =
    ["--skip-", "--header", "--no-header", "--sheet", "--delimiter", "--encoding"];

/// Returns the advice to preview `file`, if one of the messages of its upload doubts its layout.
pub(crate) fn advice<'a>(
    connection: &ConnectOptions,
    file: &str,
    mut messages: impl Iterator<Item = &'a str>,
) -> Option<String> {
    let is_doubted = messages.any(|message| LAYOUT_FLAGS.iter().any(|flag| message.contains(flag)));
    (is_doubted && Path::new(file).is_file()).then(|| {
        format!(
            "to see which lines are read, run `{} dataset preview {}`",
            connection.command_prefix(),
            quote(file)
        )
    })
}
