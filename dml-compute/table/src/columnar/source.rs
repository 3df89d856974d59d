//! The interface between a columnar file format and the import that all such formats share.

use std::sync::Arc;

use arrow_array::{
    Array, ArrayRef, BinaryViewArray,
    builder::BinaryViewBuilder,
    cast::AsArray,
    types::{
        Int8Type, Int16Type, Int32Type, Int64Type, TimestampMillisecondType, UInt8Type, UInt16Type,
        UInt32Type, UInt64Type,
    },
};
use arrow_buffer::{NullBuffer, ScalarBuffer};
use arrow_schema::TimeUnit;

use crate::{
    Limits,
    error::TableError,
    storage::expansion::ExpansionLimit,
    values::value::{self, date::Zone},
};

/// Number of values to decode at once.
const BATCH_CELLS: usize = 1 << 19;

/// Number of rows to decode at once in a very wide table, which limits the overhead per column.
const MIN_BATCH_ROWS: usize = 128;

/// A decoder for the columns of a file.
pub(crate) trait BatchSource {
    /// The name of the input in messages, such as "the Arrow file".
    const NAME: &'static str;

    /// Returns the error for a corrupt file.
    fn corrupt(why: String) -> TableError;

    /// Allows [`Self::start`] to be called more than once. Call this before reading any rows.
    fn enable_rewind(&mut self) -> Result<(), TableError>;

    /// Starts reading these columns from the first row. They are positions in [`SourceSchema::columns`], in
    /// ascending order, and all have a supported type.
    fn start(&mut self, columns: &[usize]) -> Result<(), TableError>;

    /// Returns one array per column, all with the same nonzero length of about [`batch_rows`] or less.
    fn next_batch(&mut self) -> Result<Option<Vec<SourceArray>>, TableError>;

    /// Returns the size of the input, as far as it is known.
    fn stored_bytes(&self) -> u64;

    /// Returns the number of rows that the input has declared so far.
    fn declared_rows(&self) -> u64;
}

/// The columns of a file, with structs flattened.
#[derive(Debug)]
pub(crate) struct SourceSchema {
    pub(crate) columns: Vec<SourceColumn>,
    /// The JSON document that pandas stores in the file's metadata.
    pub(crate) pandas: Option<String>,
    /// True if nothing distinguishes the file from one that DML wrote.
    pub(crate) resembles_export: bool,
}

/// A column as the file declares it.
#[derive(Debug)]
pub(crate) struct SourceColumn {
    /// The name, which is `parent.child` for a field of a struct.
    pub(crate) name: String,
    /// The type, or the name of an unsupported type.
    pub(crate) source_type: Result<SourceType, &'static str>,
    /// True if the values are declared to be categories.
    pub(crate) is_category: bool,
    /// True for a field of a struct.
    pub(crate) is_nested: bool,
    /// `None` unless the column has timestamps whose zone is known.
    pub(crate) zone: Option<Zone>,
    /// The name of a [local](Zone::Local) zone.
    pub(crate) zone_name: Option<String>,
}

/// The meaning of a column's values. Dates and times arrive as integer arrays, and all strings as binary
/// views.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SourceType {
    Null,
    Boolean,
    /// An integer type whose values all fit in an `i64`.
    Integer,
    Unsigned64,
    Float,
    /// Arrives as integers, as Arrow decimals, or as big-endian byte strings.
    Decimal {
        precision: u8,
        scale: i8,
    },
    Text,
    /// Byte strings with no declared encoding.
    Bytes,
    Uuid,
    /// Days since 1970-01-01.
    Date,
    /// A date stored in milliseconds.
    DateMillis,
    Timestamp(TimeUnit),
    Time(TimeUnit),
    Duration(TimeUnit),
}

/// Consecutive values of a column, with dictionaries and runs resolved.
#[derive(Debug, Clone)]
pub(crate) struct SourceArray {
    pub(crate) values: ArrayRef,
    /// The validity of each row, including that of enclosing structs. It overrides the array's own.
    pub(crate) nulls: Option<NullBuffer>,
}

impl SourceArray {
    pub(crate) fn new(values: ArrayRef) -> Self {
        Self { nulls: values.nulls().cloned(), values }
    }

