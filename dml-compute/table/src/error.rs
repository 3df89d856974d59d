//! Table errors. Each message states what is wrong, where, and how to fix it. No message quotes a whole row.

mod details;

use std::fmt;

pub use dml_core::Truncated;
use dml_core::{ColumnType, OptionRemedy};

use crate::Limits;

/// A position in a table.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Location {
    /// The row, counted from 1 after the header, or `None` for the header.
    pub row: Option<u64>,
    /// The line on which the row starts, counted from 1, or `None` if the source has no line numbers.
    pub line: Option<u64>,
    /// The column's name, or its number if the name is not available.
    pub column: Option<String>,
}

impl Location {
    const ROW: &str = "row ";
    const LINE: [&str; 2] = [" (line ", ")"];

    /// Removes the row and the line from a message that starts with a location. The failed rows of a dataset have only
    /// such a message, so this must also read what earlier releases have stored.
    #[doc(hidden)]
    pub fn strip_row(message: &str) -> &str {
        let Some(rest) = message.strip_prefix(Self::ROW) else { return message };
        let rest = rest.trim_start_matches(|c: char| c.is_ascii_digit());
        let [open, close] = Self::LINE;
        let rest =
            rest.strip_prefix(open).and_then(|line| line.split_once(close)).map_or(rest, |(_, rest)| rest);
        rest.strip_prefix(", ").or_else(|| rest.strip_prefix(": ")).unwrap_or(message)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.row {
            Some(row) => write!(f, "{}{row}", Self::ROW)?,
            None => f.write_str("the header")?,
        }
        if let Some(line) = self.line {
            let [open, close] = Self::LINE;
            write!(f, "{open}{line}{close}")?;
        }
        if let Some(column) = &self.column {
            write!(f, ", column '{}'", Truncated(column))?;
        }
        Ok(())
    }
}

