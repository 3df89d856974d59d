//! The stored rows of a task as the queries of its model.

use arrow_array::RecordBatch;
use dml_compute::table::{self, BadRows, Note, ReadOptions, RowErrors};
use dml_net_protocol::{problem::Problem, remedies::Interface};
use dml_net_sql::FeatureSetVersion;

use super::{pipeline::InferencePipeline, task_input::TaskInput};

/// Rows that are divided into those that a model can take and those that could not be read.
#[doc(hidden)]
pub struct TaskRows {
    pub valid: RecordBatch,
    pub(super) errors: RowErrors,
    pub(super) notes: Vec<Note>,
}

impl TaskRows {
    /// Decodes rows of a task's input. Blocks.
    pub fn decode(
        model: &InferencePipeline,
        input: &TaskInput,
        stored: &RecordBatch,
    ) -> Result<Self, Problem> {
        let signature = model.signature();
        let names = stored.schema_ref().fields().iter().map(|field| field.name().as_str());
        let is_derived = FeatureSetVersion::find(names).is_some() && signature.feature_set.is_some();
        // Files were decoded at submission, and the signature of a feature set describes only its raw rows.
        let (rows, notes) = if input.dataset.is_some() && signature.table.is_some() && !is_derived {
            let options = ReadOptions::from_pairs(input.missing.iter().map(|marker| ("missing", marker)))?;
            let decoder = signature.decoder(options).with_bad_rows(BadRows::Mark);
            let decoded = decoder.decode_batch(&input.text_inputs.apply(stored), 0)?;
            (decoded.rows, Interface::without_options().notes(&decoded.notes))
        } else {
            (stored.clone(), Vec::new())
        };
        let (valid, errors) = RowErrors::split(&rows);
        Ok(Self { valid: model_columns(model, valid, &input.keep), errors, notes })
    }
}

/// Returns the columns to pass to a model. One that takes its columns by position must not get those to keep.
fn model_columns(model: &InferencePipeline, mut rows: RecordBatch, keep: &[String]) -> RecordBatch {
    if model.signature().columns.is_none() {
        let schema = rows.schema();
        let names: Vec<&str> = schema.fields().iter().map(|field| field.name().as_str()).collect();
        let kept = table::find_columns(keep, &names).unwrap_or_default();
        (0..names.len()).rev().filter(|at| kept.contains(at)).for_each(|at| drop(rows.remove_column(at)));
    }
    rows
}
