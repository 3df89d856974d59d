//! Uniform access to a column as numbers, strings and missing values, regardless of its array type.

use std::{borrow::Cow, collections::BTreeMap};

use arrow_array::{Array, ArrowPrimitiveType, PrimitiveArray, RecordBatch};
use dml_core::ColumnType;

use super::{MAX_CATEGORY_BYTES, sample::SampledColumn};
use crate::{
    error::WorkError,
    table::{self, ColumnView},
};

/// A column of a batch, or of the sampled rows.
#[derive(Clone, Copy)]
pub(crate) enum ColumnValues<'a> {
    Column(ColumnView<'a>),
    Sampled(&'a SampledColumn),
}

/// Returns `true` if features of this type are treated as numeric.
pub(crate) fn is_number(r#type: ColumnType) -> bool {
    match r#type {
        ColumnType::Integer | ColumnType::Float | ColumnType::Date | ColumnType::DateTime => true,
        ColumnType::Boolean | ColumnType::Text => false,
    }
}

impl<'a> ColumnValues<'a> {
    /// Finds a column by name and checks its type. Integers and floats are interchangeable.
    pub(crate) fn by_name(batch: &'a RecordBatch, name: &str, r#type: ColumnType) -> Result<Self, WorkError> {
        Self::by_name_with_hint(batch, usize::MAX, name, r#type)
    }

    /// Finds a column like [`Self::by_name`], but tries index `at` first. Searching many columns by name
    /// would take longer than predicting a few rows.
    pub(crate) fn by_name_with_hint(
        batch: &'a RecordBatch,
        at: usize,
        name: &str,
        r#type: ColumnType,
    ) -> Result<Self, WorkError> {
        // The target column may precede this one, which shifts its index by one.
        let candidates = [at, at.saturating_add(1)];
        let name_matches =
            |at: &usize| batch.schema_ref().fields().get(*at).is_some_and(|field| field.name() == name);
        let position = candidates.into_iter().find(name_matches);
        let array = position.map(|at| batch.column(at)).or_else(|| batch.column_by_name(name));
        let array = array.ok_or_else(|| WorkError::Input(format!("the table has no column '{name}'")))?;
        let has_type = |view: &ColumnView| {
            view.column_type() == r#type || view.column_type().is_numeric() && r#type.is_numeric()
        };
        ColumnView::new(array.as_ref())
            .filter(has_type)
            .map(Self::Column)
            .ok_or_else(|| WorkError::Input(format!("the column '{name}' is not of type {}", r#type.name())))
    }

    /// Returns a row's numeric value, or `None` if it is missing, non-numeric or not finite.
    pub(crate) fn number(&self, row: usize) -> Option<f64> {
        match self {
            Self::Column(view) => number(view.cell(row)),
            Self::Sampled(SampledColumn::Numbers(cells)) => cells[row].into(),
            Self::Sampled(SampledColumn::Texts(_)) => None,
        }
    }

    /// Writes the numeric value of each of `rows` (ascending) to `numbers`, with NaN for missing values. Most
    /// table data is read here, so each array type has its own loop.
    pub(crate) fn numbers(&self, rows: &[usize], numbers: &mut [f64]) {
        match self {
            Self::Column(ColumnView::Float(array)) => {
                let finite = |value: f64| if value.is_finite() { value } else { f64::NAN };
                fill(array, rows, numbers, finite);
            }
            Self::Column(ColumnView::Integer(array)) => fill(array, rows, numbers, |value| value as f64),
            Self::Column(ColumnView::Date(array)) => fill(array, rows, numbers, f64::from),
            Self::Column(ColumnView::DateTime(array)) => fill(array, rows, numbers, |value| value as f64),
            Self::Column(ColumnView::Boolean(_) | ColumnView::Text(_)) | Self::Sampled(_) => {
                let found = rows.iter().map(|row| self.number(*row).unwrap_or(f64::NAN));
                numbers.iter_mut().zip(found).for_each(|(number, found)| *number = found);
            }
        }
    }

    /// Borrows the floats of `rows` without copying, if the rows are contiguous and the column has no nulls.
    /// The caller must still treat non-finite values as missing.
    pub(crate) fn floats(&self, rows: &[usize]) -> Option<&'a [f64]> {
        let Self::Column(ColumnView::Float(array)) = *self else { return None };
        contiguous(array.values(), rows).filter(|_| array.null_count() == 0)
    }

    /// Returns a row's category or class label, or `None` if it is missing.
    #[inline]
    pub(crate) fn text(&self, row: usize) -> Option<Cow<'a, str>> {
        if let Self::Column(ColumnView::Text(array)) = *self {
            return array.is_valid(row).then(|| array.value(row).into());
        }
        self.any_text(row)
    }

    fn any_text(&self, row: usize) -> Option<Cow<'a, str>> {
        match *self {
            Self::Column(view) => match view.cell(row) {
                table::Cell::Integer(value) => Some(value.to_string().into()),
                table::Cell::Boolean(value) => Some(if value { "true" } else { "false" }.into()),
                table::Cell::Text(text) => Some(text.into()),
                cell @ (table::Cell::Missing
                | table::Cell::Float(_)
                | table::Cell::Date(_)
                | table::Cell::DateTime(_)) => number(cell).map(|number| number.to_string().into()),
            },
            Self::Sampled(SampledColumn::Texts(cells)) => cells[row].as_deref().map(Cow::Borrowed),
            Self::Sampled(SampledColumn::Numbers(_)) => None,
        }
    }

    /// Returns a row's value formatted as in the column summary, or `None` if it is missing.
    pub(crate) fn formatted(&self, row: usize) -> Option<Cow<'a, str>> {
        let Self::Column(view) = *self else { return self.text(row) };
        let cell = view.cell(row);
        if let table::Cell::Text(text) = cell {
            return Some(text.into());
        }
        let mut text = String::new();
        cell.write(&mut text);
        Some(text.into()).filter(|text: &Cow<str>| !text.is_empty())
    }