/// An error in reading or converting a table.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TableError {
    /// The file is empty or has only blank lines.
    #[error("the table is empty: add a header line with the column names, followed by one line per row")]
    EmptyFile,
    /// The file has a header but no rows.
    #[error("the table has a header with {columns} column(s) but no rows: add at least one row below it")]
    HeaderOnly {
        /// The number of columns in the header.
        columns: usize,
    },
    /// A column has no name.
    #[error(
        "column {position} has no name in the header: name or remove it (common causes are an unnamed first \
         column of row numbers, and a trailing delimiter on each line)"
    )]
    BlankName {
        /// The column, counted from 1.
        position: usize,
    },
    /// Two columns have the same name.
    #[error("columns {first} and {second} are both named '{}': rename or remove one", Truncated(.name))]
    DuplicateName {
        /// The name.
        name: String,
        /// The first column with that name, counted from 1.
        first: usize,
        /// The second column with that name, counted from 1.
        second: usize,
    },
    /// The name of a column is too long.
    #[error(
        "the name of column {position} is longer than {max} bytes: shorten it (is the header line missing?)"
    )]
    NameTooLong {
        /// The column, counted from 1.
        position: usize,
        /// [`Limits::max_name_bytes`].
        max: usize,
    },
    /// There are too many columns.
    #[error("the header has {found} columns, but the limit is {max}: remove columns or transpose the table")]
    TooManyColumns {
        /// The number of columns in the header.
        found: usize,
        /// [`Limits::max_columns`].
        max: usize,
    },
    /// A row has more or fewer values than the header has names.
    #[error(
        "{place} has {found} value(s) where the header has {expected}: add or remove delimiters, and put values that \
         contain the delimiter in double quotes{}", self.option_remedy()
    )]
    RaggedRow {
        /// The location of the error.
        place: Location,
        /// The number of values in the row.
        found: usize,
        /// The number of columns in the header.
        expected: usize,
    },
    /// The file ends inside a quoted value.
    #[error(
        "{place}: a double quote is opened and never closed: close it, and escape double quotes inside a \
         quoted value by doubling them"
    )]
    UnclosedQuote {
        /// The location of the opening quote.
        place: Location,
    },
    /// The file contains invalid UTF-8.
    #[error(
        "{place}: byte 0x{byte:02X} is not UTF-8, so the table may be Latin-1 or Windows-1252{}", self.option_remedy()
    )]
    NotUtf8 {
        /// The location of the error.
        place: Location,
        /// The first invalid byte.
        byte: u8,
    },
    /// The file is in UTF-16.
    #[error("the table is in UTF-16: save it as 'CSV UTF-8', or convert it with 'iconv -f UTF-16 -t UTF-8'")]
    Utf16,
    /// The file is not valid in the encoding that was detected or chosen.
    #[error("the table is not valid {encoding} near byte {offset}{}", self.option_remedy())]
    BadEncoding {
        /// The name of the encoding.
        encoding: &'static str,
        /// The number of bytes before the error.
        offset: u64,
    },
    /// The file is compressed, or in a binary format.
    #[error("this is not CSV but {format}: {mend}")]
    Compressed {
        /// The detected format.
        format: &'static str,
        /// The suggested remedy.
        mend: &'static str,
    },
    /// Lines end with a bare carriage return.
    #[error(
        "lines end with a bare carriage return: convert the file, for example with 'mac2unix' or tr '\\r' '\\n'"
    )]
    CarriageReturn,
    /// A value is too long.
    #[error(
        "{place}: the value is longer than {max} bytes: shorten it or remove the column (if it starts with a double \
         quote, the closing one may be missing)"
    )]
    FieldTooLong {
        /// The location of the error.
        place: Location,
        /// [`Limits::max_field_bytes`].
        max: usize,
    },
    /// A row, or a line, is too long.
    #[error(
        "{place} is longer than {max} bytes: check that this is a text file with one line per row, and that \
         no closing double quote is missing"
    )]
    RecordTooLong {
        /// The location of the error.
        place: Location,
        /// [`Limits::max_record_bytes`].
        max: usize,
    },
    /// A number is infinite or overflows a 64-bit float.
    #[error("{place}: {} is not a finite number: use a number below 1.8e308, or leave it empty", Truncated(.value))]
    NotFinite {
        /// The location of the error.
        place: Location,
        /// The value.
        value: String,
    },
    /// A value is outside the range of the column's type.
    #[error("{place}: {} is out of range for type {}: {}", Truncated(.value), .wanted.name(), range_hint(*.wanted))]
    OutOfRange {
        /// The location of the error.
        place: Location,
        /// The value.
        value: String,
        /// The column's type.
        wanted: ColumnType,
    },
    /// A value cannot be converted to the column's type.
    #[error("{place}: '{}' is not {}; use {}, or leave it empty", Truncated(.value), type_description(*.wanted), example(*.wanted))]
    WrongType {
        /// The location of the error.
        place: Location,
        /// The value.
        value: String,
        /// The column's type.
        wanted: ColumnType,
    },
    /// A value in a column of times of day is invalid.
    #[error("{place}: '{}' is not a time of day; use a value like 08:30, or leave it empty", Truncated(.value))]
    #[non_exhaustive]
    NotTimeOfDay {
        /// The location of the error.
        place: Location,
        /// The value.
        value: String,
    },
    /// A number matches more than one of a model's string categories, such as `1.1` and `1.10`.
    #[error(
        "{place}: {value} may be any of {}, which are distinct categories in the model: send the rows as \
         JSON, with this column as strings", NameList(.texts)
    )]
    Ambiguous {
        /// The location of the error.
        place: Location,
        /// The value as it appears in the table.
        value: String,
        /// The categories that it matches.
        texts: Vec<String>,
    },
    /// Required columns are missing.
    #[error("the table is missing {}; its columns are {}{}", NameList(.missing), NameList(.found), padding_hint(.missing, .found))]
    MissingColumns {
        /// The required columns that the table lacks.
        missing: Vec<String>,
        /// The columns that the table has.
        found: Vec<String>,
    },
    /// A JSON row has a key that is not a column.
    #[error("{place} is unknown: the columns are {}; correct the name or remove it", NameList(.known))]
    UnknownColumn {
        /// The row and the key.
        place: Location,
        /// The expected columns.
        known: Vec<String>,
    },
    /// A JSON row has none of the columns.
    #[error("{place} has none of the expected columns: it needs at least one of {}", NameList(.known))]
    EmptyRow {
        /// The row.
        place: Location,
        /// The expected columns.
        known: Vec<String>,
    },
    /// A forecaster cannot predict a row's series or time.
    #[error("{place}: {why}")]
    #[non_exhaustive]
    OutsideForecast {
        /// The row.
        place: Location,
        /// The reason, with a remedy.
        why: String,
    },
    /// A JSON row is not a valid JSON object.
    #[error("{place} is not a valid JSON object: {why}")]
    BadLine {
        /// The row.
        place: Location,
        /// The cause.
        why: String,
    },
    /// A JSON value that is needed is an array or a deeply nested object.
    #[error(
        "{place} contains an array or a deeply nested object, which a column cannot hold: flatten it into \
         separate columns"
    )]
    Nested {
        /// The location of the error.
        place: Location,
    },
    /// The NDJSON lines have many distinct keys overall, but few each.
    #[error(
        "the lines have {columns} distinct keys, so almost every value in the {rows} rows would be missing: \
         remove keys that occur in few lines"
    )]
    Sparse {
        /// The number of distinct keys.
        columns: usize,
        /// The number of lines.
        rows: u64,
    },
    /// An Arrow or Parquet column has an unsupported type.
    #[error("{place} has unsupported type {found}: convert it to int64, float64 or utf8, or remove it")]
    UnknownType {
        /// The column.
        place: Location,
        /// The column's type.
        found: String,
    },
    /// An Arrow file is corrupt or uses an unsupported feature.
    #[error("the Arrow file cannot be read: {why}")]
    BadArrow {
        /// The cause and its location.
        why: String,
    },
    /// A Parquet file is corrupt or uses an unsupported feature.
    #[error("the Parquet file cannot be read: {why}: write it again, or send the table in another format")]
    BadParquet {
        /// The cause.
        why: String,
    },
    /// A spreadsheet is corrupt, encrypted or has no table.
    #[error("the spreadsheet cannot be read: {why}")]
    BadSpreadsheet {
        /// The cause and the remedy.
        why: String,
    },
    /// A zip archive or a directory is corrupt, encrypted, or does not hold exactly one table.
    #[error("{why}")]
    BadArchive {
        /// The cause and the remedy.
        why: String,
    },
    /// Gzip or zstd data is truncated or corrupt.
    #[error("{why}: compress the table again")]
    BadCompression {
        /// The cause.
        why: String,
    },
    /// The input expands beyond a limit.
    #[error("{why}")]
    TooLarge {
        /// The limit and the remedy.
        why: String,
    },
    /// The table exceeds a limit of the output format.
    #[error("{why}")]
    #[non_exhaustive]
    Unwritable {
        /// The limit and the remedy.
        why: String,
    },
    /// A reading option is invalid, or does not fit the file.
    #[error("{why}")]
    BadOption {
        /// The cause and the remedy.
        why: String,
    },
    /// A column must hold dates, but its values do not show whether the day or the month comes first.
    #[error(
        "column '{}': '{}' may have the day or the month first{}",
        Truncated(.column), Truncated(.value), self.option_remedy()
    )]
    AmbiguousDate {
        /// The column.
        column: String,
        /// One of its values.
        value: String,
    },
    /// An error in one file of an archive or a directory.
    #[error("in '{}': {error}", .file.escape_debug())]
    InFile {
        /// The file's path within the archive.
        file: String,
        /// The error.
        error: Box<TableError>,
    },
    /// The temporary file could not be written or read.
    #[error("the table could not be stored in a temporary file: {0}: is the disk full?")]
    Io(#[from] std::io::Error),
    /// A file was rewritten between two passes over it.
    #[error("the file changed while it was being read: try again once it is complete")]
    FileChanged,
}

