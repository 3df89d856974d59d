//! Inspects a gradient boosting model: its predictions after each iteration, and its splits.

use std::ops::Deref;

use arrow_array::RecordBatch;
use dml_compute_learners::SparseMatrix;
use ndarray::Array2;

use super::{
    Loaded, Model, PredictError, Predictor,
    floor::raise_to_floor,
    sparse::{map_batches, map_rows},
};
use crate::{error::WorkError, explain::background, learner::Scores, learners::trees::TreeEnsemble};

/// Yields the predicted values or probabilities of some rows after each iteration, in row-major order.
pub struct Stages {
    trees: TreeEnsemble,
    rows: EncodedRows,
    /// The raw scores of each batch.
    raw: Vec<Array2<f64>>,
    iteration: usize,
    floor: Option<f64>,
}

enum EncodedRows {
    Dense(Vec<Array2<f64>>),
    Sparse(SparseMatrix),
}

impl EncodedRows {
    /// Applies a function to each batch.
    fn map(&self, apply: &(dyn Fn(&Array2<f64>) -> Array2<f64> + Sync)) -> Vec<Array2<f64>> {
        match self {
            Self::Dense(batches) => batches.iter().map(apply).collect(),
            Self::Sparse(matrix) => map_rows(matrix, apply),
        }
    }
}

impl Iterator for Stages {
    type Item = Vec<f64>;

    fn next(&mut self) -> Option<Vec<f64>> {
        let mut all: Vec<f64> = Vec::new();
        let add = |x: &Array2<f64>, raw: &mut Array2<f64>| self.trees.add_iteration(self.iteration, x, raw);
        let parts = match &self.rows {
            EncodedRows::Dense(batches) => {
                batches.iter().zip(&mut self.raw).map(|(x, raw)| add(x, raw)).collect()
            }
            EncodedRows::Sparse(matrix) => map_batches(matrix, &mut self.raw, add),
        };
        for scores in parts {
            let mut scores = scores?;
            raise_to_floor(&mut scores, self.floor);
            match scores {
                Scores::Values(values) => all.extend(values.iter()),
                Scores::Probabilities(probabilities) => all.extend(probabilities.iter()),
            }
        }
        self.iteration += 1;
        (!all.is_empty()).then_some(all)
    }
}

impl Stages {
    /// Returns the raw scores after all iterations, before the link function, in row-major order.
    #[doc(hidden)]
    pub fn raw_scores(&self) -> Vec<f64> {
        self.rows.map(&|x| self.trees.raw_scores(x)).into_iter().flatten().collect()
    }

    /// Adds the only iteration of `step` in place of the model's next one, and returns the predictions.
    pub(crate) fn add(&mut self, step: &TreeEnsemble) -> Vec<f64> {
        self.trees = step.clone();
        self.iteration = 0;
        self.next().unwrap_or_default()
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Returns the number of iterations of a single booster.
    #[doc(hidden)]
    pub fn boosting_iterations(&self) -> Option<u32> {
        self.iterations().filter(|_| self.model.kind == "gradient_boosting")
    }

    /// Returns the [`Stages`] of decoded rows. Fails unless the model is a single booster.
    #[doc(hidden)]
    pub fn stages(&self, chunks: &[RecordBatch]) -> Result<Stages, PredictError> {
        let trees = self.booster()?;
        let mut batches = Vec::new();
        for chunk in chunks {
            let rows: Vec<usize> = (0..chunk.num_rows()).collect();
            batches.push(self.with_columns(chunk, None, |columns| Ok(self.encode(columns, &rows)))?);
        }
        Ok(self.start_stages(trees, EncodedRows::Dense(batches)))
    }

    /// Like [`Self::stages`], for a model that [reads sparse rows](Self::reads_sparse).
    #[doc(hidden)]
    pub fn sparse_stages(&self, matrix: &SparseMatrix) -> Result<Stages, PredictError> {
        Ok(self.start_stages(self.booster()?, EncodedRows::Sparse(self.encode_sparse(matrix)?.into_owned())))
    }

    fn start_stages(&self, trees: TreeEnsemble, rows: EncodedRows) -> Stages {
        let raw = rows.map(&|x| trees.initial_scores(x));
        Stages { trees, rows, raw, iteration: 0, floor: self.min_prediction() }
    }

    fn booster(&self) -> Result<TreeEnsemble, WorkError> {
        let kind = &self.model.kind;
        if kind != "gradient_boosting" {
            let why = format!("scores per iteration need a single gradient_boosting model, not {kind}");
            return Err(WorkError::Input(why));
        }
        let (fitted, _) = background::split(&self.model.learner);
        postcard::from_bytes(fitted)
            .map_err(|error| WorkError::Corrupt { what: "a model", why: error.to_string() })
    }

    /// Returns the number of splits that depend on each feature, or `None` for an ensemble.
    #[doc(hidden)]
    pub fn split_counts(&self) -> Option<Vec<(String, u64)>> {
        let Loaded::Single(loaded) = &self.loaded else { return None };
        let mut counts: Vec<_> = self.model.features.iter().map(|(name, _)| (name.clone(), 0_u64)).collect();
        loaded.for_each_split(&mut |encoded, _| {
            for feature in self.model.pipeline.sources(encoded) {
                counts[feature].1 += 1;
            }
        });
        Some(counts)
    }
}
