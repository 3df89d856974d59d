//! The models that a training tries when its request names none, and how they are validated.
//!
//! Budgets are functions of the table's shape, never of time, so a portfolio is the same on any cluster. The chosen
//! hyperparameters become part of the training's specification, so changing them here needs no new recipe version.

mod categories;
mod lineup;
mod text;
pub(super) mod tuning;

use dml_core::{Dataset, Effort, Params, Recipe, Task, Value, job::LearningProblem};

use super::{Engine, max_folds, problem::FEW_GROUPS, shape};
use crate::learner::Shape;

pub(super) const BOOSTING: &str = "gradient_boosting";
const FOREST: &str = "random_forest";
const EXTRA_TREES: &str = "extra_trees";

/// The number of cells that one boosted model may visit over all its iterations.
const BOOSTING_BUDGET: u64 = 1 << 33;
/// The bounds on a boosted model's maximum number of iterations. Early stopping usually ends the fit sooner.
const ITERATIONS: (u64, u64) = (100, 1000);
/// The maximum number of trees in a boosted model, which limits the iterations if there are many classes.
const MAX_TREES: u64 = 10_000;

/// The number of rows up to which a holdout is too noisy to select by, and boosting gains from smaller steps.
const SMALL_ROWS: u64 = 5000;

/// The shape of the trees of a boosted model, and its regularization.
struct Boosting {
    max_leaves: i64,
    min_samples_leaf: i64,
    colsample_bytree: f64,
    subsample: f64,
    random_splits: bool,
}

/// The boosted models, from the most generally useful. Random splits suit small or noisy tables.
const BOOSTED: [Boosting; 4] = [
    Boosting {
        max_leaves: 31,
        min_samples_leaf: 20,
        colsample_bytree: 0.5,
        subsample: 1.0,
        random_splits: false,
    },
    Boosting {
        max_leaves: 16,
        min_samples_leaf: 5,
        colsample_bytree: 0.8,
        subsample: 0.8,
        random_splits: true,
    },
    Boosting {
        max_leaves: 63,
        min_samples_leaf: 5,
        colsample_bytree: 0.7,
        subsample: 1.0,
        random_splits: true,
    },
    Boosting {
        max_leaves: 8,
        min_samples_leaf: 20,
        colsample_bytree: 1.0,
        subsample: 0.7,
        random_splits: false,
    },
];

impl Engine {
    /// Returns the algorithms to train with this recipe, each with the hyperparameters that differ from its defaults.
    /// They are based on the [default algorithms](crate::Registry::defaults). If the rows are weighted, algorithms
    /// that do not support weights are left out. A race replaces the boosted ones.
    pub fn portfolio(
        &self,
        recipe: &Recipe,
        dataset: &Dataset,
        problem: &LearningProblem,
    ) -> Vec<(String, Params)> {
        let effort = recipe.effort;
        let task = problem.task;
        let shape = shape(dataset, problem);
        let is_best = effort == Effort::Best;
        let is_weighted = recipe.weight.is_some();
        let can_stop_early = max_folds(dataset, problem) >= FEW_GROUPS;
        let mut models = Vec::new();
        for algorithm in self.registry.defaults(task) {
            match algorithm.name {
                BOOSTING if effort != Effort::Fast => {
                    let boosted = BOOSTED.iter().take(if is_best { BOOSTED.len() } else { 2 });
                    models.extend(
                        boosted.map(|boosting| (BOOSTING, boosting.params(is_best, can_stop_early, &shape))),
                    );
                }
                FOREST if effort != Effort::Fast => {
                    models.push((FOREST, forest(task)));
                    models.extend(is_best.then(|| (EXTRA_TREES, forest(task))));
                }
                // It hardly ever improves an ensemble.
                "gaussian_nb" if is_best => {}
                name => models.push((name, Params::default())),
            }
        }
        let is_usable =
            |kind| self.registry.get(kind).is_ok_and(|learner| !is_weighted || learner.supports_weights());
        models
            .into_iter()
            .filter(|(kind, _)| is_usable(kind))
            .map(|(kind, params)| (kind.into(), params))
            .collect()
    }
}

