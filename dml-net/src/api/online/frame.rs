//! A table of untyped values, as JSON and tensors carry it, and its conversion to Arrow.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use arrow_array::{ArrayRef, BooleanArray, Float64Array, Int64Array, RecordBatch, StringArray};
use dml_compute::{
    Model,
    table::{DecodedRows, Limits, RowDecoder, find_columns},
};
use dml_core::{ColumnType, ErrorCode};
use dml_net_protocol::problem::Problem;
use dml_net_sql::FeatureTransform;
use dml_net_worker::serving::ModelSignature;
use serde_json::{Map, Value};

use super::{
    body::too_large,
    ids,
    json::{Datum, MAX_VALUES, quote},
    trial_columns,
};

/// The strings to which Python converts a missing value in an array of objects.
const PYTHON_MISSING: [&str; 4] = ["nan", "None", "<NA>", "NaT"];

/// Columns of equal length.
#[derive(Debug)]
pub(crate) struct Frame<'a> {
    /// The distinct names of the columns, or `None` if they are identified by position.
    names: Option<Vec<String>>,
    columns: Vec<Vec<Datum<'a>>>,
}

/// Returns the error for JSON that does not have the form of a table.
pub(crate) fn bad_field(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::BadField, detail)
}

impl<'a> Frame<'a> {
    /// Creates a frame from its columns.
    pub(crate) fn new(names: Option<Vec<String>>, columns: Vec<Vec<Datum<'a>>>) -> Result<Self, Problem> {
        check_size(columns.first().map_or(0, Vec::len), columns.len())?;
        let mut seen = BTreeSet::new();
        for (name, column) in names.iter().flatten().zip(&columns) {
            if !seen.insert(name) {
                return Err(bad_field(format!("the column {} is given twice", quote(name))));
            }
            if column.len() != columns[0].len() {
                return Err(bad_field(format!(
                    "the column {} has {} values, but the first column has {}",
                    quote(name),
                    column.len(),
                    columns[0].len()
                )));
            }
        }
        Ok(Self { names, columns })
    }

    /// Creates a frame from one array per row. A scalar is a row with one value.
    pub(crate) fn from_rows(names: Option<Vec<String>>, rows: Vec<Datum<'a>>) -> Result<Self, Problem> {
        let first_len = || rows.first().map_or(0, |row| row.shape().first().copied().unwrap_or(1));
        let width = names.as_ref().map_or_else(first_len, Vec::len);
        check_size(rows.len(), width)?;
        if width == 0 && !rows.is_empty() {
            return Err(no_columns());
        }
        let mut columns: Vec<_> = (0..width).map(|_| Vec::with_capacity(rows.len())).collect();
        for (number, row) in (1..).zip(rows) {
            let values = if let Datum::Array(values) = row { values } else { vec![row] };
            if values.len() != width {
                let detail =
                    format!("row {number} has {} values, but there are {width} columns", values.len());
                return Err(Problem::of(ErrorCode::RaggedRow, detail).at(Some(number), None));
            }
            columns.iter_mut().zip(values).for_each(|(column, value)| column.push(value));
        }
        Self::new(names, columns)
    }

    /// Creates a frame from one object per row. Columns are in order of appearance, and an absent key is a missing
    /// value.
    pub(crate) fn from_records(records: Vec<Datum<'a>>) -> Result<Self, Problem> {
        let rows = records.len();
        let mut names = Vec::new();
        let mut columns = Vec::new();
        let mut positions: BTreeMap<Cow<'a, str>, usize> = BTreeMap::new();
        for (row, record) in records.into_iter().enumerate() {
            let Datum::Object(fields) = record else {
                let detail = format!("row {} is {}, but must be an object", row + 1, record.describe());
                return Err(bad_field(detail).at(Some(row as u64 + 1), None));
            };
            for (key, value) in fields {
                let position = *positions.entry(key.clone()).or_insert(columns.len());
                if position == columns.len() {
                    check_size(rows, position + 1)?;
                    names.push(key.into_owned());
                    columns.push(vec![Datum::Null; rows]);
                }
                columns[position][row] = value;
            }
        }
        if columns.is_empty() && rows > 0 {
            return Err(no_columns());
        }
        Self::new(Some(names), columns)
    }