    #[inline]
    pub(crate) fn is_valid(&self, row: usize) -> bool {
        self.nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row))
    }

    pub(crate) fn slice(&self, start: usize, rows: usize) -> Self {
        let nulls = self.nulls.as_ref().map(|nulls| nulls.slice(start, rows));
        Self { values: self.values.slice(start, rows), nulls }
    }

    /// Removes and returns the first `rows` rows.
    pub(crate) fn split_to(&mut self, rows: usize) -> Self {
        let rest = self.slice(rows, self.values.len() - rows);
        let all = std::mem::replace(self, rest);
        if rows == all.values.len() { all } else { all.slice(0, rows) }
    }
}

/// Returns the number of rows to decode at once.
pub(crate) fn batch_rows(columns: usize) -> usize {
    (BATCH_CELLS / columns.max(1)).max(MIN_BATCH_ROWS)
}

/// Returns the name of a field within the struct `parent`, given the number of columns before it.
///
/// The limits apply while a schema is flattened, because a long name is repeated for every field below it.
pub(crate) fn child_name(
    parent: Option<&str>,
    name: &str,
    preceding: usize,
    limits: &Limits,
) -> Result<String, TableError> {
    let name = value::trim(name);
    if preceding >= limits.max_columns {
        return Err(TableError::too_many_columns(preceding + 1, limits));
    }
    if parent.map_or(0, |parent| parent.len() + 1) + name.len() > limits.max_name_bytes {
        return Err(TableError::NameTooLong { position: preceding + 1, max: limits.max_name_bytes });
    }
    Ok(parent.map_or_else(|| name.to_owned(), |parent| format!("{parent}.{name}")))
}

/// Like [`ExpansionLimit::check`], but states an absolute limit exactly even if it is not a multiple of
/// 1 MiB. It also announces the memory for a table of that size.
pub(crate) fn check_expansion(
    limit: ExpansionLimit,
    what: &str,
    stored: u64,
    expanded: u64,
) -> Result<(), TableError> {
    let max_bytes = limit.allowed(u64::MAX);
    if expanded > max_bytes && !max_bytes.is_multiple_of(1 << 20) {
        let why = format!("{what} expands to more than {max_bytes} bytes: split the table");
        return Err(TableError::TooLarge { why });
    }
    limit.check(what, stored, expanded)?;
    crate::storage::footprint::require_buffers(expanded)
}

/// Returns byte strings as views of the same memory, and any other array unchanged. Views can be repeated
/// without copying the strings. The array must be smaller than 4 GiB.
pub(crate) fn with_views(array: ArrayRef) -> ArrayRef {
    if let Some(strings) = array.as_binary_opt::<i32>() {
        return Arc::new(BinaryViewArray::from(strings));
    }
    if let Some(strings) = array.as_binary_opt::<i64>() {
        return Arc::new(BinaryViewArray::from(strings));
    }
    let Some(strings) = array.as_fixed_size_binary_opt() else { return array };
    let width = strings.value_length() as u32;
    let mut views = BinaryViewBuilder::with_capacity(strings.len());
    let block = views.append_block(strings.values().clone());
    for row in 0..strings.len() {
        if strings.is_valid(row) {
            views.try_append_view(block, row as u32 * width, width).expect("the value is within the block");
        } else {
            views.append_null();
        }
    }
    Arc::new(views.finish())
}

/// Widens an array of integers to 64 bits. Unsigned values beyond `i64::MAX` become negative.
pub(crate) fn integers(array: &dyn Array) -> ScalarBuffer<i64> {
    macro_rules! widen {
        ($($narrow:ty),+) => {$(
            if let Some(array) = array.as_primitive_opt::<$narrow>() {
                return array.values().iter().map(|value| i64::from(*value)).collect();
            }
        )+};
    }
    if let Some(array) = array.as_primitive_opt::<Int64Type>() {
        return array.values().clone();
    }
    widen!(Int32Type, Int16Type, Int8Type, UInt32Type, UInt16Type, UInt8Type);
    match array.as_primitive_opt::<UInt64Type>() {
        Some(array) => array.values().inner().clone().into(),
        None => array.as_primitive::<TimestampMillisecondType>().values().clone(),
    }
}