    /// Returns a row's text, unless it is missing or too long to be a category.
    pub(crate) fn category(&self, row: usize) -> Option<String> {
        self.text(row).filter(|text| text.len() <= MAX_CATEGORY_BYTES).map(Cow::into_owned)
    }

    /// Maps each row's label through `index_of`, with NaN for missing values. Results for integer labels are
    /// memoized, because formatting is slower than a lookup; small integers index an array directly.
    pub(crate) fn labels<E>(
        &self,
        rows: &[usize],
        mut index_of: impl FnMut(&str) -> Result<f64, E>,
    ) -> Result<Vec<f64>, E> {
        let mut small = [f64::NAN; 64];
        let mut known = BTreeMap::<i64, f64>::new();
        let mut label = |row: &usize| {
            if let Self::Column(ColumnView::Integer(array)) = self
                && array.is_valid(*row)
            {
                let value = array.value(*row);
                if let Some(known) = usize::try_from(value).ok().and_then(|at| small.get_mut(at)) {
                    if known.is_nan() {
                        *known = index_of(&value.to_string())?;
                    }
                    return Ok(*known);
                }
                if let Some(index) = known.get(&value) {
                    return Ok(*index);
                }
                let index = index_of(&value.to_string())?;
                known.insert(value, index);
                return Ok(index);
            }
            self.text(*row).map_or(Ok(f64::NAN), |text| index_of(&text))
        };
        rows.iter().map(&mut label).collect()
    }
}

fn number(cell: table::Cell) -> Option<f64> {
    match cell {
        table::Cell::Integer(value) => Some(value as f64),
        table::Cell::Float(value) => Some(value).filter(|value| value.is_finite()),
        table::Cell::Date(days) => Some(f64::from(days)),
        table::Cell::DateTime(ms) => Some(ms as f64),
        table::Cell::Missing | table::Cell::Boolean(_) | table::Cell::Text(_) => None,
    }
}

fn fill<T: ArrowPrimitiveType>(
    array: &PrimitiveArray<T>,
    rows: &[usize],
    numbers: &mut [f64],
    number: impl Fn(T::Native) -> f64,
) {
    let values = array.values();
    if let Some(values) = contiguous(values, rows) {
        numbers.iter_mut().zip(values).for_each(|(to, value)| *to = number(*value));
    } else {
        numbers.iter_mut().zip(rows).for_each(|(to, row)| *to = number(values[*row]));
    }
    if let Some(nulls) = array.nulls().filter(|nulls| nulls.null_count() > 0) {
        let missing = numbers.iter_mut().zip(rows).filter(|(_, row)| nulls.is_null(**row));
        missing.for_each(|(number, _)| *number = f64::NAN);
    }
}

/// Returns the values of ascending `rows` as a slice, if the rows are contiguous.
fn contiguous<'a, T>(values: &'a [T], rows: &[usize]) -> Option<&'a [T]> {
    Some(&values[*rows.first()?..=*rows.last()?]).filter(|values| values.len() == rows.len())
}
