//! Tree ensembles, the model type of all tree-based algorithms.

use std::sync::{Arc, OnceLock};

pub(crate) use dml_compute_base::kernels::{logistic, softmax};
use dml_core::Task;
use ndarray::Array2;
use rayon::prelude::*;
use serde::{Deserialize, Serialize};

use super::{flat_node::MAX_FEATURES, quickscorer::QuickScorer, traversal::FlatTrees};
use crate::{
    Predict, Rows, Scores, WorkError,
    interface::{
        explain::{ExplainError, Explainer},
        learner::is_curve_step,
        onnx,
    },
    trees::{
        boosting::trend::LinearTrend,
        stored::{
            tree::{Tree, plain_bytes},
            tree_codec::{COMPACT_TAG, serialize_trees},
        },
    },
};

/// The link function that converts the raw scores of a [`TreeEnsemble`] to predictions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub enum Link {
    /// The raw score is the predicted value.
    Identity,
    /// The raw score divided by the number of trees is the predicted value.
    Mean,
    /// The raw scores divided by the number of trees are the class probabilities.
    Shares,
    /// The raw score is the log-odds of the second of two classes.
    Logistic,
    /// The raw scores are the log-probabilities of the classes, up to a constant.
    Softmax,
}

/// The function of a boosted regression's predicted value that its raw score is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ValueLink {
    Identity,
    Log,
    Log1p,
}

impl ValueLink {
    pub(crate) fn raw_score(self, value: f64) -> f64 {
        match self {
            Self::Identity => value,
            Self::Log => libm::log(value),
            Self::Log1p => libm::log1p(value),
        }
    }

    fn value(self, score: f64) -> f64 {
        match self {
            Self::Identity => score,
            Self::Log => libm::exp(score),
            Self::Log1p => libm::expm1(score),
        }
    }
}

/// The serialized step from the sum of the trees to a prediction. [`Link`] has only the first five.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum StoredLink {
    Identity,
    Mean,
    Shares,
    Logistic,
    Softmax,
    /// The raw score is the logarithm of the predicted value.
    Log,
    /// The raw score is the logarithm of 1 plus the predicted value.
    Log1p,
    /// The raw score also includes a trend.
    WithTrend {
        link: ValueLink,
        trend: LinearTrend,
    },
}

impl From<Link> for StoredLink {
    fn from(link: Link) -> Self {
        match link {
            Link::Identity => Self::Identity,
            Link::Mean => Self::Mean,
            Link::Shares => Self::Shares,
            Link::Logistic => Self::Logistic,
            Link::Softmax => Self::Softmax,
        }
    }
}

/// The number of rows per parallel batch.
const ROWS_PER_BATCH: usize = 256;

/// The number of rows from which vectorizing across rows pays off.
const MIN_VECTORIZED_ROWS: usize = 32;

/// The size of a forest's plain form above which its trees are held in the compact form.
pub(crate) const MAX_PLAIN_BYTES: u64 = 16 << 20;

/// Trees whose leaf values are added to a base score, giving one raw score per output.
///
/// A tree has either one value per output or a single value. Single-valued trees are assigned to the outputs
/// round-robin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "RawTreeEnsemble")]
pub struct TreeEnsemble {
    link: StoredLink,
    width: u32,
    base: Vec<f64>,
    /// The trees, shared because a fit's state is cloned in every round.
    #[serde(serialize_with = "serialize_trees")]
    trees: Arc<Vec<Tree>>,
    #[serde(skip)]
    layout: LazyLayout,
}

/// The trees' layouts for prediction, built on first use. They are derived data, so equality ignores them.
#[derive(Debug, Default)]
struct LazyLayout {
    flat: OnceLock<FlatTrees>,
    quick_scorer: OnceLock<Option<QuickScorer>>,
}

impl Clone for LazyLayout {
    fn clone(&self) -> Self {
        Self::default()
    }
}

impl PartialEq for LazyLayout {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// A deserialized ensemble before validation.
#[derive(Deserialize)]
struct RawTreeEnsemble {
    link: StoredLink,
    width: u32,
    base: Vec<f64>,
    trees: Vec<Tree>,
}

impl TryFrom<RawTreeEnsemble> for TreeEnsemble {
    type Error = &'static str;

