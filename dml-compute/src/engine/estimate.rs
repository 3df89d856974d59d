//! Estimates of the peak memory of each type of job, for admission control.

use dml_core::{Dataset, ModelSpec, Plan, StudySpec, TrainingSpec};

use super::{Engine, shape};
use crate::memory::{FitMemory, FitSize};

/// Estimates the peak memory, in bytes, of any one work unit or reduce step of the jobs on a dataset.
pub struct MemoryEstimator<'a> {
    engine: &'a Engine,
    dataset: &'a Dataset,
    threads: usize,
}

impl Engine {
    /// Returns an estimator for jobs that read `dataset` on a worker with `threads` threads.
    pub fn memory_estimator<'a>(&'a self, dataset: &'a Dataset, threads: usize) -> MemoryEstimator<'a> {
        MemoryEstimator { engine: self, dataset, threads }
    }
}

impl MemoryEstimator<'_> {
    /// Returns the estimate for a training's prepare jobs.
    pub fn prepare(&self, _training: &TrainingSpec) -> u64 {
        self.chunks()
    }

    /// Returns the estimate for the fit jobs of a model.
    pub fn fit(&self, training: &TrainingSpec, model: &ModelSpec) -> u64 {
        let memory = self.learner(training, model);
        self.chunks() + memory.peak + 2 * memory.model
    }

    /// Returns the estimate for the evaluate job of a model.
    pub fn evaluate(&self, training: &TrainingSpec, model: &ModelSpec) -> u64 {
        self.chunks() + 3 * self.learner(training, model).model
    }

    /// Returns the estimate for the trials of a study.
    pub fn search(&self, _study: &StudySpec) -> u64 {
        self.chunks()
    }

    /// Returns the estimate for a batch prediction with the serialized model `model`.
    pub fn predict(&self, model: &[u8]) -> u64 {
        self.chunks() + 3 * model.len() as u64
    }

    /// Returns a plan with enough row shards that the fit needs at most `budget` bytes, or `None` if the
    /// algorithm cannot be sharded that far. The fitted model is bit-identical under either plan.
    pub fn sharded_plan(&self, _training: &TrainingSpec, _model: &ModelSpec, _budget: u64) -> Option<Plan> {
        None
    }

    fn chunks(&self) -> u64 {
        self.dataset.chunks.iter().map(|chunk| chunk.bytes).max().unwrap_or(0) * self.threads as u64
    }

    fn learner(&self, training: &TrainingSpec, model: &ModelSpec) -> FitMemory {
        let shape = shape(self.dataset, &training.problem);
        let chunk_rows = self.dataset.chunks.iter().map(|chunk| chunk.rows).max().unwrap_or(0);
        let size =
            FitSize { shape, width: shape.columns, chunk_rows, plan: model.plan, threads: self.threads };
        match self.engine.registry.get(&model.kind) {
            Ok(learner) => learner.memory(&model.params, &size),
            Err(_) => FitMemory::streaming(&size),
        }
    }
}
