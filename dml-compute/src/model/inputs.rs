//! The columns that a model needs, and reading them from files.

use std::{collections::BTreeSet, sync::Arc};

use arrow_array::{ArrayRef, RecordBatch, StringArray, cast::AsArray};
use arrow_schema::{Field, Schema};
use dml_core::ColumnType;

use super::{Model, signature_of};
use crate::{
    preprocess::pipeline::EncodedFeature,
    table::{
        self, CategoriesByValue, Location, ReadOptions, RowDecoder, TableError, TableReader, column_type,
        match_names,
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
        match_names(&names, columns)[0].filter(|_| !self.target.is_empty())
    }

    /// Returns a reader that decodes rows by the model's [signature](Self::signature). To read many files, reuse it.
    pub fn reader(&self, options: ReadOptions) -> TableReader {
        reader_for(&[self], options)
    }

    /// Returns each feature that affects predictions, with its categories.
    pub(super) fn used_features(&self) -> impl Iterator<Item = (&EncodedFeature, &[String])> {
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
    let by_value = CategoriesByValue::new(categories, found);
    let mut restored = Vec::with_capacity(values.iter().len());
    for (row, text) in (1..).zip(values) {
        let category = text.map(|text| by_value.find(text)).transpose();
        restored.push(category.map_err(|texts| TableError::Ambiguous {
            place: Location { row: Some(row), line: None, column: Some(name.into()) },
            value: text.unwrap_or_default().into(),
            texts,
        })?);
    }
    Ok(restored.into())
}

/// Returns a reader for the features of all `models`, such as the members of an ensemble. See [`Model::reader`].
pub fn reader_for(models: &[&Model], options: ReadOptions) -> TableReader {
    RowDecoder::new(signature_of(models), options).reader()
}
