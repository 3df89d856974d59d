//! Typed columns: reading cells from Arrow arrays, converting them, and building arrays.

use std::sync::Arc;

use arrow_array::{
    Array, ArrayRef, ArrowPrimitiveType, BooleanArray, Date32Array, Float64Array, Int64Array, PrimitiveArray,
    StringArray, TimestampMillisecondArray,
    builder::{BooleanBuilder, NullBufferBuilder, StringBuilder},
    types::{Date32Type, Float64Type, Int64Type, TimestampMillisecondType},
};
use arrow_schema::{DataType, TimeUnit};
use dml_core::ColumnType;

use super::value::{self, ValueType};
use crate::error::{Location, TableError};

/// Returns the Arrow type used to store a column type.
pub fn data_type(column: ColumnType) -> DataType {
    match column {
        ColumnType::Integer => DataType::Int64,
        ColumnType::Float => DataType::Float64,
        ColumnType::Boolean => DataType::Boolean,
        ColumnType::Text => DataType::Utf8,
        ColumnType::Date => DataType::Date32,
        ColumnType::DateTime => DataType::Timestamp(TimeUnit::Millisecond, None),
    }
}

/// Returns the column type that is stored as this Arrow type, if there is one.
pub fn column_type(arrow: &DataType) -> Option<ColumnType> {
    use ColumnType::{Boolean, Date, DateTime, Float, Integer, Text};
    [Integer, Float, Boolean, Text, Date, DateTime].into_iter().find(|column| data_type(*column) == *arrow)
}

/// A value of a column.
#[derive(Debug, Clone, Copy, PartialEq)]
#[doc(hidden)]
pub enum Cell<'a> {
    Missing,
    Integer(i64),
    Float(f64),
    Boolean(bool),
    Text(&'a str),
    Date(i32),
    DateTime(i64),
}

impl Cell<'_> {
    /// Appends the value as unquoted CSV text. Appends nothing for a missing value.
    pub fn write(self, out: &mut String) {
        match self {
            Self::Missing => {}
            Self::Integer(value) => out.push_str(itoa::Buffer::new().format(value)),
            Self::Float(value) => value::write_float(value, out),
            Self::Boolean(value) => out.push_str(if value { "true" } else { "false" }),
            Self::Text(value) => out.push_str(value),
            Self::Date(days) => value::write_date(days.into(), out),
            Self::DateTime(ms) => value::write_date_time(ms, out),
        }
    }

    /// Appends the value as a category label. Like [`Self::write`], but integral floats have no decimal
    /// point.
    pub(crate) fn write_category(self, out: &mut String) {
        if let Self::Float(number) = self
            && number.abs() < 1e15
            && number.trunc() == number
        {
            Self::Integer(number as i64).write(out);
        } else {
            self.write(out);
        }
    }
}