    fn try_from(raw: RawTreeEnsemble) -> Result<Self, Self::Error> {
        let RawTreeEnsemble { link, width, base, trees } = raw;
        let is_valid = |tree: &Tree| {
            tree.width() <= width as usize && (tree.outputs() == base.len() || tree.outputs() == 1)
        };
        if base.is_empty() || width > MAX_FEATURES || !trees.iter().all(is_valid) {
            return Err("a tree uses a feature or an output that the model does not have");
        }
        if let StoredLink::WithTrend { trend, .. } = &link
            && (base.len() != 1 || !trend.is_valid(width as usize))
        {
            return Err("the linear trend does not match the model's features");
        }
        Ok(Self { link, width, base, trees: trees.into(), layout: LazyLayout::default() })
    }
}

/// A function that takes row-major feature values and the row width, and adds the trees' predictions to those
/// rows' raw scores.
type AddScoresFn<'a> = dyn Fn(&[f64], usize, &mut [f64]) + Sync + 'a;

impl TreeEnsemble {
    /// Creates an ensemble with these base scores and no trees.
    #[doc(hidden)]
    pub fn new(link: Link, width: usize, base: Vec<f64>) -> Self {
        Self {
            link: link.into(),
            width: width as u32,
            base,
            trees: Arc::default(),
            layout: LazyLayout::default(),
        }
    }

    /// Sets the link function and the trend of a boosted regression.
    pub(crate) fn with_value_link(self, link: ValueLink, trend: Option<LinearTrend>) -> Self {
        let link = match (link, trend) {
            (link, Some(trend)) => StoredLink::WithTrend { link, trend },
            (ValueLink::Identity, None) => StoredLink::Identity,
            (ValueLink::Log, None) => StoredLink::Log,
            (ValueLink::Log1p, None) => StoredLink::Log1p,
        };
        Self { link, ..self }
    }

    /// Returns the link function of a boosted regression, or the identity for any other model.
    pub(super) fn value_link(&self) -> ValueLink {
        match self.link {
            StoredLink::WithTrend { link, .. } => link,
            StoredLink::Log => ValueLink::Log,
            StoredLink::Log1p => ValueLink::Log1p,
            StoredLink::Identity
            | StoredLink::Mean
            | StoredLink::Shares
            | StoredLink::Logistic
            | StoredLink::Softmax => ValueLink::Identity,
        }
    }

    pub(crate) fn trend(&self) -> Option<&LinearTrend> {
        let StoredLink::WithTrend { trend, .. } = &self.link else { return None };
        Some(trend)
    }

    /// Returns the boosted model after its first `iterations` iterations.
    pub(crate) fn truncated(mut self, iterations: usize) -> Self {
        Arc::make_mut(&mut self.trees).truncate(iterations * self.base.len());
        Self { layout: LazyLayout::default(), ..self }
    }

    /// Creates an ensemble that averages trees, each of which predicts the target directly. The form of the
    /// trees depends only on their total size, not on the form in which they are given.
    pub(crate) fn averaging(task: Task, width: usize, trees: Vec<Tree>) -> Result<Self, WorkError> {
        let link = match task {
            Task::Regression => Link::Mean,
            Task::Classification => Link::Shares,
        };
        let outputs = trees.first().map_or(1, Tree::outputs);
        let bytes: u64 = trees.iter().map(|tree| plain_bytes(tree.leaves() as u64, tree.outputs())).sum();
        let convert = if bytes > MAX_PLAIN_BYTES { Tree::to_compact } else { Tree::to_plain };
        Self::new(link, width, vec![0.0; outputs])
            .with_trees(trees.into_iter().map(|tree| convert(&tree)).collect())
    }

    /// Returns true if `bytes` start like a serialized ensemble of compact trees.
    #[doc(hidden)]
    pub fn is_compact(bytes: &[u8]) -> bool {
        let header = postcard::take_from_bytes::<(Link, u32, Vec<f64>, usize, u32)>(bytes);
        header.is_ok_and(|((_, _, _, trees, tag), _)| trees > 0 && tag == COMPACT_TAG)
    }

    /// Appends trees. Fails if they do not match the ensemble's features or outputs.
    #[doc(hidden)]
    pub fn with_trees(self, more: Vec<Tree>) -> Result<Self, WorkError> {
        let Self { link, width, base, trees, layout: _ } = self;
        let mut trees = Arc::unwrap_or_clone(trees);
        trees.extend(more);
        Self::try_from(RawTreeEnsemble { link, width, base, trees })
            .map_err(|why| WorkError::Corrupt { what: "a partial result", why: why.into() })
    }

