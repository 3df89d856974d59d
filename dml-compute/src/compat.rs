//! Deprecated names, which forward to their replacements.
//!
//! Each submodule holds the old items of the public module that it is named after, which re-exports them.

use std::{
    io::Read,
    ops::{Deref, Range},
};

use arrow_array::RecordBatch;
use dml_core::{
    ColumnType, Dataset, JobSpec, Method, Params, Plan, Space, StudySpec, Task, TrainingSpec,
    job::LearningProblem,
};
use ndarray::{Array1, Array2};

use crate::{
    algorithm::{Algorithm, Param},
    engine::{Engine, EnsembleEvaluation, FitSession, HeldOut, Inputs, ProblemError, RoundOutcome},
    error::WorkError,
    learner::{Block, Fit, Scores, Shape},
    learners::{
        coordinate_descent::CoordinateDescent,
        counts::ClassCounts,
        gram::{GramStats, LinearModel},
        neighbors::Neighbors,
        symmetric::SymmetricMatrix,
        trees::ensemble::TreeEnsemble,
    },
    metrics::{Metrics, Report},
    model::{Model, PredictError, Predictor},
    onnx::{Attribute, Graph, Value},
    registry::{AlgorithmError, Registry},
    search::History,
    table::CsvTable,
};

pub(crate) mod root {
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use super::algorithm::Kind;
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use super::engine::Outcome;
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use super::learner::Folded;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `algorithm`")]
    pub use crate::algorithm as kind;
}

pub(crate) mod algorithm {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Algorithm`")]
    pub type Kind = crate::algorithm::Algorithm;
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

pub(crate) mod learner {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `CachedValue`")]
    pub type Kept = crate::learner::CachedValue;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Reduced`")]
    pub use crate::learner::Reduced as Folded;
}

pub(crate) mod learners {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `coordinate_descent`")]
    pub use crate::learners::coordinate_descent as coordinate;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `sgd`")]
    pub use crate::learners::sgd as walk;
}

pub(crate) mod learners_bernoulli_nb {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BernoulliNbModel`")]
    pub type Switches = crate::learners::bernoulli_nb::BernoulliNbModel;
}

pub(crate) mod learners_coordinate_descent {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `CoordinateDescent`")]
    pub type Coordinates = crate::learners::coordinate_descent::CoordinateDescent;
}

pub(crate) mod learners_counts {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ClassCounts`")]
    pub type Counts = crate::learners::counts::ClassCounts;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `log_priors`")]
    pub fn priors(fit: &Fit, counts: &[ClassCounts]) -> Vec<f64> {
        crate::learners::counts::log_priors(fit, counts)
    }
}

pub(crate) mod learners_descent {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LossDerivatives`")]
    pub type Sums = crate::learners::descent::LossDerivatives;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DescentLearner`")]
    pub type Descent<M> = crate::learners::descent::DescentLearner<M>;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ConvexObjective`")]
    pub type Goal = crate::learners::descent::ConvexObjective;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DescentPartial`")]
    pub use crate::learners::descent::DescentPartial as Found;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Optimizer`")]
    pub type Search = crate::learners::descent::Optimizer;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `classification_tol`")]
    pub fn tol_of_classes(fit: &Fit, weights: &[f64]) -> f64 {
        crate::learners::descent::classification_tol(fit, weights)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `start_from_mean`")]
    pub fn from_mean(fit: &Fit, intercept: impl Fn(f64) -> f64) -> Result<Vec<f64>, WorkError> {
        crate::learners::descent::start_from_mean(fit, intercept)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `output_pairs`")]
    pub fn pairs(outputs: usize, coupled: bool) -> impl Iterator<Item = (usize, usize)> {
        crate::learners::descent::output_pairs(outputs, coupled)
    }
}

pub(crate) mod learners_gaussian_nb {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `FeatureMoments`")]
    pub type Spread = crate::learners::gaussian_nb::FeatureMoments;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ClassGaussian`")]
    pub type Class = crate::learners::gaussian_nb::ClassGaussian;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `GaussianNbModel`")]
    pub use crate::learners::gaussian_nb::GaussianNbModel as Classes;
}

pub(crate) mod learners_glm {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `GlmModel`")]
    pub type Exponential = crate::learners::glm::GlmModel;
}

pub(crate) mod learners_gradient_boosting {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BoostingState`")]
    pub type State = crate::learners::gradient_boosting::BoostingState;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BoostingPartial`")]
    pub use crate::learners::gradient_boosting::BoostingPartial as Part;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BoostedTrees`")]
    pub type Growth = crate::learners::gradient_boosting::BoostedTrees;
}

pub(crate) mod learners_gram {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `GramStats`")]
    pub type Moments = crate::learners::gram::GramStats;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `TargetEncoding`")]
    pub use crate::learners::gram::TargetEncoding as Targets;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LinearModel`")]
    pub type Affine = crate::learners::gram::LinearModel;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `algorithm`")]
    pub fn kind(name: &'static str, about: &'static str, params: Vec<Param>) -> Algorithm {
        crate::learners::gram::algorithm(name, about, params)
    }
}

pub(crate) mod learners_knn_classifier {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `KnnClassifierModel`")]
    pub type Voters = crate::learners::knn_classifier::KnnClassifierModel;
}

pub(crate) mod learners_multinomial_nb {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `MultinomialNbModel`")]
    pub use crate::learners::multinomial_nb::MultinomialNbModel as Chances;
}