    /// Returns the names of the columns, or nothing if they have none.
    pub(crate) fn names(&self) -> &[String] {
        self.names.as_deref().unwrap_or_default()
    }

    pub(crate) fn columns(&self) -> &[Vec<Datum<'a>>] {
        &self.columns
    }

    /// Returns the values of the ID column. Removes it and the ignored column, unless they are needed.
    pub(crate) fn take_ids(&mut self, signature: ModelSignature<'_>, keep: &[String]) -> Option<StringArray> {
        if signature.ignored_column.is_some() {
            self.take_ids(ids::of_ignored(signature), keep);
        }
        let at = ids::position(signature, self.names().iter().map(String::as_str))?;
        if ids::is_needed(signature, keep) || self.columns.len() == 1 {
            return Some(to_ids(self.columns[at].clone()));
        }
        self.names.as_mut()?.remove(at);
        Some(to_ids(self.columns.remove(at)))
    }

    /// Removes the columns that only other versions of the deployment use.
    pub(crate) fn remove_trial_columns(&mut self, signature: ModelSignature<'_>, keep: &[String]) {
        let Some(names) = &mut self.names else { return };
        for ignored in trial_columns::among(signature, &mut names.iter().map(String::as_str), keep) {
            if let Some(at) = names.iter().position(|name| *name == ignored) {
                names.remove(at);
                self.columns.remove(at);
            }
        }
    }

    /// Returns each column with its name. A column without one is named after its position.
    pub(crate) fn into_columns(self) -> impl Iterator<Item = (String, Vec<Datum<'a>>)> {
        let positions = || (0..self.columns.len()).map(|position| position.to_string()).collect();
        self.names.unwrap_or_else(positions).into_iter().zip(self.columns)
    }

    /// Gives the columns these names if they have none. A frame without columns gets empty ones.
    pub(crate) fn or_named(mut self, names: impl ExactSizeIterator<Item = String>) -> Result<Self, Problem> {
        if self.columns.is_empty() {
            self.columns.resize(names.len(), Vec::new());
        } else if self.names.is_some() {
            return Ok(self);
        }
        let names: Vec<String> = names.collect();
        if names.len() != self.columns.len() {
            let detail = format!(
                "each row has {} values, but the model takes {}: send one array per row with the values of {}",
                self.columns.len(),
                names.len(),
                names.join(", ")
            );
            return Err(Problem::of(ErrorCode::MissingColumn, detail));
        }
        Ok(Self { names: Some(names), ..self })
    }

    /// Adds missing values for each of `required` that is absent. Fails on any other column that is not in `allowed`,
    /// because it may be a misspelling.
    pub(crate) fn completed(mut self, required: &[String], allowed: &[String]) -> Result<Self, Problem> {
        let mut names = self.names.take().unwrap_or_default();
        let mut absent: BTreeSet<&String> = required.iter().collect();
        for name in &names {
            if !absent.remove(name) && !allowed.contains(name) {
                let detail = format!("the model has no column {}: use {}", quote(name), required.join(", "));
                return Err(Problem::of(ErrorCode::UnknownColumn, detail).at(None, Some(name)));
            }
        }
        let rows = self.columns.first().map_or(0, Vec::len);
        names.extend(absent.into_iter().cloned());
        check_size(rows, names.len())?;
        self.columns.resize(names.len(), vec![Datum::Null; rows]);
        Ok(Self { names: Some(names), ..self })
    }

    /// Returns the features that `model` uses. Unnamed columns must be all its features, in training order.
    pub(crate) fn into_features(self, model: &Model) -> Result<Self, Problem> {
        let mut frame = self.or_named(model.features.iter().map(|(name, _)| name.clone()))?;
        let names: Vec<&str> = frame.names().iter().map(String::as_str).collect();
        let positions = model.find_inputs(&names)?;
        let used =
            model.pipeline.columns().iter().enumerate().filter(|(_, feature)| feature.code.width() > 0);
        let mut names = Vec::with_capacity(positions.len());
        let mut columns = Vec::with_capacity(positions.len());
        for ((at, feature), position) in used.zip(positions) {
            let mut values = mem::take(&mut frame.columns[position]);
            // An imported model follows its library's rules. CatBoost does not list its categories, which may include `nan`.
            let is_verbatim = model.is_imported() && feature.r#type == ColumnType::Text;
            for value in &mut values {
                if !is_verbatim
                    && matches!(value, Datum::Text(text) if stands_for_missing(text, model.pipeline.categories(at)))
                {
                    *value = Datum::Null;
                }
            }
            names.push(feature.name.clone());
            columns.push(values);
        }
        Ok(Self { names: Some(names), columns })
    }