    /// Returns the trees, in the order in which they are summed.
    pub fn trees(&self) -> &[Tree] {
        &self.trees
    }

    /// Returns the link function. For every boosted regression, even with a [log link](Self::has_log_link), this is
    /// [`Link::Identity`].
    pub fn link(&self) -> Link {
        match self.link {
            StoredLink::Identity | StoredLink::Log | StoredLink::Log1p | StoredLink::WithTrend { .. } => {
                Link::Identity
            }
            StoredLink::Mean => Link::Mean,
            StoredLink::Shares => Link::Shares,
            StoredLink::Logistic => Link::Logistic,
            StoredLink::Softmax => Link::Softmax,
        }
    }

    /// Returns true if the predicted value is the exponential of the raw score, as with the Poisson and Tweedie
    /// objectives.
    pub fn has_log_link(&self) -> bool {
        self.value_link() == ValueLink::Log
    }

    /// Returns the base score of each output, to which the leaf values are added.
    pub fn base(&self) -> &[f64] {
        &self.base
    }

    /// Returns the number of encoded features that the ensemble was trained on.
    pub fn width(&self) -> usize {
        self.width as usize
    }

    /// Returns the first output that a tree contributes to.
    pub(crate) fn first_output(&self, tree: usize) -> usize {
        tree * self.trees[tree].outputs() % self.base.len()
    }

    /// Returns the raw scores: the base score plus any linear trend and every tree, in order. The result has one
    /// row per input row and one column per output.
    pub fn raw_scores(&self, x: &Array2<f64>) -> Array2<f64> {
        let mut scores = self.initial_scores(x);
        let outputs = self.base.len();
        let layout = &self.layout;
        match layout.quick_scorer.get_or_init(|| QuickScorer::new(&self.trees, outputs)) {
            Some(quick_scorer) if x.nrows() >= MIN_VECTORIZED_ROWS => self.add(
                &|values, width, scores| quick_scorer.add_scores(values, width, scores),
                x,
                &mut scores,
            ),
            Some(quick_scorer) if quick_scorer.supports_single_rows() => self.add(
                &|values, width, scores| quick_scorer.add_scores_by_row(values, width, scores),
                x,
                &mut scores,
            ),
            Some(_) | None => {
                let flat = layout.flat.get_or_init(|| FlatTrees::new(&self.trees, outputs));
                self.add(&|values, width, scores| flat.add_scores(values, width, scores), x, &mut scores);
            }
        }
        scores
    }

    /// Returns the raw scores before the first tree.
    #[doc(hidden)]
    pub fn initial_scores(&self, x: &Array2<f64>) -> Array2<f64> {
        let shape = (x.nrows(), self.base.len());
        match self.trend() {
            Some(trend) => Array2::from_shape_fn(shape, |(row, _)| self.base[0] + trend.predict(x.row(row))),
            None => Array2::from_shape_fn(shape, |(_, output)| self.base[output]),
        }
    }

    /// Adds one boosting iteration to the raw scores of `x`, and returns the predictions after it. Returns `None` past
    /// the last iteration.
    #[doc(hidden)]
    pub fn add_iteration(
        &self,
        iteration: usize,
        x: &Array2<f64>,
        scores: &mut Array2<f64>,
    ) -> Option<Scores> {
        let outputs = self.base.len();
        let flat = FlatTrees::new(self.trees.chunks(outputs).nth(iteration)?, outputs);
        self.add(&|values, width, scores| flat.add_scores(values, width, scores), x, scores);
        Some(self.apply_link(scores.clone(), (iteration + 1) * outputs))
    }

