//! Deprecated names, which forward to their replacements.
//!
//! Each submodule holds the old items of the public module that it is named after, which re-exports them.

use std::ops::Deref;

use arrow_array::RecordBatch;
use dml_core::{
    Dataset, JobSpec, Method, Params, Plan, Space, StudySpec, Task, TrainingSpec, job::LearningProblem,
};
use ndarray::Array1;

use crate::{
    engine::{Engine, EnsembleEvaluation, FitSession, HeldOut, Inputs, ProblemError, RoundOutcome},
    error::WorkError,
    learner::{Scores, Shape},
    metrics::{Metrics, Report},
    model::{Model, PredictError, Predictor},
    registry::AlgorithmError,
    search::History,
};

pub(crate) mod root {
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use super::engine::Outcome;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `algorithm`")]
    pub use crate::algorithm as kind;
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use crate::algorithm::Kind;
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use crate::learner::Folded;
}

pub(crate) mod engine {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `EnsembleEvaluation`")]
    pub type Judged = crate::engine::EnsembleEvaluation;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RoundOutcome`")]
    pub type Outcome = crate::engine::RoundOutcome;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `FitSession`")]
    pub type Rounds<'a> = crate::engine::FitSession<'a>;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `with_group_column`")]
    pub fn in_groups(
        problem: LearningProblem,
        dataset: &Dataset,
        group: &str,
        is_feature: bool,
    ) -> Result<LearningProblem, ProblemError> {
        crate::engine::with_group_column(problem, dataset, group, is_feature)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `max_folds`")]
    pub fn parts(dataset: &Dataset, problem: &LearningProblem) -> u64 {
        crate::engine::max_folds(dataset, problem)
    }
}

pub(crate) mod ensemble {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `uniform_weights`")]
    pub fn alike(members: usize) -> Vec<f64> {
        crate::ensemble::uniform_weights(members)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `stacking_weights`")]
    pub fn stack(members: &[&Scores], truth: &Array1<f64>, chosen: impl Fn(usize) -> bool) -> Vec<f64> {
        crate::ensemble::stacking_weights(members, truth, chosen)
    }
}

pub(crate) mod learners {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `coordinate_descent`")]
    pub use crate::learners::coordinate_descent as coordinate;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `sgd`")]
    pub use crate::learners::sgd as walk;
}

pub(crate) mod metrics {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ClassificationTally`")]
    pub type ClassTally = crate::metrics::ClassificationTally;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `PermutationTally`")]
    pub type PermutedTally = crate::metrics::PermutationTally;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `PermutationImportance`")]
    pub type Permutation = crate::metrics::PermutationImportance;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RegressionTally`")]
    pub type NumberTally = crate::metrics::RegressionTally;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `PredictionSample`")]
    pub use crate::metrics::PredictionSample as Sample;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `tie_breaker`")]
    pub fn second(metric: &str) -> Option<&'static str> {
        crate::metrics::tie_breaker(metric)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `leaderboard_columns`")]
    pub fn shown(task: Task) -> &'static [(&'static str, &'static str)] {
        crate::metrics::leaderboard_columns(task)
    }
}

pub(crate) mod model {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `OTHER_CLASS`")]
    pub const OTHER: &str = crate::model::OTHER_CLASS;
}

pub(crate) mod pipeline {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `EncodedFeature`")]
    pub type Encoded = crate::pipeline::EncodedFeature;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `FeatureEncoding`")]
    pub use crate::pipeline::FeatureEncoding as Code;
}

pub(crate) mod prepare {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `FeatureProfile`")]
    pub type Feature = crate::prepare::FeatureProfile;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `TargetStats`")]
    pub use crate::prepare::TargetStats as Targets;
}

pub(crate) mod search {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `STARTUP_TRIALS`")]
    pub const STARTUP: u32 = crate::search::STARTUP_TRIALS;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `is_continuous`")]
    pub fn is_endless(spaces: &[Space]) -> bool {
        crate::search::is_continuous(spaces)
    }
}

impl HeldOut {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `evaluate`")]
    pub fn judge(&self, method: Method, members: &[&Scores]) -> Option<EnsembleEvaluation> {
        self.evaluate(method, members)
    }
}

impl Engine {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `trim_cache`")]
    pub fn rest(&self) {
        self.trim_cache()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `plan_incremental`")]
    pub fn plan_gradual(&self, kind: &str, params: &Params, shape: &Shape) -> Result<Plan, AlgorithmError> {
        self.plan_incremental(kind, params, shape)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `reduce`")]
    pub fn fold(
        &self,
        job: &JobSpec,
        round: u32,
        state: Option<&[u8]>,
        partials: &[impl AsRef<[u8]>],
        inputs: &dyn Inputs,
    ) -> Result<RoundOutcome, WorkError> {
        self.reduce(job, round, state, partials, inputs)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `abandon_unit`")]
    pub fn give_up(
        job: &JobSpec,
        round: u32,
        index: u32,
        state: Option<&[u8]>,
    ) -> Result<Vec<u8>, WorkError> {
        Self::abandon_unit(job, round, index, state)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `best_training`")]
    pub fn best(&self, study: &StudySpec, dataset: &Dataset, trials: &History) -> Option<TrainingSpec> {
        self.best_training(study, dataset, trials)
    }
}

impl<'a> FitSession<'a> {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `reduce`")]
    pub fn fold(&mut self, partials: &[&[u8]]) -> Result<Option<Vec<u8>>, WorkError> {
        self.reduce(partials)
    }
}

impl Metrics {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `summarize`")]
    pub fn summarise(folds: &[Self], labels: &[String]) -> Report {
        Self::summarize(folds, labels)
    }
}

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `evaluate`")]
    pub fn judge(
        &self,
        batches: impl IntoIterator<Item = Result<RecordBatch, PredictError>>,
    ) -> Result<Report, PredictError> {
        self.evaluate(batches)
    }
}

impl crate::Engine {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `plan_prediction`")]
    pub fn plan_predict_with(&self, dataset: &dml_core::Dataset, model: &crate::Model) -> dml_core::Plan {
        self.plan_prediction(dataset, model)
    }
}

impl<M: std::ops::Deref<Target = crate::Model> + Sync> crate::model::Predictor<M> {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `output`")]
    pub fn output_with(
        &self,
        batch: &arrow_array::RecordBatch,
        scores: &crate::Scores,
        options: crate::model::OutputOptions,
    ) -> Result<arrow_array::RecordBatch, crate::model::PredictError> {
        self.output(batch, scores, options)
    }
}
