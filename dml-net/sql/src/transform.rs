//! Applying one version of a feature set to raw rows, for training or for a model.

mod failed_rows;

use std::{collections::BTreeSet, sync::Arc};

use arrow_array::{ArrayRef, BooleanArray, RecordBatch, new_null_array};
use arrow_schema::DataType;
use dml_compute::table::{self, BadRows, InputColumn, InputFormats, InputSignature, Note, find_columns};
use dml_core::ColumnType;
use dml_net_protocol::problem::Problem;

use crate::{
    feature_set::{Dependencies, FeatureSet, bad_feature_set},
    limits::on_query_thread,
    marker::FeatureSetVersion,
    values::{has_only_partial_dates, table_problem},
};

/// The number of a dataset's rows that are transformed at once.
const SLICE_ROWS: usize = 4096;

/// A checked feature set, and the raw columns that its user cannot do without.
#[doc(hidden)]
#[derive(Clone)]
pub struct FeatureTransform {
    set: FeatureSet,
    pub version: FeatureSetVersion,
    dependencies: Vec<Dependencies>,
    /// The columns that raw rows must have, in the order of the definition.
    pub required: Vec<InputColumn>,
    /// The signature by which raw rows are decoded.
    pub signature: Arc<InputSignature>,
    has_formats: bool,
    /// True if the rows are for a model, and not for training one.
    is_for_prediction: bool,
    /// The column that is copied from the raw rows if they lack its inputs.
    target: Option<String>,
}

impl FeatureTransform {
    /// Prepares a feature set for a model that has the features `used`, or else for training, which needs all
    /// computed columns. This blocks.
    pub fn new(
        set: FeatureSet,
        version: FeatureSetVersion,
        used: Option<&BTreeSet<String>>,
        formats: &InputFormats,
    ) -> Result<Self, Problem> {
        let dependencies = on_query_thread(|| set.dependencies())?;
        let needed = set.outputs.iter().zip(&dependencies).filter(|(output, dependencies)| {
            used.map_or(dependencies.is_computed, |used| used.contains(&output.name))
        });
        let positions: BTreeSet<usize> =
            needed.flat_map(|(_, dependencies)| &dependencies.inputs).copied().collect();
        let required: Vec<_> = positions.into_iter().map(|position| set.inputs[position].clone()).collect();
        let is_required = |name: &str| required.iter().any(|input| input.name == name);
        let mut signature = InputSignature::of_columns(&set.inputs, is_required, formats);
        signature.parses_optional = true;
        Ok(Self {
            set,
            version,
            dependencies,
            required,
            signature: signature.into(),
            has_formats: !formats.is_empty(),
            is_for_prediction: used.is_some(),
            target: None,
        })
    }

    /// Returns the transform for training a successor of this one's model. It requires the same inputs and no others,
    /// because a prediction log has only those and the `target`.
    pub fn for_training(&self, target: &str) -> Self {
        Self { is_for_prediction: false, target: Some(target.into()), ..self.clone() }
    }

    /// Returns `true` if an output is computed from the input of the same name.
    pub fn replaces(&self, name: &str) -> bool {
        let mut outputs = self.set.outputs.iter().zip(&self.dependencies);
        outputs.any(|(output, dependencies)| {
            let reads_itself = || dependencies.inputs.iter().any(|input| self.inputs()[*input].name == name);
            output.name == name && dependencies.is_computed && reads_itself()
        })
    }

    /// Returns all columns that raw rows may have.
    pub fn inputs(&self) -> &[InputColumn] {
        &self.set.inputs
    }

    pub fn is_required(&self, name: &str) -> bool {
        self.required.iter().any(|column| column.name == name)
    }