/// Explains a missing `_age` if the table has `age`. They are not matched, because `_id` and `id` can be different columns.
fn padding_hint(missing: &[String], found: &[String]) -> &'static str {
    let Some(padded) = missing.iter().find(|name| name.starts_with('_') || name.ends_with('_')) else {
        return "";
    };
    if found.iter().any(|name| name.trim().replace(' ', "_") == padded.trim_matches('_')) {
        "; LightGBM stores the spaces around a name as '_', so for its models declare the original names as `columns`"
    } else {
        ""
    }
}

impl TableError {
    /// Creates [`Self::OutsideForecast`] for the row with this index.
    #[doc(hidden)]
    pub fn outside_forecast(row: usize, why: String) -> Self {
        Self::OutsideForecast { place: Location { row: Some(row as u64 + 1), line: None, column: None }, why }
    }

    /// Returns the message for a row's cell in the column of errors. Any interface may show it, so it names no flags.
    pub(super) fn row_message(&self) -> String {
        let message = self.to_string();
        match (self, message.strip_suffix(&self.option_remedy().text)) {
            (Self::AmbiguousDate { .. }, Some(finding)) => format!("{finding}: write it as YYYY-MM-DD"),
            (Self::RaggedRow { .. }, Some(finding)) => finding.into(),
            _ => message,
        }
    }

