//! Reads the key, the time and the covariates of rows, in the same way for training and for prediction.

use arrow_array::RecordBatch;
use dml_core::{ForecastOptions, rng};

use crate::table::{Cell, ColumnView, Truncated, match_names};

/// Ends each part of a key.
pub(super) const KEY_END: char = '\0';

/// The columns of a batch that a forecaster reads.
pub(crate) struct Columns<'a> {
    pub(super) series: Vec<ColumnView<'a>>,
    pub(super) time: ColumnView<'a>,
    pub(super) time_of_day: Option<ColumnView<'a>>,
    pub(super) known: Vec<ColumnView<'a>>,
    pub(super) rows: usize,
}

impl<'a> Columns<'a> {
    /// Returns `None` if `find` lacks one of the columns.
    pub(crate) fn new(
        time: &str,
        options: &ForecastOptions,
        rows: usize,
        find: &dyn Fn(&str) -> Option<ColumnView<'a>>,
    ) -> Option<Self> {
        let all = |names: &[String]| names.iter().map(|name| find(name)).collect::<Option<Vec<_>>>();
        let time_of_day = all(options.time_of_day.as_slice())?.pop();
        Some(Self {
            series: all(&options.series)?,
            time: find(time)?,
            time_of_day,
            known: all(&options.known)?,
            rows,
        })
    }

    /// Like [`Self::new`], for the columns of a batch.
    pub(crate) fn of_batch(time: &str, options: &ForecastOptions, batch: &'a RecordBatch) -> Option<Self> {
        Self::new(time, options, batch.num_rows(), &|name| find_column(batch, name))
    }

    /// Replaces `key` with that of a row's series.
    pub(super) fn write_key(&self, row: usize, key: &mut String) {
        key.clear();
        for column in &self.series {
            match column.cell(row) {
                // A prediction may have read a column of integers as floats.
                Cell::Float(number) if number.fract() == 0.0 && number.abs() < 1e18 => {
                    Cell::Integer(number as i64).write(key)
                }
                cell @ (Cell::Missing
                | Cell::Integer(_)
                | Cell::Float(_)
                | Cell::Boolean(_)
                | Cell::Text(_)
                | Cell::Date(_)
                | Cell::DateTime(_)) => cell.write(key),
            }
            key.push(KEY_END);
        }
    }
}

pub(super) fn find_column<'a>(batch: &'a RecordBatch, name: &str) -> Option<ColumnView<'a>> {
    let array = batch.column_by_name(name).or_else(|| {
        let names = Vec::from_iter(batch.schema_ref().fields().iter().map(|field| field.name().as_str()));
        Some(batch.column(match_names(&[name], &names)[0]?))
    });
    ColumnView::new(array?.as_ref())
}

/// Returns a cell as a number, or NaN if it is missing. A category is hashed, so that it does not depend on other rows.
pub(super) fn number(cell: Cell) -> f64 {
    match cell {
        Cell::Integer(number) | Cell::DateTime(number) => number as f64,
        Cell::Float(number) if number.is_finite() => number,
        Cell::Date(days) => days.into(),
        Cell::Boolean(flag) => u8::from(flag).into(),
        // 24 bits are exact in single precision.
        Cell::Text(text) => (text.bytes().fold(0, |hash, byte| rng::draw(hash, byte.into())) >> 40) as f64,
        Cell::Float(_) | Cell::Missing => f64::NAN,
    }
}

/// Returns the values in a key, separated by commas.
pub(super) fn series_name(key: &str) -> String {
    Vec::from_iter(key.split_terminator(KEY_END)).join(",")
}

/// Names a series in a message.
pub(super) fn describe_series(key: &str) -> String {
    if key.is_empty() {
        "the series".into()
    } else {
        format!("the series '{}'", Truncated(&series_name(key)))
    }
}