    /// Returns a warning if rows with these columns were decoded as raw rows, although they are derived ones.
    pub fn warning<'a>(&self, columns: impl IntoIterator<Item = &'a str>) -> Option<Note> {
        let message = "these rows are the output of a feature set, but were read with the formats and missing \
                       markers of its input; predict the raw rows, or the derived dataset";
        (self.has_formats && FeatureSetVersion::find(columns).is_some())
            .then(|| Note::warning("conflicting-formats", message))
    }

    /// Returns `true` if a table with these columns is already the output of this version. Fails if it is the output
    /// of another.
    pub fn is_applied<'a>(&self, columns: impl IntoIterator<Item = &'a str>) -> Result<bool, Problem> {
        match FeatureSetVersion::find(columns) {
            Some(found) if found != self.version => Err(bad_feature_set(format!(
                "the rows are the output of the feature set {found}, not of {}: use the raw rows",
                self.version
            ))),
            found => Ok(found.is_some()),
        }
    }

    /// Returns the features of `rows`, followed by the marker. Rows that have the marker are returned unchanged.
    ///
    /// An output is omitted if it is not required and an input of it is absent, as the target is in a prediction.
    /// `rows_before` is added to the row number in an error. This blocks.
    pub fn apply(&self, rows: &RecordBatch, rows_before: u64) -> Result<RecordBatch, Problem> {
        let names: Vec<&str> = rows.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        if self.is_applied(names.iter().copied())? {
            return Ok(rows.clone());
        }
        let inputs = self.input_arrays(rows, &names, rows_before)?;
        let or_nulls = |input: &Option<ArrayRef>| input.clone().unwrap_or_else(|| missing_values(rows));
        let arrays: Vec<ArrayRef> = inputs.iter().map(or_nulls).collect();
        let computed = on_query_thread(|| self.set.run(&arrays, rows.num_rows(), rows_before))?;
        let types = self.output_types(&arrays);
        let computed = computed.finish(&types, rows_before)?;

        let mut columns: Vec<(String, ArrayRef, bool)> = Vec::new();
        for (((name, _), array), dependencies) in
            types.into_iter().zip(computed.columns()).zip(&self.dependencies)
        {
            if dependencies.inputs.iter().all(|input| inputs[*input].is_some()) {
                // An optional column may not have been converted, and passes through as it was given.
                let is_copy = |input: &usize| !dependencies.is_computed && self.inputs()[*input].name == name;
                let is_optional = self.is_for_prediction && !self.is_required(&name);
                let given = rows
                    .column_by_name(&name)
                    .filter(|_| is_optional && dependencies.inputs.iter().any(is_copy));
                columns.push((name, given.unwrap_or(array).clone(), true));
            }
        }
        if let Some(target) = &self.target
            && columns.iter().all(|(name, ..)| name != target)
            && let Ok(found) = find_columns(std::slice::from_ref(target), &names)
        {
            columns.push((target.clone(), rows.column(found[0]).clone(), true));
        }
        if self.is_for_prediction {
            // The other raw columns stay, so that they can be copied beside the predictions.
            let outputs: BTreeSet<&str> =
                self.set.outputs.iter().map(|output| output.name.as_str()).collect();
            let others = names.iter().zip(rows.columns()).filter(|(name, _)| !outputs.contains(**name));
            columns.extend(others.map(|(name, array)| ((*name).into(), array.clone(), true)));
        }
        columns.push((
            self.version.marker(),
            Arc::new(BooleanArray::from(vec![true; rows.num_rows()])),
            true,
        ));
        RecordBatch::try_from_iter_with_nullable(columns)
            .map_err(|error| Problem::internal(error.to_string()))
    }

    /// Like [`Self::apply`], for a chunk of a dataset. Passes the result to `sink` in parts, and advances `rows_before`.
    pub fn apply_in_slices(
        &self,
        rows: &RecordBatch,
        rows_before: &mut u64,
        bad_rows: BadRows,
        sink: &mut dyn FnMut(RecordBatch) -> Result<(), Problem>,
    ) -> Result<(), Problem> {
        if *rows_before == 0 {
            self.check_text_inputs(rows)?;
        }
        // A table without rows still has columns.
        for start in (0..rows.num_rows().max(1)).step_by(SLICE_ROWS) {
            let slice = rows.slice(start, SLICE_ROWS.min(rows.num_rows() - start));
            let features = match bad_rows == BadRows::Mark {
                true => self.apply_marking(&slice, *rows_before)?,
                false => self.apply(&slice, *rows_before)?,
            };
            sink(features)?;
            *rows_before += slice.num_rows() as u64;
        }
        Ok(())
    }

    /// Fails if an upload turned the strings that the query expects, such as `2019-02`, into dates.
    fn check_text_inputs(&self, rows: &RecordBatch) -> Result<(), Problem> {
        for input in self.required.iter().filter(|input| input.r#type == ColumnType::Text) {
            let name = &input.name;
            let Some(values) = rows.column_by_name(name) else { continue };
            if values.null_count() < values.len() && has_only_partial_dates(values) {
                return Err(bad_feature_set(format!(
                    "the feature set {} needs '{name}' as text, but the dataset has it as months or times of day: \
                     upload the file with the type text for this column",
                    self.version
                )));
            }
        }
        Ok(())
    }

    fn output_types(&self, arrays: &[ArrayRef]) -> Vec<(String, ColumnType)> {
        let types = self.set.outputs.iter().zip(&self.dependencies).map(|(output, dependencies)| {
            // A model accepts any number for a feature that had integers in training.
            let has_floats = dependencies.inputs.iter().any(|input| arrays[*input].data_type().is_floating());
            let is_widened = output.r#type == ColumnType::Integer && !dependencies.is_computed && has_floats;
            (output.name.clone(), if is_widened { ColumnType::Float } else { output.r#type })
        });
        types.collect()
    }

    /// Returns the values of each input in its declared type, or `None` if the rows lack an optional one.
    fn input_arrays(
        &self,
        rows: &RecordBatch,
        names: &[&str],
        rows_before: u64,
    ) -> Result<Vec<Option<ArrayRef>>, Problem> {
        let required: Vec<String> = self.required.iter().map(|input| input.name.clone()).collect();
        // A column with the exact name of an optional input is not a misspelling of a required one.
        let is_optional =
            |name: &str| !self.is_required(name) && self.inputs().iter().any(|input| input.name == name);
        let candidates: Vec<&str> =
            names.iter().map(|name| if is_optional(name) { "" } else { name }).collect();
        let found = find_columns(&required, &candidates).map_err(|mut error| {
            if let table::TableError::MissingColumns { found, .. } = &mut error {
                *found = names.iter().map(|name| (*name).into()).collect();
            }
            let problem = Problem::from(error);
            Problem {
                detail: format!("the feature set {} needs more columns: {}", self.version, problem.detail),
                ..problem
            }
        })?;
        let array = |input: &InputColumn| {
            let required_at = required.iter().position(|name| *name == input.name).map(|index| found[index]);
            let Some(position) = required_at.or_else(|| names.iter().position(|name| *name == input.name))
            else {
                return Ok(None);
            };
            match convert(rows.column(position), input, rows_before) {
                // A column that the model does not need must not fail a prediction.
                Err(_) if self.is_for_prediction && required_at.is_none() => Ok(Some(missing_values(rows))),
                converted => converted.map(Some),
            }
        };
        self.inputs().iter().map(array).collect()
    }
}

fn missing_values(rows: &RecordBatch) -> ArrayRef {
    new_null_array(&DataType::Int64, rows.num_rows())
}

fn convert(values: &ArrayRef, input: &InputColumn, rows_before: u64) -> Result<ArrayRef, Problem> {
    if table::column_type(values.data_type()) == Some(input.r#type) {
        return Ok(values.clone());
    }
    let column = RecordBatch::try_from_iter([(&input.name, values.clone())])
        .map_err(|error| Problem::internal(error.to_string()))?;
    let cast = table::cast(&column, &[(input.name.clone(), input.accepted_type())]);
    Ok(cast.map_err(|error| table_problem(error, rows_before))?.column(0).clone())
}
