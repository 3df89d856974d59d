//! Deprecated names, which forward to their replacements.
//!
//! Each submodule holds the old items of the public module that it is named after, which re-exports them.

use std::ops::Range;

use ndarray::Array2;

use crate::{
    Algorithm, Block, Fit, Param, WorkError,
    interface::onnx::{Attribute, Graph, Value},
    knn::neighbors::Neighbors,
    linear_models::{
        coordinate_descent::CoordinateDescent,
        gram::{GramStats, LinearModel},
        symmetric::SymmetricMatrix,
    },
    naive_bayes::counts::ClassCounts,
    registry::Registry,
    trees::TreeEnsemble,
};

pub(crate) mod algorithm {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Algorithm`")]
    pub type Kind = crate::Algorithm;
}

pub(crate) mod learner {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `CachedValue`")]
    pub type Kept = crate::interface::learner::CachedValue;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Reduced`")]
    pub use crate::interface::learner::Reduced as Folded;
}

pub(crate) mod bernoulli_nb {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BernoulliNbModel`")]
    pub type Switches = crate::naive_bayes::bernoulli_nb::BernoulliNbModel;
}

pub(crate) mod coordinate_descent {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `CoordinateDescent`")]
    pub type Coordinates = crate::linear_models::coordinate_descent::CoordinateDescent;
}

pub(crate) mod counts {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ClassCounts`")]
    pub type Counts = crate::naive_bayes::counts::ClassCounts;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `log_priors`")]
    pub fn priors(fit: &Fit, counts: &[ClassCounts]) -> Vec<f64> {
        crate::naive_bayes::counts::log_priors(fit, counts)
    }
}

pub(crate) mod descent {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LossDerivatives`")]
    pub type Sums = crate::linear_models::descent::LossDerivatives;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DescentLearner`")]
    pub type Descent<M> = crate::linear_models::descent::DescentLearner<M>;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ConvexObjective`")]
    pub type Goal = crate::linear_models::descent::ConvexObjective;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DescentPartial`")]
    pub use crate::linear_models::descent::DescentPartial as Found;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Optimizer`")]
    pub type Search = crate::linear_models::descent::Optimizer;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `classification_tol`")]
    pub fn tol_of_classes(fit: &Fit, weights: &[f64]) -> f64 {
        crate::linear_models::descent::classification_tol(fit, weights)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `start_from_mean`")]
    pub fn from_mean(fit: &Fit, intercept: impl Fn(f64) -> f64) -> Result<Vec<f64>, WorkError> {
        crate::linear_models::descent::start_from_mean(fit, intercept)
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `output_pairs`")]
    pub fn pairs(outputs: usize, coupled: bool) -> impl Iterator<Item = (usize, usize)> {
        crate::linear_models::descent::output_pairs(outputs, coupled)
    }
}

pub(crate) mod gaussian_nb {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `FeatureMoments`")]
    pub type Spread = crate::naive_bayes::gaussian_nb::FeatureMoments;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ClassGaussian`")]
    pub type Class = crate::naive_bayes::gaussian_nb::ClassGaussian;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `GaussianNbModel`")]
    pub use crate::naive_bayes::gaussian_nb::GaussianNbModel as Classes;
}

pub(crate) mod glm {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `GlmModel`")]
    pub type Exponential = crate::linear_models::glm::GlmModel;
}

pub(crate) mod gradient_boosting {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BoostingState`")]
    pub type State = crate::trees::gradient_boosting::BoostingState;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BoostingPartial`")]
    pub use crate::trees::gradient_boosting::BoostingPartial as Part;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `BoostedTrees`")]
    pub type Growth = crate::trees::gradient_boosting::BoostedTrees;
}

pub(crate) mod gram {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `GramStats`")]
    pub type Moments = crate::linear_models::gram::GramStats;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `TargetEncoding`")]
    pub use crate::linear_models::gram::TargetEncoding as Targets;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LinearModel`")]
    pub type Affine = crate::linear_models::gram::LinearModel;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `algorithm`")]
    pub fn kind(name: &'static str, about: &'static str, params: Vec<Param>) -> Algorithm {
        crate::linear_models::gram::algorithm(name, about, params)
    }
}

pub(crate) mod knn_classifier {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `KnnClassifierModel`")]
    pub type Voters = crate::knn::knn_classifier::KnnClassifierModel;
}

pub(crate) mod multinomial_nb {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `MultinomialNbModel`")]
    pub use crate::naive_bayes::multinomial_nb::MultinomialNbModel as Chances;
}

pub(crate) mod neighbors {
    use super::*;

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `reduce`")]
    pub fn fold(partials: Vec<Neighbors>) -> Result<Neighbors, WorkError> {
        crate::knn::neighbors::reduce(partials)
    }
}

pub(crate) mod sgd {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SgdState`")]
    pub type Walk = crate::linear_models::sgd::SgdState;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SgdLearner`")]
    pub type Stepwise<M> = crate::linear_models::sgd::SgdLearner<M>;
}

pub(crate) mod symmetric {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SymmetricMatrix`")]
    pub type Symmetric = crate::linear_models::symmetric::SymmetricMatrix;
}

pub(crate) mod trees {
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use super::trees_ensemble::Ensemble;
    #[doc(hidden)]
    #[allow(deprecated)]
    pub use super::trees_tree::Node;
}

pub(crate) mod trees_ensemble {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `TreeEnsemble`")]
    pub type Ensemble = crate::trees::TreeEnsemble;
}

pub(crate) mod trees_tree {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `TreeNode`")]
    pub use crate::trees::TreeNode as Node;
}

pub(crate) mod registry {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `AlgorithmError`")]
    pub use crate::registry::AlgorithmError as KindError;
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