    /// Adds the predictions of `add_scores` for the encoded rows `x` to `scores`, in parallel batches.
    fn add(&self, add_scores: &AddScoresFn, x: &Array2<f64>, scores: &mut Array2<f64>) {
        if x.ncols() < self.width() {
            // Features that the rows lack count as missing.
            let value = |(row, column): (usize, usize)| x.get((row, column)).copied().unwrap_or(f64::NAN);
            return self.add(add_scores, &Array2::from_shape_fn((x.nrows(), self.width()), value), scores);
        }
        let (rows, width) = x.dim();
        let outputs = self.base.len();
        let x = x.as_standard_layout();
        let values = x.as_slice().expect("the layout was made standard");
        let scores = scores.as_slice_mut().expect("the raw scores are in standard layout");
        if rows <= ROWS_PER_BATCH {
            add_scores(values, width, scores);
        } else {
            let blocks = scores.par_chunks_mut(ROWS_PER_BATCH * outputs).enumerate();
            blocks.for_each(|(block, scores)| {
                add_scores(&values[block * ROWS_PER_BATCH * width..], width, scores)
            });
        }
    }

    /// Applies the link function to the raw scores of `trees` trees.
    fn apply_link(&self, mut scores: Array2<f64>, trees: usize) -> Scores {
        let trees = trees.max(1) as f64;
        match self.link() {
            Link::Identity => Scores::Values(scores.column(0).mapv(|score| self.value_link().value(score))),
            Link::Mean => Scores::Values(scores.column(0).mapv(|score| score / trees)),
            Link::Shares => Scores::Probabilities(scores.mapv_into(|score| score / trees)),
            Link::Logistic => {
                let probabilities = |score: &f64| {
                    let p = logistic(*score);
                    [1.0 - p, p]
                };
                Scores::Probabilities(scores.column(0).iter().map(probabilities).collect::<Vec<_>>().into())
            }
            Link::Softmax => {
                scores
                    .as_slice_mut()
                    .expect("the raw scores are in standard layout")
                    .chunks_exact_mut(self.base.len())
                    .for_each(softmax);
                Scores::Probabilities(scores)
            }
        }
    }
}

impl Predict for TreeEnsemble {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        self.apply_link(self.raw_scores(x), self.trees.len())
    }

    /// Reports the predictions after increasing numbers of steps. A step is a boosting iteration or one tree
    /// of a forest. A model with a single step has no stages.
    fn staged(&self, x: &Array2<f64>, each: &mut dyn FnMut(u32, Scores)) {
        let Some(tree) = self.trees.first() else { return };
        let trees_per_step = (self.base.len() / tree.outputs()).max(1);
        let steps = self.trees.len() / trees_per_step;
        if steps == 1 {
            return;
        }
        let mut scores = self.initial_scores(x);
        let quick_scorer =
            self.layout.quick_scorer.get_or_init(|| QuickScorer::new(&self.trees, self.base.len()));
        let (rows, width) = x.dim();
        let values = x.as_slice().filter(|_| rows >= MIN_VECTORIZED_ROWS && width >= self.width());
        let ranked = quick_scorer.as_ref().zip(values);
        let ranked = ranked.map(|(scorer, values)| (scorer, scorer.rank_rows(values, width, rows)));
        let mut done = 0;
        for step in (1..=steps).filter(|&step| is_curve_step(step) || step == steps) {
            let trees = done * trees_per_step..step * trees_per_step;
            if let Some((quick_scorer, rows)) = &ranked {
                let scores = scores.as_slice_mut().expect("the raw scores are in standard layout");
                quick_scorer.add_range(trees, rows, scores);
            } else {
                let flat = FlatTrees::new(&self.trees[trees], self.base.len());
                self.add(&|values, width, scores| flat.add_scores(values, width, scores), x, &mut scores);
            }
            done = step;
            each(step as u32, self.apply_link(scores.clone(), step * trees_per_step));
        }
    }

    fn iterations(&self) -> Option<u32> {
        match self.link() {
            Link::Identity | Link::Logistic | Link::Softmax => {
                Some((self.trees.len() / self.base.len()) as u32)
            }
            Link::Mean | Link::Shares => None,
        }
    }

    /// Returns each feature's total gain over all trees.
    fn importance(&self) -> Option<Vec<f64>> {
        let mut importance = vec![0.0; self.width as usize];
        for (&feature, gain) in self.trees.iter().flat_map(Tree::gains) {
            let total = &mut importance[feature as usize];
            *total = f64::min(*total + gain, f64::MAX);
        }
        if let Some(trend) = self.trend() {
            trend.add_importance(&mut importance);
        }
        Some(importance)
    }

    fn for_each_split(&self, visit: &mut dyn FnMut(usize, f64)) {
        self.trees.iter().for_each(|tree| tree.for_each_split(visit));
    }