pub(crate) mod learners_neighbors {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `reduce`")]
    pub fn fold(partials: Vec<Neighbors>) -> Result<Neighbors, WorkError> {
        crate::learners::neighbors::reduce(partials)
    }
}

pub(crate) mod learners_sgd {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SgdState`")]
    pub type Walk = crate::learners::sgd::SgdState;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SgdLearner`")]
    pub type Stepwise<M> = crate::learners::sgd::SgdLearner<M>;
}

pub(crate) mod learners_symmetric {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SymmetricMatrix`")]
    pub type Symmetric = crate::learners::symmetric::SymmetricMatrix;
}

pub(crate) mod learners_trees {
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use super::learners_trees_ensemble::Ensemble;
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use super::learners_trees_tree::Node;
}

pub(crate) mod learners_trees_ensemble {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `TreeEnsemble`")]
    pub type Ensemble = crate::learners::trees::ensemble::TreeEnsemble;
}

pub(crate) mod learners_trees_tree {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `TreeNode`")]
    pub use crate::learners::trees::tree::TreeNode as Node;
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

pub(crate) mod registry {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `AlgorithmError`")]
    pub use crate::registry::AlgorithmError as KindError;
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

pub(crate) mod table {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Location`")]
    pub type Place = crate::table::Location;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `CsvTable`")]
    pub type Typed<R = std::fs::File> = crate::table::CsvTable<R>;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `NdJsonAsCsv`")]
    pub type CsvOfLines = crate::table::NdJsonAsCsv;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `canonical_text`")]
    pub fn rewritten(text: &str, among: ColumnType) -> Option<String> {
        crate::table::canonical_text(text, among)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `format_date`")]
    pub fn date_text(days: i64) -> String {
        crate::table::format_date(days)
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

impl Fit<'_> {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `map_blocks`")]
    pub fn each_block<T: Send>(
        &self,
        chunks: Range<usize>,
        make: impl Fn(&Block) -> Result<T, WorkError> + Sync,
        take: impl FnMut(T),
    ) -> Result<(), WorkError> {
        self.map_blocks(chunks, make, take)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `accumulate_blocks`")]
    pub fn each_sum<T: Send>(
        &self,
        chunks: Range<usize>,
        init: impl Fn() -> T + Sync,
        add: impl Fn(&mut T, &Block) -> Result<(), WorkError> + Sync,
        take: impl FnMut(T),
    ) -> Result<(), WorkError> {
        self.accumulate_blocks(chunks, init, add, take)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `require_two_classes`")]
    pub fn at_least_two_classes(&self, kind: &str) -> Result<(), WorkError> {
        self.require_two_classes(kind)
    }
}

impl CoordinateDescent {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `gradient`")]
    pub fn slope(&self) -> &[f64] {
        self.gradient()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `converge`")]
    pub fn settle(&mut self, max_sweeps: usize) {
        self.converge(max_sweeps)
    }
}

impl GramStats {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `solve_elastic_net`")]
    pub fn shrink(&self, l1: f64, l2: f64, tol: f64, max_iter: i64) -> Result<LinearModel, WorkError> {
        self.solve_elastic_net(l1, l2, tol, max_iter)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `independent_columns`")]
    pub fn independent(&self) -> Vec<usize> {
        self.independent_columns()
    }
}

impl Neighbors {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `query`")]
    pub fn ask<T: Send>(&self, x: &Array2<f64>, aggregate: impl Fn(&[(f64, f64)]) -> T + Sync) -> Vec<T> {
        self.query(x, aggregate)
    }
}

impl SymmetricMatrix {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `has_same_shape`")]
    pub fn is_like(&self, other: &Self) -> bool {
        self.has_same_shape(other)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `add_outer_product`")]
    pub fn add_square(&mut self, row: &[f64], weight: f64) {
        self.add_outer_product(row, weight)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `mul_vec`")]
    pub fn times(&self, v: &[f64]) -> Vec<f64> {
        self.mul_vec(v)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `independent_columns`")]
    pub fn independent(&self, limit: usize) -> Vec<usize> {
        self.independent_columns(limit)
    }
}

impl TreeEnsemble {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `raw_scores`")]
    pub fn sums(&self, x: &Array2<f64>) -> Array2<f64> {
        self.raw_scores(x)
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

impl Graph {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `strings`")]
    pub fn texts(&mut self, values: &[String]) -> Value {
        self.strings(values)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `node_pair`")]
    pub fn pair(
        &mut self,
        operator: &str,
        inputs: &[Value],
        attributes: &[(&str, Attribute)],
    ) -> (Value, Value) {
        self.node_pair(operator, inputs, attributes)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `neighbor_weights`")]
    pub fn shares(&mut self, distances: Value, count: usize, by_distance: bool) -> Value {
        self.neighbor_weights(distances, count, by_distance)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `weighted_mean`")]
    pub fn mean_of(&mut self, rows: Value, shares: Value, numbers: &[f64]) -> Value {
        self.weighted_mean(rows, shares, numbers)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `clamp_scores`")]
    pub fn tame(&mut self, sums: Value, fallback: &[f64], limit: f64) -> Value {
        self.clamp_scores(sums, fallback, limit)
    }
}

impl Registry {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `algorithms`")]
    pub fn kinds(&self) -> Vec<Algorithm> {
        self.algorithms()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `incremental_algorithms`")]
    pub fn gradual(&self) -> Vec<Algorithm> {
        self.incremental_algorithms()
    }
}

impl<R: Read> CsvTable<R> {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `reusable_chunks`")]
    pub fn kept(&self) -> usize {
        self.reusable_chunks()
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
