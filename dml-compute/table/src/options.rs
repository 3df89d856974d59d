//! Options that override what is inferred about a table.

use std::collections::BTreeMap;

use dml_core::ColumnType;
use encoding_rs::Encoding;

use crate::{
    error::{TableError, Truncated},
    notes::Note,
    values::value::{
        date::{DateFormat, DateOrder, is_valid_pattern},
        number::DecimalMark,
    },
};

/// Maximum length of an option's value in bytes.
const MAX_VALUE_BYTES: usize = 2 << 10;

/// Maximum number of custom missing-value markers.
pub(super) const MAX_MARKERS: usize = 64;

/// Maximum number of rows from which column names are joined.
const MAX_HEADER_ROWS: usize = 20;

/// The type that the user chose for a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TypeOverride {
    pub(super) r#type: ColumnType,
    /// True for `category`: text in which values that differ only in case, spacing or Unicode form are merged.
    pub(super) merge_spellings: bool,
}

/// Options for a [`TableReader`](crate::TableReader). By default, everything is inferred.
///
/// The command line, the REST API and the console all set options by name, with [`ReadOptions::set`].
///
/// ```
/// # mod dml_compute { pub use dml_compute_table as table; }
/// # fn main() -> Result<(), dml_compute::table::TableError> {
/// let options = dml_compute::table::ReadOptions::from_pairs([("decimal", ","), ("type", "zip=category")])?;
/// assert_eq!(options.pairs().count(), 2);
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone, Default)]
pub struct ReadOptions {
    /// The options as they were set.
    pairs: Vec<(String, String)>,
    pub(super) types: BTreeMap<String, TypeOverride>,
    /// A space stands for any run of spaces and tabs.
    pub(super) delimiter: Option<u8>,
    pub(super) decimal: Option<DecimalMark>,
    pub(super) encoding: Option<&'static Encoding>,
    pub(super) date_format: Option<DateFormat>,
    pub(super) missing: Option<Vec<String>>,
    pub(super) header: Option<bool>,
    pub(super) header_rows: Option<usize>,
    pub(super) skip_rows: Option<u64>,
    pub(super) skip_after_header: Option<u64>,
    pub(super) skip_footer: Option<u64>,
    pub(super) sheet: Option<String>,
    pub(super) member: Option<String>,
    pub(super) keep: Vec<String>,
    pub(super) keep_typed: Vec<String>,
    pub(super) target: Option<String>,
}

impl ReadOptions {
    /// The names that [`Self::set`] accepts, each with a description.
    pub const DESCRIPTIONS: &[(&str, &str)] = &[
        (
            "type",
            "COLUMN=TYPE, where TYPE is category, integer, float, boolean, date, datetime or text. Repeatable.",
        ),
        ("delimiter", "The field delimiter: one ASCII character, tab or space."),
        ("decimal", "The decimal separator of ambiguous numbers such as 1.234: a point or a comma."),
        ("encoding", "The text encoding, such as utf-8, utf-16, windows-1252 or shift_jis."),
        (
            "date_format",
            "The order of ambiguous dates (dmy, mdy or ymd), or a strftime pattern such as %Y%m%d.",
        ),
        ("missing", "A value that means missing. Replaces the built-in markers in text columns. Repeatable."),
        ("header", "true if the first row holds the column names, false if it holds data."),
        ("skip_rows", "The number of lines above the header."),
        ("skip_footer", "The number of lines below the last row. 0 keeps a row of totals."),
        ("sheet", "The sheet of a workbook, by name or by number from 1."),
        ("member", "The files to read from a zip archive or a directory. * matches any text."),
        (
            "keep",
            "A column to keep even if it is a row index. A prediction copies it to its output, or all for *. Repeatable.",
        ),
        ("target", "The column that a model will be trained to predict, in which a frequent NA is a class."),
        ("header_rows", "The number of rows from which the column names are joined, from 1 to 20."),
        ("skip_after_header", "The number of lines between the header and the first row."),
        (
            "keep_typed",
            "A kept column, or * for all, whose numbers and dates a prediction copies as such. Repeatable.",
        ),
    ];

    /// The code of the [`Note`] that records the options `decimal`, `date_format` and `missing`.
    pub const VALUE_OPTIONS_NOTE: &str = "value-options";

    /// Creates options from names and values. See [`Self::set`].
    pub fn from_pairs(
        pairs: impl IntoIterator<Item = (impl AsRef<str>, impl AsRef<str>)>,
    ) -> Result<Self, TableError> {
        let mut options = Self::default();
        for (name, value) in pairs {
            options.set(name.as_ref(), value.as_ref())?;
        }
        Ok(options)
    }

    /// Returns the names and values that were set, in order.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// Returns notes that record the options. Those that change the meaning of values get a note of their own,
    /// because files to predict will probably need them too.
    pub(super) fn notes(&self) -> Vec<Note> {
        let note = |code, names: &[&str]| {
            let chosen = self.pairs().filter(|(name, _)| names.contains(name)).map(|pair| match pair {
                ("header", value) => if value == "true" { "--header" } else { "--no-header" }.into(),
                (name, value) => format!("{} '{}'", flag(name), Truncated(value)),
            });
            let chosen: Vec<String> = chosen.collect();
            (!chosen.is_empty()).then(|| Note::info(code, format!("read with {}", chosen.join(" "))))
        };
        let layout = note(
            "layout-options",
            &[
                "delimiter",
                "encoding",
                "header",
                "header_rows",
                "skip_rows",
                "skip_after_header",
                "skip_footer",
                "sheet",
                "member",
            ],
        );
        layout
            .into_iter()
            .chain(note(Self::VALUE_OPTIONS_NOTE, &["decimal", "date_format", "missing"]))
            .collect()
    }