/// A typed view of an Arrow array.
#[derive(Clone, Copy)]
#[doc(hidden)]
pub enum ColumnView<'a> {
    Integer(&'a Int64Array),
    Float(&'a Float64Array),
    Boolean(&'a BooleanArray),
    Text(&'a StringArray),
    Date(&'a Date32Array),
    DateTime(&'a TimestampMillisecondArray),
}

impl<'a> ColumnView<'a> {
    /// Returns a view, or `None` if the array's type is unsupported.
    pub fn new(array: &'a dyn Array) -> Option<Self> {
        let any = array.as_any();
        let is_naive = |array: &&TimestampMillisecondArray| array.timezone().is_none();
        any.downcast_ref()
            .map(Self::Float)
            .or_else(|| any.downcast_ref().map(Self::Integer))
            .or_else(|| any.downcast_ref().map(Self::Text))
            .or_else(|| any.downcast_ref().map(Self::Boolean))
            .or_else(|| any.downcast_ref().map(Self::Date))
            .or_else(|| any.downcast_ref().filter(is_naive).map(Self::DateTime))
    }

    /// Returns the column's type.
    pub fn column_type(&self) -> ColumnType {
        match self {
            Self::Integer(_) => ColumnType::Integer,
            Self::Float(_) => ColumnType::Float,
            Self::Boolean(_) => ColumnType::Boolean,
            Self::Text(_) => ColumnType::Text,
            Self::Date(_) => ColumnType::Date,
            Self::DateTime(_) => ColumnType::DateTime,
        }
    }

    #[inline]
    pub fn cell(&self, row: usize) -> Cell<'a> {
        match self {
            Self::Integer(array) if array.is_valid(row) => Cell::Integer(array.value(row)),
            Self::Float(array) if array.is_valid(row) => Cell::Float(array.value(row)),
            Self::Boolean(array) if array.is_valid(row) => Cell::Boolean(array.value(row)),
            Self::Text(array) if array.is_valid(row) => Cell::Text(array.value(row)),
            Self::Date(array) if array.is_valid(row) => Cell::Date(array.value(row)),
            Self::DateTime(array) if array.is_valid(row) => Cell::DateTime(array.value(row)),
            Self::Integer(_)
            | Self::Float(_)
            | Self::Boolean(_)
            | Self::Text(_)
            | Self::Date(_)
            | Self::DateTime(_) => Cell::Missing,
        }
    }
}

/// The reason why a value cannot be converted to a column's type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConversionError {
    NotFinite,
    OutOfRange,
    WrongType,
}

impl ConversionError {
    pub(crate) fn error(self, place: Location, value: String, wanted: ColumnType) -> TableError {
        match self {
            Self::NotFinite => TableError::NotFinite { place, value },
            Self::OutOfRange => TableError::OutOfRange { place, value, wanted },
            Self::WrongType => TableError::WrongType { place, value, wanted },
        }
    }
}

/// A builder for a typed column. A rejected value leaves it unchanged.
pub(crate) enum ColumnBuilder {
    Integer(NumberBuilder<Int64Type>),
    Float(NumberBuilder<Float64Type>),
    Boolean(BooleanBuilder),
    Text(StringBuilder),
    Date(NumberBuilder<Date32Type>),
    DateTime(NumberBuilder<TimestampMillisecondType>),
}

/// A builder for primitive arrays that avoids the function call per value of Arrow's own builder.
pub(crate) struct NumberBuilder<T: ArrowPrimitiveType> {
    values: Vec<T::Native>,
    nulls: NullBufferBuilder,
}

impl<T: ArrowPrimitiveType> NumberBuilder<T> {
    fn with_capacity(rows: usize) -> Self {
        Self { values: Vec::with_capacity(rows), nulls: NullBufferBuilder::new(rows) }
    }

    #[inline]
    fn append_value(&mut self, value: T::Native) {
        self.values.push(value);
        self.nulls.append_non_null();
    }

    fn append_null(&mut self) {
        self.values.push(T::Native::default());
        self.nulls.append_null();
    }

    fn append_values(&mut self, values: impl ExactSizeIterator<Item = T::Native>) {
        self.nulls.append_n_non_nulls(values.len());
        self.values.extend(values);
    }

    fn append_array(&mut self, array: &PrimitiveArray<T>) {
        self.values.extend_from_slice(array.values());
        match array.nulls() {
            Some(nulls) => self.nulls.append_buffer(nulls),
            None => self.nulls.append_n_non_nulls(array.len()),
        }
    }

    fn finish(&mut self) -> PrimitiveArray<T> {
        PrimitiveArray::new(std::mem::take(&mut self.values).into(), self.nulls.finish())
    }
}

impl ColumnBuilder {
    pub(crate) fn new(column: ColumnType) -> Self {
        Self::with_capacity(column, 0)
    }

    /// Creates a builder with capacity for `rows` values.
    pub(crate) fn with_capacity(column: ColumnType, rows: usize) -> Self {
        match column {
            ColumnType::Integer => Self::Integer(NumberBuilder::with_capacity(rows)),
            ColumnType::Float => Self::Float(NumberBuilder::with_capacity(rows)),
            ColumnType::Boolean => Self::Boolean(BooleanBuilder::with_capacity(rows)),
            ColumnType::Text => Self::Text(StringBuilder::with_capacity(rows, 0)),
            ColumnType::Date => Self::Date(NumberBuilder::with_capacity(rows)),
            ColumnType::DateTime => Self::DateTime(NumberBuilder::with_capacity(rows)),
        }
    }

    /// Appends numbers that were parsed for this column's type.
    #[inline(always)]
    pub(crate) fn push_numbers(&mut self, numbers: &[f64]) {
        match self {
            _ if numbers.is_empty() => {}
            Self::Float(builder) => builder.append_values(numbers.iter().copied()),
            Self::Integer(builder) => builder.append_values(numbers.iter().map(|number| *number as i64)),
            Self::Boolean(_) | Self::Text(_) | Self::Date(_) | Self::DateTime(_) => {
                unreachable!("numbers are only parsed for numeric columns")
            }
        }
    }

    /// Appends an array, which must have the builder's type.
    pub(crate) fn push_all(&mut self, array: &dyn Array) {
        match (self, ColumnView::new(array)) {
            (Self::Integer(builder), Some(ColumnView::Integer(array))) => builder.append_array(array),
            (Self::Float(builder), Some(ColumnView::Float(array))) => builder.append_array(array),
            (Self::Boolean(builder), Some(ColumnView::Boolean(array))) => builder.append_array(array),
            (Self::Text(builder), Some(ColumnView::Text(array))) => {
                builder.append_array(array).expect("a chunk's strings are far below 2 GiB");
            }
            (Self::Date(builder), Some(ColumnView::Date(array))) => builder.append_array(array),
            (Self::DateTime(builder), Some(ColumnView::DateTime(array))) => builder.append_array(array),
            (builder, _) => unreachable!("{} is not {:?}", array.data_type(), builder.finish().data_type()),
        }
    }

    /// Appends a field that is in the canonical form of the column's type: a plain string, a decimal with a point,
    /// `true` or `false`, or an ISO 8601 date or date-time. Returns false, appending nothing, for any other field.
    #[inline(always)]
    pub(crate) fn push_canonical(&mut self, field: &str) -> bool {
        match self {
            Self::Text(builder) if value::is_plain_string(field) => builder.append_value(field),
            Self::Float(builder)
                if value::starts_as_decimal(field)
                    && let Some(number) = value::parse_float(field) =>
            {
                builder.append_value(number)
            }
            Self::Boolean(builder) if let Some(flag) = value::parse_boolean(field) => {
                builder.append_value(flag)
            }
            Self::Date(builder) if let Some(days) = value::parse_date(field) => builder.append_value(days),
            Self::DateTime(builder) if let Some(ms) = value::parse_date_time(field) => {
                builder.append_value(ms)
            }
            Self::Integer(_)
            | Self::Float(_)
            | Self::Boolean(_)
            | Self::Text(_)
            | Self::Date(_)
            | Self::DateTime(_) => return false,
        }
        true
    }

    /// Parses and appends a CSV field. In a text column, a quoted field is missing only if it is empty. In
    /// other columns quotes make no difference.
    pub(crate) fn push_field(&mut self, field: &str, quoted: bool) -> Result<(), ConversionError> {
        if let Self::Text(builder) = self {
            let text = if quoted { field } else { value::trim(field) };
            let missing = if quoted { text.is_empty() } else { value::is_missing(text) };
            builder.append_option((!missing).then_some(text));
            return Ok(());
        }
        let text = value::trim(field);
        match self {
            // Try the common case first. No missing-value marker parses as a finite number.
            Self::Float(builder) if let Some(number) = value::parse_float(text) => {
                builder.append_value(number)
            }
            Self::Integer(builder) if let Ok(number) = text.parse() => builder.append_value(number),
            _ if value::is_missing(text) => self.push_missing(),
            Self::Float(_) | Self::Integer(_) if let Some(value) = value::parse_boolean(text) => {
                return self.push(Cell::Boolean(value));
            }
            Self::Boolean(_) if let Some(number) = value::parse_float(text) => {
                return self.push(Cell::Float(number));
            }
            Self::Float(_) => return Err(number_error(text)),
            Self::Integer(builder) => match value::parse_float(text) {
                Some(number) => builder.append_value(float_to_integer(number)?),
                None => return Err(number_error(text)),
            },
            Self::Boolean(builder) => {
                builder.append_value(value::parse_boolean(text).ok_or(ConversionError::WrongType)?)
            }
            Self::Date(builder) => builder.append_value(match value::parse_date(text) {
                Some(days) => days,
                None => value::parse_date_time(text)
                    .and_then(value::exact_date)
                    .ok_or(ConversionError::WrongType)?,
            }),
            Self::DateTime(builder) => builder.append_value(match value::parse_date_time(text) {
                Some(ms) => ms,
                None => value::parse_date(text).map(value::midnight).ok_or(ConversionError::WrongType)?,
            }),
            Self::Text(_) => {}
        }
        Ok(())
    }

    /// Appends a value, converting it to the column's type if that is lossless. Strings are parsed like CSV
    /// fields.
    pub(crate) fn push(&mut self, cell: Cell) -> Result<(), ConversionError> {
        match (self, cell) {
            (builder, Cell::Missing) => builder.push_missing(),
            (builder, Cell::Text(text)) => return builder.push_field(text, true),
            (Self::Integer(builder), Cell::Integer(value)) => builder.append_value(value),
            (Self::Integer(builder), Cell::Float(value)) => builder.append_value(float_to_integer(value)?),
            (Self::Float(builder), Cell::Integer(value)) => builder.append_value(value as f64),
            (Self::Float(builder), Cell::Float(value)) if value.is_finite() => builder.append_value(value),
            (Self::Float(_), Cell::Float(_)) => return Err(ConversionError::NotFinite),
            (Self::Boolean(builder), Cell::Boolean(value)) => builder.append_value(value),
            (Self::Boolean(builder), Cell::Integer(value @ (0 | 1))) => builder.append_value(value == 1),
            (Self::Boolean(builder), Cell::Float(value @ (0.0 | 1.0))) => builder.append_value(value == 1.0),
            (Self::Integer(builder), Cell::Boolean(value)) => builder.append_value(value.into()),
            (Self::Float(builder), Cell::Boolean(value)) => builder.append_value(value.into()),
            (Self::Date(builder), Cell::Date(days)) => builder.append_value(days),
            (Self::Date(builder), Cell::DateTime(ms)) => {
                builder.append_value(value::exact_date(ms).ok_or(ConversionError::WrongType)?);
            }
            (Self::DateTime(builder), Cell::Date(days)) => builder.append_value(value::midnight(days)),
            (Self::DateTime(builder), Cell::DateTime(ms)) => builder.append_value(ms),
            (Self::Text(builder), cell) => {
                let mut text = String::new();
                cell.write_category(&mut text);
                builder.append_value(text);
            }
            (
                Self::Integer(_) | Self::Float(_) | Self::Boolean(_) | Self::Date(_) | Self::DateTime(_),
                Cell::Integer(_) | Cell::Float(_) | Cell::Boolean(_) | Cell::Date(_) | Cell::DateTime(_),
            ) => return Err(ConversionError::WrongType),
        }
        Ok(())
    }

    pub(crate) fn push_missing(&mut self) {
        match self {
            Self::Integer(builder) => builder.append_null(),
            Self::Float(builder) => builder.append_null(),
            Self::Boolean(builder) => builder.append_null(),
            Self::Text(builder) => builder.append_null(),
            Self::Date(builder) => builder.append_null(),
            Self::DateTime(builder) => builder.append_null(),
        }
    }

    /// Returns the array and resets the builder.
    pub(crate) fn finish(&mut self) -> ArrayRef {
        match self {
            Self::Integer(builder) => Arc::new(builder.finish()),
            Self::Float(builder) => Arc::new(builder.finish()),
            Self::Boolean(builder) => Arc::new(builder.finish()),
            Self::Text(builder) => Arc::new(builder.finish()),
            Self::Date(builder) => Arc::new(builder.finish()),
            Self::DateTime(builder) => Arc::new(builder.finish()),
        }
    }
}

fn float_to_integer(number: f64) -> Result<i64, ConversionError> {
    let error =
        if number.trunc() == number { ConversionError::OutOfRange } else { ConversionError::WrongType };
    value::exact_integer(number).ok_or(error)
}

fn number_error(text: &str) -> ConversionError {
    if matches!(value::classify(text), ValueType::Infinite | ValueType::LongInteger) {
        ConversionError::NotFinite
    } else {
        ConversionError::WrongType
    }
}
