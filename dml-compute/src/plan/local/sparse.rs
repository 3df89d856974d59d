//! A local table whose features are a sparse matrix. See [`SparseFeatures`].

use std::sync::Arc;

use dml_compute_learners::{Moments, SparseMatrix};
use dml_core::{Column, ColumnType, Dataset, ErrorCode, Plan, Summary, Task, TrainingSpec};

use super::{LocalTable, PlanError, numbered_key};
use crate::{
    MemoryInputs,
    engine::SparseFeatures,
    table::{CHUNK_CELLS, Limits, concat, decode_shared, encode},
};

impl LocalTable {
    /// Puts the columns of a matrix before those of this table. Of such a table, only [`Self::fit`] can make a model, and
    /// it fails with `bad-recipe` if the request needs dense rows.
    pub fn with_sparse_features(
        mut self,
        names: Vec<String>,
        matrix: Arc<SparseMatrix>,
    ) -> Result<Self, PlanError> {
        let is_complete = self.summary.columns.iter().all(|column| column.nulls == 0);
        if !is_complete || (matrix.rows() as u64, matrix.width()) != (self.summary.rows, names.len()) {
            return Err(PlanError::internal(
                "a sparse matrix needs a name for each column and a target for each row",
            ));
        }
        self.sparse = Some(Arc::new(SparseFeatures { names, matrix }));
        Ok(self)
    }

    /// Returns inputs with the features and the other columns, and the description of the whole table for planning.
    pub(super) fn store_sparse(
        &self,
        features: &Arc<SparseFeatures>,
        task: Option<Task>,
    ) -> Result<(MemoryInputs, Arc<Dataset>), PlanError> {
        let mut chunks = self.chunks.clone();
        let width = features.names.len() + self.summary.columns.len();
        // The mean of a target is summed by chunk, so the chunks must be those of the dense table, if there can be one.
        if task != Some(Task::Classification) && width <= Limits::default().max_columns {
            let batches: Vec<_> =
                chunks.drain(..).map(|(_, bytes)| decode_shared(bytes)).collect::<Result<_, _>>()?;
            let all = concat(&batches);
            let chunk_rows = CHUNK_CELLS.div_ceil(width);
            for first in (0..all.num_rows()).step_by(chunk_rows) {
                let rows = chunk_rows.min(all.num_rows() - first);
                chunks.push((rows as u64, encode(&all.slice(first, rows)).into()));
            }
        }
        let mut inputs = MemoryInputs::default();
        let stored = inputs.put_chunks(chunks, self.summary.columns.clone(), numbered_key);
        inputs.sparse = Some(Arc::clone(features));
        let mut columns = summarize(features);
        columns.extend(stored.columns.iter().cloned());
        Ok((inputs, Arc::new(Dataset { rows: stored.rows, columns, chunks: stored.chunks.clone() })))
    }
}

/// Returns the plan that runs on the stored columns of `dataset`, or an error if the fit needs dense rows.
pub(super) fn without_features(
    spec: &TrainingSpec,
    dataset: &Dataset,
    features: &SparseFeatures,
) -> Result<TrainingSpec, PlanError> {
    let model = &spec.models[0];
    let columns = dataset.columns[features.names.len()..].to_vec();
    if let Some(obstacle) = features.obstacle(&spec.problem, &model.kind, &model.params, columns.len()) {
        return Err(needs_dense(&obstacle));
    }
    let mut spec = spec.clone();
    spec.problem.dataset = Dataset { rows: dataset.rows, columns, chunks: dataset.chunks.clone() }.id();
    spec.problem.features.clear();
    // Later rounds read dense rows. They do not change the trees.
    spec.models[0].plan = Plan::sequential(1);
    Ok(spec)
}

pub(super) fn needs_dense(what: &str) -> PlanError {
    PlanError::new(ErrorCode::BadRecipe, format!("{what} needs a dense table"))
}

/// Describes the features as an upload does, but does not list their values.
fn summarize(features: &SparseFeatures) -> Vec<Column> {
    let rows = features.matrix.rows();
    let columns = features.matrix.transposed(&Vec::from_iter(0..rows));
    let describe = |(feature, name): (usize, &String)| {
        let moments = Moments::of_sparse(columns.row(feature).1, rows);
        let Moments { count, min, max, mean, .. } = moments;
        let summary = match count {
            0 => Summary::Blank,
            _ => Summary::Numeric { min, max, mean, std: moments.std(), counts: Vec::new() },
        };
        Column { name: name.clone(), r#type: ColumnType::Float, nulls: rows as u64 - count, summary }
    };
    features.names.iter().enumerate().map(describe).collect()
}
