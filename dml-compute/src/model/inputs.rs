//! The columns that a model needs, and reading them from files and from JSON rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use arrow_array::{ArrayRef, RecordBatch, StringArray, cast::AsArray};
use arrow_schema::{Field, Schema};
use dml_core::ColumnType;
use serde_json::{Map, Value};

use super::Model;
use crate::{
    pipeline::EncodedFeature,
    table::{
        self, ExpectedColumn, Location, MISSING_MARKERS, NameIndex, ReadOptions, TableError, TableReader,
        canonical_texts, column_type, match_names,
    },
};

impl Model {
    /// Returns the names and types of all features. They match the training table, except that integer columns
    /// accept any number.
    pub fn inputs(&self) -> Vec<(String, ColumnType)> {
        self.features.iter().map(|(name, r#type)| (name.clone(), input_type(*r#type))).collect()
    }

    /// Returns the [inputs](Self::inputs) that affect predictions. A table need not have the others.
    pub fn required_inputs(&self) -> Vec<(String, ColumnType)> {
        self.used_features().map(|(feature, _)| (feature.name.clone(), input_type(feature.r#type))).collect()
    }

    /// Returns the position among `columns` of each of [`Self::required_inputs`]. Names may differ in case, spacing
    /// and Unicode form.
    pub fn find_inputs(&self, columns: &[&str]) -> Result<Vec<usize>, TableError> {
        let names: Vec<String> = self.used_features().map(|(feature, _)| feature.name.clone()).collect();
        // A column that bears the exact name of another of the model's columns is not a misspelled feature.
        let unused = self.pipeline.ignored().map(|(name, _)| name).chain([self.target.as_str()]);
        let unused: BTreeSet<&str> = unused.collect();
        let candidates: Vec<&str> =
            columns.iter().map(|name| if unused.contains(name) { "" } else { name }).collect();
        table::find_columns(&names, &candidates).map_err(|mut error| {
            if let TableError::MissingColumns { found, .. } = &mut error {
                *found = columns.iter().map(|name| (*name).into()).collect();
            }
            error
        })
    }

    /// Returns the position of the target among `columns`.
    pub fn find_target(&self, columns: &[&str]) -> Option<usize> {
        let features = self.features.iter().map(|(name, _)| name.as_str());
        let names: Vec<&str> = [self.target.as_str()].into_iter().chain(features).collect();
        match_names(&names, columns)[0]
    }

    /// Returns a reader that parses each feature as the type it had in training, and leaves out no row.
    pub fn reader(&self, options: ReadOptions) -> TableReader {
        reader_for(&[self], options)
    }

    /// Returns each feature that affects predictions, with its categories.
    fn used_features(&self) -> impl Iterator<Item = (&EncodedFeature, &[String])> {
        let features = self.pipeline.columns().iter().enumerate();
        features
            .filter(|(_, feature)| feature.code.width() > 0)
            .map(|(at, feature)| (feature, self.pipeline.categories(at)))
    }

    /// Selects the required columns and casts them to their training types.
    pub(super) fn cast_inputs(&self, batch: &RecordBatch) -> Result<RecordBatch, TableError> {
        let positions = self.find_inputs(&column_names(batch))?;
        let inputs = self.required_inputs();
        let found: Vec<ArrayRef> = positions.into_iter().map(|at| Arc::clone(batch.column(at))).collect();
        let fields = inputs
            .iter()
            .zip(&found)
            .map(|((name, _), array)| Field::new(name, array.data_type().clone(), true));
        let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
        let selected = RecordBatch::try_new(schema, found.clone()).map_err(std::io::Error::other)?;
        let cast = table::cast(&selected, &inputs)?;
        let mut arrays = cast.columns().to_vec();
        for (((feature, categories), array), found) in self.used_features().zip(&mut arrays).zip(found) {
            if let Some(found) = column_type(found.data_type())
                && feature.r#type == ColumnType::Text
                && found != ColumnType::Text
            {
                *array = Arc::new(restore_spellings(&feature.name, categories, array.as_string(), found)?);
            }
        }
        Ok(RecordBatch::try_new(cast.schema(), arrays).expect("column lengths are unchanged"))
    }
}

fn input_type(r#type: ColumnType) -> ColumnType {
    if r#type == ColumnType::Integer { ColumnType::Float } else { r#type }
}

pub(super) fn column_names(batch: &RecordBatch) -> Vec<&str> {
    batch.schema_ref().fields().iter().map(|field| field.name().as_str()).collect()
}

/// Maps the values of a text feature that arrived as another type back to the categories that parse to them: for
/// example, 250.1 to `250.10`.
fn restore_spellings(
    name: &str,
    categories: &[String],
    values: &StringArray,
    found: ColumnType,
) -> Result<StringArray, TableError> {
    let mut by_value: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (category, canonical) in categories.iter().zip(canonical_texts(categories, found)) {
        if let Some(canonical) = canonical {
            by_value.entry(canonical).or_default().push(category);
        }
    }
    let category = |(row, text): (u64, Option<&str>)| match text.and_then(|text| by_value.get(text)) {
        None => Ok(text.map(String::from)),
        Some(one) if one.len() == 1 => Ok(Some(one[0].into())),
        // `1` and `true` both parse to 1, but only one of them is its spelling.
        Some(several) if text.is_some_and(|text| is_sole_spelling(text, several)) => {
            Ok(text.map(String::from))
        }
        Some(several) => Err(TableError::Ambiguous {
            place: Location { row: Some(row), line: None, column: Some(name.into()) },
            value: text.unwrap_or_default().into(),
            texts: several.iter().copied().map(Into::into).collect(),
        }),
    };
    (1..).zip(values).map(category).collect()
}

/// Returns true if `text` is among `categories`, and no other is the same plain number or boolean.
fn is_sole_spelling(text: &str, categories: &[&str]) -> bool {
    let is_alike = |other: &&&str| {
        other.eq_ignore_ascii_case(text)
            || other.parse::<f64>().is_ok_and(|number| text.parse() == Ok(number))
    };
    categories.contains(&text) && categories.iter().filter(is_alike).count() == 1
}

/// Returns a reader for the features of all `models`, such as the members of an ensemble. See [`Model::reader`].
pub fn reader_for(models: &[&Model], options: ReadOptions) -> TableReader {
    let markers = |values: &[String]| -> Vec<&'static str> {
        MISSING_MARKERS.iter().copied().filter(|marker| values.iter().any(|value| value == marker)).collect()
    };
    let features =
        models.iter().flat_map(|model| model.used_features()).map(|(feature, categories)| ExpectedColumn {
            name: feature.name.clone(),
            required_type: Some(input_type(feature.r#type)),
            was_integer: feature.r#type == ColumnType::Integer,
            known_markers: markers(categories),
        });
    let targets = models.iter().map(|model| ExpectedColumn {
        name: model.target.clone(),
        required_type: None,
        was_integer: false,
        known_markers: markers(&model.classes),
    });
    // An evaluation uses the sample weights if the table has them.
    let weights = models.iter().filter_map(|model| dml_core::Recipe::from_params(&model.params)?.weight);
    let weights = weights.map(|name| ExpectedColumn {
        name,
        required_type: None,
        was_integer: false,
        known_markers: markers(&[]),
    });
    let mut seen = BTreeSet::new();
    let expected =
        features.chain(targets).chain(weights).filter(|column| seen.insert(column.name.clone())).collect();
    let ignored =
        models.iter().take(1).flat_map(|model| model.pipeline.ignored()).map(|(name, _)| name.into());
    TableReader::new(options).expecting(expected, ignored.collect())
}

/// Converts JSON rows to a batch for `models`, which must have the same features. Also returns the columns `keep`,
/// which need not be features.
///
/// Keys may differ from the features in case and spacing, and any other key is an error. The values of features that no
/// model uses are not parsed.
pub fn rows_from_json(
    models: &[&Model],
    mut rows: Vec<Map<String, Value>>,
    keep: &[String],
) -> Result<(RecordBatch, RecordBatch), TableError> {
    let Some(first) = models.first() else { return Err(TableError::EmptyFile) };
    let kept = kept_columns(&rows, keep)?;
    let inputs = first.inputs();
    let is_used = |at: usize| {
        models
            .iter()
            .any(|model| model.pipeline.columns().get(at).is_some_and(|feature| feature.code.width() > 0))
    };
    let unused: Vec<&String> =
        inputs.iter().enumerate().filter(|(at, _)| !is_used(*at)).map(|(_, (name, _))| name).collect();
    let mut index = None;
    for row in &mut rows {
        if inputs.iter().filter(|(name, _)| row.contains_key(name)).count() < row.len() {
            let index =
                index.get_or_insert_with(|| NameIndex::new(inputs.iter().map(|(name, _)| name.as_str())));
            for key in row.keys().cloned().collect::<Vec<_>>() {
                match index.find(&key).map(|at| &inputs[at].0) {
                    Some(name) if !row.contains_key(name) => {
                        let value = row.remove(&key).unwrap_or_default();
                        row.insert(name.clone(), value);
                    }
                    None if keep.contains(&key) => drop(row.remove(&key)),
                    Some(_) | None => {}
                }
            }
        }
        for name in &unused {
            row.get_mut(*name).map(Value::take);
        }
    }
    Ok((table::from_json_rows(&rows, &inputs)?, kept))
}

fn kept_columns(rows: &[Map<String, Value>], keep: &[String]) -> Result<RecordBatch, TableError> {
    let is_absent = |name: &&String| !rows.is_empty() && rows.iter().all(|row| !row.contains_key(*name));
    let missing: Vec<String> = keep.iter().filter(is_absent).cloned().collect();
    if !missing.is_empty() {
        return Err(TableError::MissingColumns { missing, found: rows[0].keys().cloned().collect() });
    }
    let kept = |row: &Map<String, Value>| {
        keep.iter().map(|name| (name.clone(), row.get(name).cloned().unwrap_or_default())).collect()
    };
    let columns: Vec<_> = keep.iter().map(|name| (name.clone(), ColumnType::Text)).collect();
    table::from_json_rows(&rows.iter().map(kept).collect::<Vec<_>>(), &columns)
}