    fn background(&self, rows: &dyn Rows) -> Result<Option<Vec<u8>>, WorkError> {
        super::shap::background(self, rows).map(Some)
    }

    fn explainer(&self, background: Option<&[u8]>) -> Result<Box<dyn Explainer>, ExplainError> {
        Ok(Box::new(super::shap::TreeExplainer::new(self, background)?))
    }

    fn onnx(&self, graph: &mut onnx::Graph, x: onnx::Value) -> Option<onnx::Value> {
        graph.ensemble(self, x)
    }

    fn min_onnx_bytes(&self) -> usize {
        super::onnx::leaf_table_bytes(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trees::{
        prediction::traversal::tests::{WIDTH, trees, values},
        stored::tree::TreeWriter,
    };

    fn stump(feature: usize) -> Tree {
        let mut writer = TreeWriter::new(1);
        let split = writer.split(feature, 0.5, false, 2.0);
        writer.leaf(&[-1.0]);
        writer.right(split);
        writer.leaf(&[1.0]);
        writer.finish()
    }

    #[test]
    fn trees_are_assigned_to_outputs_round_robin() {
        let ensemble = TreeEnsemble::new(Link::Softmax, 2, vec![10.0, 20.0]);
        let ensemble = ensemble.with_trees(vec![stump(0), stump(1), stump(0)]).unwrap();
        let x = ndarray::array![[0.0, 0.0], [1.0, 0.0], [f64::NAN, 1.0]];
        assert_eq!(ensemble.raw_scores(&x), ndarray::array![[8.0, 19.0], [12.0, 19.0], [12.0, 21.0]]);
        assert_eq!(ensemble.importance(), Some(vec![4.0, 2.0]));
        assert_eq!(ensemble.raw_scores(&Array2::zeros((0, 2))).dim(), (0, 2));
    }

    #[test]
    fn stages_equal_truncated_models() {
        let x = ndarray::array![[0.0, 0.0], [1.0, 0.0], [f64::NAN, 1.0]];
        for (link, base) in
            [(Link::Softmax, vec![0.5, 0.2]), (Link::Mean, vec![0.0]), (Link::Logistic, vec![0.3])]
        {
            let outputs = base.len();
            let of = |steps: usize| {
                let trees = (0..steps * outputs).map(|tree| stump(tree % 2)).collect();
                TreeEnsemble::new(link, 2, base.clone()).with_trees(trees).unwrap()
            };
            let mut stages = Vec::new();
            of(23).staged(&x, &mut |steps, scores| stages.push((steps, scores)));
            assert_eq!(
                stages.iter().map(|(steps, _)| *steps).collect::<Vec<_>>(),
                (1..20).chain([20, 23]).collect::<Vec<_>>()
            );
            of(1).staged(&x, &mut |steps, _| unreachable!("a single step has no stages: {steps}"));
            stages.iter().for_each(|(steps, scores)| assert_eq!(*scores, of(*steps as usize).predict(&x)));
        }
    }

    #[test]
    fn unknown_features_and_outputs_are_rejected() {
        for (width, base, is_rejected) in [(2, vec![0.0], false), (1, vec![0.0], true), (2, vec![], true)] {
            let ensemble = TreeEnsemble {
                link: StoredLink::Identity,
                width,
                base,
                trees: vec![stump(1)].into(),
                layout: LazyLayout::default(),
            };
            let bytes = postcard::to_allocvec(&ensemble).unwrap();
            assert_eq!(postcard::from_bytes::<TreeEnsemble>(&bytes).is_err(), is_rejected);
        }
    }

    #[test]
    fn each_stage_predicts_like_the_truncated_model() {
        let rows = ROWS_PER_BATCH + MIN_VECTORIZED_ROWS;
        let x = Array2::from_shape_vec((rows, WIDTH), values(2, rows, true)).unwrap();
        let model =
            TreeEnsemble::new(Link::Softmax, WIDTH, vec![0.0; 3]).with_trees(trees(1, 60, 1, 3)).unwrap();
        let mut last = 0;
        model.staged(&x, &mut |step, scores| {
            assert_eq!(scores, model.clone().truncated(step as usize).predict(&x));
            last = step;
        });
        assert_eq!(last, 20);
        assert!(QuickScorer::new(model.trees(), 3).is_some());
    }
}