    /// Returns the end of the message that suggests options. It is empty for the variants that hold only text.
    #[doc(hidden)]
    #[allow(clippy::wildcard_enum_match_arm, reason = "most errors suggest no option")]
    pub fn option_remedy(&self) -> OptionRemedy {
        let remedy = OptionRemedy::default();
        match self {
            Self::RaggedRow { .. } => remedy
                .suggest("; if the layout was misread, use", "delimiter", None)
                .suggest(",", "skip_rows", None)
                .suggest(" or", "skip_footer", None),
            Self::NotUtf8 { .. } => {
                let mut remedy = remedy.suggest(": name its encoding with", "encoding", None);
                remedy.text.push_str(", or convert it, for example with 'iconv -f WINDOWS-1252 -t UTF-8'");
                remedy
            }
            Self::BadEncoding { .. } => remedy.suggest(": name its encoding with", "encoding", None),
            Self::AmbiguousDate { .. } => remedy
                .suggest(": choose with", "date_format", Some("dmy"))
                .suggest(" or", "date_format", Some("mdy")),
            Self::InFile { error, .. } => error.option_remedy(),
            _ => remedy,
        }
    }

    /// Wraps the error, so that it can pass through an implementation of [`std::io::Read`].
    pub(super) fn into_io(self) -> std::io::Error {
        if let Self::Io(error) = self { error } else { std::io::Error::other(self) }
    }

    /// Reverses [`Self::into_io`].
    pub(super) fn unwrap_io(self) -> Self {
        if let Self::Io(error) = self { error.downcast().unwrap_or_else(Self::Io) } else { self }
    }

    pub(super) fn too_many_columns(found: usize, limits: &Limits) -> Self {
        Self::TooManyColumns { found, max: limits.max_columns }
    }
}

fn type_description(wanted: ColumnType) -> &'static str {
    match wanted {
        ColumnType::Integer => "an integer",
        ColumnType::Float => "a number",
        ColumnType::Boolean => "a boolean",
        ColumnType::Text => "text",
        ColumnType::Date => "a date",
        ColumnType::DateTime => "a date-time",
    }
}

fn example(wanted: ColumnType) -> &'static str {
    match wanted {
        ColumnType::Integer => "a value like 42",
        ColumnType::Float => "a value like 42 or 0.5",
        ColumnType::Boolean => "true or false",
        ColumnType::Text => "a string",
        ColumnType::Date => "a value like 2026-01-31",
        ColumnType::DateTime => "a value like 2026-01-31T12:00:00",
    }
}

fn range_hint(wanted: ColumnType) -> &'static str {
    match wanted {
        ColumnType::Integer => "use a value from -9223372036854775808 to 9223372036854775807",
        ColumnType::Float => "use a value from -1.8e308 to 1.8e308",
        ColumnType::Boolean => "use true or false",
        ColumnType::Text => "use a string",
        ColumnType::Date | ColumnType::DateTime => "use a value from year 0 to year 9999",
    }
}

/// A list of names for display, shortened if it is long.
pub(super) struct NameList<'a>(pub(super) &'a [String]);

impl fmt::Display for NameList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MAX_NAMES: usize = 20;
        for (i, name) in self.0.iter().take(MAX_NAMES).enumerate() {
            write!(f, "{}'{}'", if i == 0 { "" } else { ", " }, Truncated(name))?;
        }
        match self.0.len() {
            0 => f.write_str("no columns"),
            n if n > MAX_NAMES => write!(f, " and {} more", n - MAX_NAMES),
            _ => Ok(()),
        }
    }
}