    /// Returns the raw columns that a feature set needs.
    pub(crate) fn into_raw_columns(self, feature_set: &FeatureTransform) -> Result<Self, Problem> {
        let wanted: Vec<String> = feature_set.required.iter().map(|input| input.name.clone()).collect();
        let mut frame = self.or_named(wanted.iter().cloned())?;
        let names: Vec<&str> = frame.names().iter().map(String::as_str).collect();
        for (input, position) in feature_set.required.iter().zip(find_columns(&wanted, &names)?) {
            let is_missing = |text: &str| {
                PYTHON_MISSING.contains(&text) && !input.literals.iter().any(|literal| literal == text)
            };
            let values = frame.columns[position].iter_mut();
            values
                .filter(|value| matches!(value, Datum::Text(text) if is_missing(text)))
                .for_each(|value| *value = Datum::Null);
        }
        frame.into_selection(&wanted)
    }

    /// Returns the columns with these names.
    pub(crate) fn into_selection(mut self, wanted: &[String]) -> Result<Self, Problem> {
        let names: Vec<&str> = self.names().iter().map(String::as_str).collect();
        let positions = find_columns(wanted, &names)?;
        let columns = positions.into_iter().map(|position| mem::take(&mut self.columns[position])).collect();
        Ok(Self { names: Some(wanted.into()), columns })
    }

    /// Decodes the values, each by its own type.
    pub(crate) fn decode(self, decoder: &RowDecoder, keep: &[String]) -> Result<DecodedRows, Problem> {
        let mut columns: Vec<_> = self.into_columns().collect();
        columns.iter_mut().try_for_each(|(name, values)| normalize_column(name, values))?;
        let arrays = columns.iter().map(|(name, values)| Some((name.clone(), to_array(values)?)));
        if let Some(arrays) = arrays.collect() {
            return Ok(decoder.decode_batch(&to_batch(arrays)?, 0)?);
        }
        let named = decoder.with_names(columns.iter().map(|(name, _)| name.as_str()));
        let decoder = named.as_ref().unwrap_or(decoder);
        if !decoder.has_names() {
            let (names, columns) = columns.into_iter().unzip();
            return Ok(decoder.decode_batch(&Self { names: Some(names), columns }.into_batch()?, 0)?);
        }
        // An array has one type, and a number that became a string would be parsed in the training file's format.
        let mut rows = vec![Map::new(); columns[0].1.len()];
        for (name, values) in &columns {
            for (row, value) in rows.iter_mut().zip(values) {
                row.insert(name.clone(), serde_json::to_value(value).unwrap_or(Value::Null));
            }
        }
        Ok(decoder.decode_json(&rows, keep)?)
    }

    /// Returns all columns without decoding them. One that has values of several types becomes text.
    pub(crate) fn into_batch(self) -> Result<RecordBatch, Problem> {
        let array = |(name, mut values): (String, Vec<_>)| {
            normalize_column(&name, &mut values)?;
            let as_text = || -> ArrayRef { Arc::new(values.iter().map(to_text).collect::<StringArray>()) };
            Ok((name, to_array(&values).unwrap_or_else(as_text)))
        };
        to_batch(self.into_columns().map(array).collect::<Result<_, Problem>>()?)
    }
}

/// Converts values to IDs. Anything but a scalar is missing.
pub(crate) fn to_ids(values: Vec<Datum<'_>>) -> StringArray {
    let to_id = |mut value: Datum<'_>| {
        normalize(&mut value).ok()?;
        to_text(&value).map(Cow::into_owned)
    };
    values.into_iter().map(to_id).collect()
}