    /// Sets one of [`Self::DESCRIPTIONS`], or adds to it if it is repeatable.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), TableError> {
        let invalid = |expected: &str| TableError::BadOption {
            why: format!("'{}' is not a valid {}: use {expected}", Truncated(value), flag(name)),
        };
        if value.len() > MAX_VALUE_BYTES {
            return Err(invalid(&format!("at most {MAX_VALUE_BYTES} bytes")));
        }
        let line_count = || value.parse().map(Some).map_err(|_| invalid("a number of lines"));
        match name {
            "type" => {
                let (column, r#type) = parse_type(value).ok_or_else(|| {
                    invalid("COLUMN=TYPE, where TYPE is category, integer, float, boolean, date, datetime or text")
                })?;
                self.types.insert(column.into(), r#type);
            }
            "delimiter" => {
                let delimiter = parse_delimiter(value);
                self.delimiter = Some(delimiter.ok_or_else(|| invalid("one ASCII character, tab or space"))?);
            }
            "decimal" => {
                self.decimal = Some(match value {
                    "." | "point" => DecimalMark::Point,
                    "," | "comma" => DecimalMark::Comma,
                    _ => return Err(invalid("'.' or ','")),
                });
            }
            "encoding" => {
                let encoding = parse_encoding(value);
                self.encoding =
                    Some(encoding.ok_or_else(|| invalid("a name such as utf-8, utf-16 or windows-1252"))?);
            }
            "date_format" => {
                self.date_format = Some(match DateOrder::from_name(value) {
                    Some(order) => DateFormat::Order(order),
                    None if is_valid_pattern(value) => DateFormat::Pattern(value.into()),
                    None => {
                        return Err(invalid(
                            "dmy, mdy, ymd or a pattern with a year and a month, such as %d.%m.%Y",
                        ));
                    }
                });
            }
            "missing" => {
                let markers = self.missing.get_or_insert_default();
                if markers.len() == MAX_MARKERS {
                    return Err(invalid(&format!("at most {MAX_MARKERS} markers")));
                }
                markers.push(value.trim().into());
            }
            "header" => self.header = Some(value.parse().map_err(|_| invalid("true or false"))?),
            "header_rows" => {
                let count = value.parse().ok().filter(|count| (1..=MAX_HEADER_ROWS).contains(count));
                self.header_rows =
                    Some(count.ok_or_else(|| invalid(&format!("a number from 1 to {MAX_HEADER_ROWS}")))?);
            }
            "skip_after_header" => self.skip_after_header = line_count()?,
            "skip_rows" => self.skip_rows = line_count()?,
            "skip_footer" => self.skip_footer = line_count()?,
            "sheet" => self.sheet = Some(value.into()),
            "member" => self.member = Some(value.into()),
            "keep" => self.keep.push(value.into()),
            "keep_typed" => self.keep_typed.push(value.into()),
            "target" => self.target = Some(value.into()),
            _ => {
                let known = Vec::from_iter(Self::DESCRIPTIONS.iter().map(|(name, _)| *name)).join(", ");
                let why = format!("'{}' is not a reading option: use one of {known}", Truncated(name));
                return Err(TableError::BadOption { why });
            }
        }
        self.pairs.push((name.into(), value.into()));
        Ok(())
    }
}

/// Returns an option's command-line spelling, which all messages use.
pub(super) fn flag(name: &str) -> String {
    format!("--{}", name.replace('_', "-"))
}

fn parse_type(assignment: &str) -> Option<(&str, TypeOverride)> {
    // A column name may contain `=`, but a type does not.
    let (column, name) = assignment.rsplit_once('=')?;
    let name = name.trim();
    let r#type = match name {
        "category" | "text" => ColumnType::Text,
        "integer" => ColumnType::Integer,
        "float" => ColumnType::Float,
        "boolean" => ColumnType::Boolean,
        "date" => ColumnType::Date,
        "datetime" => ColumnType::DateTime,
        _ => return None,
    };
    Some((column.trim(), TypeOverride { r#type, merge_spellings: name == "category" }))
}

fn parse_delimiter(text: &str) -> Option<u8> {
    match text.as_bytes() {
        b"tab" | b"\\t" => Some(b'\t'),
        b"space" => Some(b' '),
        [b'"' | b'\r' | b'\n' | 0] => None,
        [byte] => Some(*byte),
        _ => None,
    }
}

/// Accepts the labels of the WHATWG Encoding Standard, and Python's spellings of the common ones.
fn parse_encoding(label: &str) -> Option<&'static Encoding> {
    let label = match label.to_ascii_lowercase().as_str() {
        "latin-1" | "latin_1" => "latin1",
        "utf-8-sig" => "utf-8",
        "utf16" => "utf-16",
        "cp932" => "shift_jis",
        "mac_roman" | "macroman" => "macintosh",
        _ => label,
    };
    Encoding::for_label_no_replacement(label.as_bytes())
}
