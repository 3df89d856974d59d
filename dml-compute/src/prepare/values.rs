//! The values of a column as learning sees them: numbers, texts and blanks, whatever array holds them.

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

/// Whether values of this type are computed with as numbers when they are features.
pub(crate) fn is_number(r#type: ColumnType) -> bool {
    match r#type {
        ColumnType::Integer | ColumnType::Float | ColumnType::Date | ColumnType::DateTime => true,
        ColumnType::Boolean | ColumnType::Text => false,
    }
}

impl<'a> ColumnValues<'a> {
    /// The column of that name, which must have that type; either type of number stands for the other.
    pub(crate) fn by_name(batch: &'a RecordBatch, name: &str, r#type: ColumnType) -> Result<Self, WorkError> {
        Self::by_name_with_hint(batch, usize::MAX, name, r#type)
    }

    /// The same, for a column that is likely to be at that place: few rows are predicted sooner than many columns found.
    pub(crate) fn by_name_with_hint(
        batch: &'a RecordBatch,
        at: usize,
        name: &str,
        r#type: ColumnType,
    ) -> Result<Self, WorkError> {
        // The target may stand before it, which is no feature.
        let places = [at, at.saturating_add(1)];
        let is_there =
            |at: &usize| batch.schema_ref().fields().get(*at).is_some_and(|field| field.name() == name);
        let there = places.into_iter().find(is_there);
        let array = there.map(|at| batch.column(at)).or_else(|| batch.column_by_name(name));
        let array = array.ok_or_else(|| WorkError::Input(format!("the table has no column '{name}'")))?;
        let fits = |view: &ColumnView| {
            view.column_type() == r#type || view.column_type().is_numeric() && r#type.is_numeric()
        };
        ColumnView::new(array.as_ref())
            .filter(fits)
            .map(Self::Column)
            .ok_or_else(|| WorkError::Input(format!("the column '{name}' is not of type {}", r#type.name())))
    }

    /// The number in a row; none if it is blank or no number. A float that is not finite counts as blank.
    pub(crate) fn number(&self, row: usize) -> Option<f64> {
        match self {
            Self::Column(view) => number(view.cell(row)),
            Self::Sampled(SampledColumn::Numbers(cells)) => cells[row].into(),
            Self::Sampled(SampledColumn::Texts(_)) => None,
        }
    }

    /// The number of each row, NaN where there is none. The rows ascend. The loops are over arrays of one type, as most of
    /// what is read of a table is read here.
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

    /// The floats of these rows where they lie, if the rows follow each other and the column has no nulls. Those that are not
    /// finite are blanks all the same.
    pub(crate) fn floats(&self, rows: &[usize]) -> Option<&'a [f64]> {
        let Self::Column(ColumnView::Float(array)) = *self else { return None };
        neighbours(array.values(), rows).filter(|_| array.null_count() == 0)
    }

    /// The text of a row: that of a category or of a label; none if it is blank.
    pub(crate) fn text(&self, row: usize) -> Option<Cow<'a, str>> {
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

    /// What a table says in a row, as its statistics name it; none if it is blank.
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

    /// The text of a row if it may be a category: longer ones are none.
    pub(crate) fn category(&self, row: usize) -> Option<String> {
        self.text(row).filter(|text| text.len() <= MAX_CATEGORY_BYTES).map(Cow::into_owned)
    }

    /// What `place` says of the text of each row; NaN for a blank. It is asked once for each whole number, as these
    /// take longer to write than to find; small ones are found at their own place.
    pub(crate) fn labels<E>(
        &self,
        rows: &[usize],
        mut place: impl FnMut(&str) -> Result<f64, E>,
    ) -> Result<Vec<f64>, E> {
        let (mut small, mut known) = ([f64::NAN; 64], BTreeMap::<i64, f64>::new());
        let mut label = |row: &usize| {
            if let Self::Column(ColumnView::Integer(array)) = self
                && array.is_valid(*row)
            {
                let value = array.value(*row);
                if let Some(known) = usize::try_from(value).ok().and_then(|at| small.get_mut(at)) {
                    if known.is_nan() {
                        *known = place(&value.to_string())?;
                    }
                    return Ok(*known);
                }
                if let Some(place) = known.get(&value) {
                    return Ok(*place);
                }
                let place = place(&value.to_string())?;
                known.insert(value, place);
                return Ok(place);
            }
            self.text(*row).map_or(Ok(f64::NAN), |text| place(&text))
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
    if let Some(values) = neighbours(values, rows) {
        numbers.iter_mut().zip(values).for_each(|(to, value)| *to = number(*value));
    } else {
        numbers.iter_mut().zip(rows).for_each(|(to, row)| *to = number(values[*row]));
    }
    if let Some(nulls) = array.nulls().filter(|nulls| nulls.null_count() > 0) {
        let blank = numbers.iter_mut().zip(rows).filter(|(_, row)| nulls.is_null(**row));
        blank.for_each(|(number, _)| *number = f64::NAN);
    }
}

/// The values of rows that ascend, if none is left out between them.
fn neighbours<'a, T>(values: &'a [T], rows: &[usize]) -> Option<&'a [T]> {
    Some(&values[*rows.first()?..=*rows.last()?]).filter(|values| values.len() == rows.len())
}