fn no_columns() -> Problem {
    Problem::of(ErrorCode::EmptyRow, "the rows have no columns")
}

/// Fails if a table of this size is too large.
pub(crate) fn check_size(rows: usize, columns: usize) -> Result<(), Problem> {
    let max_columns = Limits::default().max_columns;
    if columns > max_columns {
        return Err(Problem::of(
            ErrorCode::TooManyColumns,
            format!("the request has more than {max_columns} columns"),
        ));
    }
    if rows.saturating_mul(columns) > MAX_VALUES {
        return Err(too_large(&format!("the request has more than {MAX_VALUES} values")));
    }
    Ok(())
}

/// Returns `true` if `text` is one of [`PYTHON_MISSING`], and not a category of the feature.
fn stands_for_missing(text: &str, categories: &[String]) -> bool {
    PYTHON_MISSING.contains(&text)
        && categories.binary_search_by(|category| category.as_str().cmp(text)).is_err()
}

fn to_batch(arrays: Vec<(String, ArrayRef)>) -> Result<RecordBatch, Problem> {
    if arrays.is_empty() {
        return Err(no_columns());
    }
    RecordBatch::try_from_iter(arrays).map_err(|error| Problem::internal(error.to_string()))
}

fn normalize_column(name: &str, values: &mut [Datum<'_>]) -> Result<(), Problem> {
    for (row, value) in (1..).zip(values) {
        normalize(value).map_err(|code| {
            let detail = format!(
                "row {row}, column {}: {} is not a finite number, a string, a boolean or null",
                quote(name),
                value.describe()
            );
            Problem::of(code, detail).at(Some(row), Some(name))
        })?;
    }
    Ok(())
}

/// Converts a column to the narrowest type that holds its values, or returns `None` if they have several types.
fn to_array(values: &[Datum<'_>]) -> Option<ArrayRef> {
    let all =
        |is_type: fn(&Datum<'_>) -> bool| values.iter().all(|value| *value == Datum::Null || is_type(value));
    let cells = values.iter();
    // Numbers come first, so that a column of missing values is numeric, as in pandas.
    Some(if all(|value| matches!(value, Datum::Integer(_))) {
        let integer = |value: &Datum<'_>| if let Datum::Integer(value) = value { Some(*value) } else { None };
        Arc::new(cells.map(integer).collect::<Int64Array>())
    } else if all(|value| value.as_f64().is_some()) {
        Arc::new(cells.map(Datum::as_f64).collect::<Float64Array>())
    } else if all(|value| matches!(value, Datum::Bool(_))) {
        let boolean = |value: &Datum<'_>| if let Datum::Bool(value) = value { Some(*value) } else { None };
        Arc::new(cells.map(boolean).collect::<BooleanArray>())
    } else if all(|value| matches!(value, Datum::Text(_))) {
        Arc::new(cells.map(to_text).collect::<StringArray>())
    } else {
        return None;
    })
}

/// Unwraps an array of one value, and turns NaN and the empty string into null. Fails with an error code.
fn normalize(value: &mut Datum<'_>) -> Result<(), ErrorCode> {
    if let Datum::Array(items) = value
        && items.len() == 1
    {
        *value = items.pop().unwrap_or_default();
    }
    match value {
        Datum::Float(number) if number.is_nan() => *value = Datum::Null,
        Datum::Text(text) if text.is_empty() => *value = Datum::Null,
        Datum::Float(number) if number.is_infinite() => return Err(ErrorCode::NotFinite),
        Datum::Array(_) | Datum::Object(_) => return Err(ErrorCode::WrongType),
        Datum::Null
        | Datum::Bool(_)
        | Datum::Integer(_)
        | Datum::Unsigned(_)
        | Datum::Float(_)
        | Datum::Text(_) => {}
    }
    Ok(())
}

fn to_text<'d>(value: &'d Datum<'_>) -> Option<Cow<'d, str>> {
    match value {
        Datum::Null | Datum::Array(_) | Datum::Object(_) => None,
        Datum::Text(text) => Some(Cow::Borrowed(text)),
        Datum::Bool(_) | Datum::Integer(_) | Datum::Unsigned(_) | Datum::Float(_) => {
            Some(value.describe().into())
        }
    }
}