impl Boosting {
    fn params(&self, is_best: bool, can_stop_early: bool, shape: &Shape) -> Params {
        let affordable = BOOSTING_BUDGET / cells_per_iteration(shape);
        let iterations =
            affordable.min(MAX_TREES / trees_per_iteration(shape)).clamp(ITERATIONS.0, ITERATIONS.1);
        let is_small = shape.rows <= SMALL_ROWS;
        // Fewer iterations need larger steps.
        let percent = (3000 / iterations).clamp(if is_small { 6 } else { 8 }, 20);
        // A refit gets back the rows that early stopping holds out, and a bag does not.
        let validation_fraction = if is_small && !is_best { 0.15 } else { 0.1 };
        params([
            ("n_estimators", Value::Int(if can_stop_early { iterations } else { ITERATIONS.0 } as i64)),
            ("learning_rate", Value::Float(percent as f64 / 100.0)),
            ("max_leaves", Value::Int(self.max_leaves)),
            ("min_samples_leaf", Value::Int(self.min_samples_leaf)),
            ("colsample_bytree", Value::Float(self.colsample_bytree)),
            ("subsample", Value::Float(self.subsample)),
            ("validation_fraction", Value::Float(validation_fraction)),
            ("random_splits", Value::Bool(self.random_splits)),
            ("early_stopping", Value::Bool(can_stop_early)),
            ("keep_best", Value::Bool(can_stop_early)),
            ("n_iter_no_change", Value::Int(if is_best { 40 } else { 25 })),
        ])
    }
}

/// Returns the hyperparameters of a forest that is fitted once per fold. Leaves of several rows keep it small, and
/// give better probabilities.
fn forest(task: Task) -> Params {
    let max_features = match task {
        Task::Regression => "third",
        Task::Classification => "sqrt",
    };
    params([
        ("n_estimators", Value::Int(40)),
        ("min_samples_leaf", Value::Int(3)),
        ("max_features", Value::Text(max_features.into())),
    ])
}

fn params<const N: usize>(values: [(&str, Value); N]) -> Params {
    Params(values.map(|(name, value)| (name.into(), value)).into())
}

fn trees_per_iteration(shape: &Shape) -> u64 {
    if shape.classes > 2 { shape.classes as u64 } else { 1 }
}

/// Returns the number of cells that one boosting iteration visits, which is the unit of work in the budgets.
fn cells_per_iteration(shape: &Shape) -> u64 {
    shape.rows.saturating_mul(shape.columns as u64).saturating_mul(trees_per_iteration(shape)).max(1)
}

fn is_small_table(shape: &Shape) -> bool {
    shape.rows <= SMALL_ROWS && cells_per_iteration(shape) <= 1 << 19
}

/// Returns the number of folds for a request that names no models, or `None` for a holdout.
pub(crate) fn portfolio_folds(recipe: &Recipe, shape: &Shape) -> Option<u32> {
    let folds = default_folds(recipe.effort, shape)?;
    if recipe.effort != Effort::Best || shape.rows <= tuning::MAX_UNRACED_ROWS {
        return Some(folds);
    }
    let (small, large) = tuning::BEST_FOLDS;
    Some(if is_small_table(shape) { small } else { large })
}

/// Returns the number of folds with which a table of this shape is validated, or `None` for a holdout.
pub fn default_folds(effort: Effort, shape: &Shape) -> Option<u32> {
    let cells = cells_per_iteration(shape);
    let is_small = is_small_table(shape);
    if effort == Effort::Best {
        (cells <= 1 << 26).then_some(if is_small { 8 } else { 5 })
    } else if effort == Effort::Default {
        is_small.then_some(if shape.rows <= 1000 { 5 } else { 3 })
    } else {
        None
    }
}
