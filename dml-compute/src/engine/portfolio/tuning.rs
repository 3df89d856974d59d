//! Every tunable constant: the portfolio, the budgets and the rules of the race.
//!
//! Work is counted in cells: rows times features, times classes if there are more than two.

use std::ops::Range;

use super::BOOSTING;
use crate::learners::neural_network::NETWORK;

// These constants shape a training's specification. Changing them needs no new recipe version.

/// A model of the portfolio, and the tables that it suits.
pub(super) struct Entry {
    pub(super) kind: &'static str,
    pub(super) rows: Range<u64>,
    pub(super) condition: Condition,
    /// Hyperparameters as `NAME=VALUE`, separated by spaces. They override those that follow from the budget.
    pub(super) params: &'static str,
}

/// A property of the learning problem.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Condition {
    Always,
    /// The budget allows more than one finalist.
    SpareBudget,
    /// The table has few rows per column. These entries also apply without a race.
    Wide,
    Regression,
    /// Regression that is validated on later rows.
    Forecast,
    /// Regression of a non-negative target whose standard deviation exceeds its mean.
    SkewedTarget,
    /// Most features are categorical, and several have many values.
    Codes,
    /// There are more than two classes, and most features have few values.
    DiscreteClasses,
}

const fn entry(kind: &'static str, rows: Range<u64>, condition: Condition, params: &'static str) -> Entry {
    Entry { kind, rows, condition, params }
}

const ANY: u64 = u64::MAX;

/// The models that join the linear models and forests in a race, from the most generally useful. A training takes the
/// first that apply to its table and its task. Entries with the same generated features share one feature search.
/// `benches/quality/portfolio.py` measures what each entry adds.
#[rustfmt::skip]
pub(super) const PORTFOLIO: &[Entry] = {
    use Condition::{Always, Codes, DiscreteClasses, Forecast, Regression, SkewedTarget, SpareBudget, Wide};
    &[
        entry("lasso", 0..ANY, Wide, "alpha_scale=noise alpha=0.6"),
        entry("logistic", 0..ANY, Wide, "penalty=l1"),
        entry(BOOSTING, 100_000..ANY, Always, "max_leaves=24 min_samples_leaf=20 colsample_bytree=0.8"),
        entry(BOOSTING, 0..1_000_000, Forecast, "max_leaves=16 min_samples_leaf=10 linear_trend=true"),
        entry(BOOSTING, 0..ANY, Codes, "max_leaves=32 max_depth=5 min_samples_leaf=20 l2_regularization=10.0 \
            colsample_bytree=0.3 subsample=0.8 random_strength=2.0 arithmetic_features=24 category_crosses=12 \
            group_statistics=4 integer_categories=4"),
        entry(BOOSTING, 0..ANY, DiscreteClasses, "max_leaves=48 min_samples_leaf=3 l2_regularization=0.01 max_delta_step=2.0 \
            max_features=0.5 one_hot_max_size=16"),
        entry(NETWORK, CATEGORICAL_ROWS..100_000, DiscreteClasses, "hidden_units=64 hidden_layers=3 dropout=0.0"),
        entry(BOOSTING, 0..ANY, Always, "max_leaves=16 min_samples_leaf=5 colsample_bytree=0.8 subsample=0.8 \
            random_splits=true"),
        entry(BOOSTING, 0..100_000, SpareBudget, "max_leaves=8 min_samples_leaf=5 colsample_bytree=0.4 subsample=0.8 \
            random_strength=2.0 arithmetic_features=24 category_crosses=12 group_statistics=4 integer_categories=4"),
        entry(BOOSTING, 5000..ANY, SpareBudget, "max_leaves=95 min_samples_leaf=5 colsample_bytree=0.4 arithmetic_features=24 \
            category_crosses=12 group_statistics=4 integer_categories=4"),
        entry(NETWORK, CATEGORICAL_ROWS..100_000, DiscreteClasses, "hidden_units=128 hidden_layers=3 learning_rate=0.1 \
            dropout=0.05"),
        entry(NETWORK, 0..100_000, SpareBudget, "hidden_units=64 hidden_layers=3 frequency_scale=3.0 dropout=0.0"),
        entry(BOOSTING, 0..5000, SpareBudget, "max_leaves=24 min_samples_leaf=3 colsample_bytree=0.5 random_splits=true \
            arithmetic_features=24 category_crosses=12 group_statistics=4 integer_categories=4"),
        entry(NETWORK, 0..100_000, SpareBudget, "hidden_units=64 hidden_layers=2 frequency_scale=0.3 dropout=0.2"),
        entry(BOOSTING, 0..ANY, SkewedTarget, "max_leaves=16 min_samples_leaf=20 colsample_bytree=0.7 objective=poisson"),
        entry(BOOSTING, 0..ANY, SpareBudget, "max_leaves=48 min_samples_leaf=3 max_features=0.3 one_hot_max_size=16"),
        entry(NETWORK, 0..100_000, SpareBudget, "hidden_units=128 hidden_layers=3 frequency_scale=2.0 learning_rate=0.1 \
            dropout=0.05 validation_fraction=0.0"),
        entry(BOOSTING, 0..100_000, SpareBudget, "max_leaves=31 max_depth=6 min_samples_leaf=2 l2_regularization=3.0 \
            colsample_bytree=0.5 subsample=0.8 random_strength=2.0 arithmetic_features=64 category_crosses=32 group_statistics=4 \
            integer_categories=4"),
        entry(NETWORK, 0..5000, SpareBudget, "hidden_units=64 hidden_layers=1 frequency_scale=0.0 dropout=0.3"),
        entry(BOOSTING, 5000..ANY, SpareBudget, "max_leaves=127 min_samples_leaf=5 colsample_bytree=0.3 random_splits=true \
            arithmetic_features=64 category_crosses=32 group_statistics=4 integer_categories=4"),
        entry(NETWORK, 0..100_000, SpareBudget, "hidden_units=128 hidden_layers=2 dropout=0.2"),
        entry(BOOSTING, 0..100_000, Always, "max_leaves=6 min_samples_leaf=10 colsample_bytree=0.5 subsample=0.7"),
        entry(BOOSTING, 0..1_000_000, Regression, "max_leaves=8 min_samples_leaf=20 subsample=0.8 linear_trend=true"),
        entry(BOOSTING, 0..100_000, SpareBudget, "max_leaves=24 min_samples_leaf=5 colsample_bytree=0.8 subsample=0.8 \
            random_strength=2.0"),
        entry(BOOSTING, 0..ANY, Always, "max_leaves=63 min_samples_leaf=5 colsample_bytree=0.7 random_splits=true"),
        entry(BOOSTING, 0..ANY, Always, "max_leaves=63 min_samples_leaf=40 l2_regularization=10.0 max_features=0.3 \
            subsample=0.8"),
        entry(BOOSTING, 0..100_000, Always, "max_leaves=3 min_samples_leaf=5 subsample=0.7 random_splits=true"),
        entry(BOOSTING, 0..ANY, Always, "max_leaves=31 min_samples_leaf=2 subsample=0.6"),
    ]
};

/// The work of an effort at a budget of 1. Counts scale with the square root of the budget, and cells with the budget.
pub(super) struct Level {
    /// The maximum number of entries from the portfolio, apart from those for wide tables.
    pub(super) entrants: f64,
    /// The maximum number of finalists.
    pub(super) finalists: f64,
    /// The table's cells times the number of finalists may not exceed this, unless there is only one.
    pub(super) finalist_cells: f64,
    /// The size of the row sample of a trial.
    pub(super) trial_cells: f64,
    /// The cells that a boosted finalist may visit over all iterations.
    pub(super) fit_cells: f64,
    /// The maximum number of iterations.
    pub(super) iterations: f64,
    /// The maximum number of leaves in a model, which bounds its size.
    pub(super) leaves: f64,
    /// The lowest learning rate in validation.
    pub(super) learning_rate: f64,
    /// The multiplications in all forward passes of a network's fit.
    pub(super) network_work: f64,
    /// The maximum number of epochs of a network, at any budget.
    pub(super) epochs: f64,
}

pub(super) const DEFAULT: Level = Level {
    entrants: 6.0,
    finalists: 3.0,
    finalist_cells: 16e6,
    trial_cells: 1e6,
    fit_cells: 4.5e9,
    iterations: 2000.0,
    leaves: 100e3,
    learning_rate: 0.07,
    network_work: 4.05e9,
    epochs: 96.0,
};

pub(super) const BEST: Level = Level {
    entrants: 12.0,
    finalists: 6.0,
    finalist_cells: 128e6,
    trial_cells: 8e6,
    fit_cells: 6e10,
    iterations: 4000.0,
    leaves: 300e3,
    learning_rate: 0.04,
    network_work: 6e10,
    epochs: 192.0,
};

/// The efforts `default` and `best` for [`Condition::Codes`]. Its fits are wide, and networks soon overfit.
pub(super) const CODES: [Level; 2] = [
    Level { entrants: 5.0, ..DEFAULT },
    Level { entrants: 7.0, finalists: 4.0, network_work: 1.5e10, ..BEST },
];

/// The same for [`Condition::DiscreteClasses`]. Even a trial of boosting has many trees, and a network with enough epochs
/// is often far better.
pub(super) const DISCRETE_CLASSES: [Level; 2] = [
    Level { entrants: 4.0, network_work: 1.2e10, ..DEFAULT },
    Level { entrants: 6.0, finalists: 3.0, ..BEST },
];

/// The number of rows from which those levels apply.
pub(super) const CATEGORICAL_ROWS: u64 = 5000;

/// The share of the features that is most of them, and the most values that are few.
pub(super) const CATEGORICAL_SHARE: f64 = 0.75;
pub(super) const FEW_CATEGORIES: usize = 32;
/// The number of rows from which a text with too many values to count is taken for a code.
pub(super) const ROWS_OF_UNCOUNTED_CODES: u64 = 50_000;

/// The number of rows up to which a table gets no race, unless the budget exceeds 1.
pub(super) const MAX_UNRACED_ROWS: u64 = 600;
/// The folds of effort `best` above that size, for a small table and for a larger one. A race refits its models instead
/// of bagging them, so folds serve only to select.
pub(super) const BEST_FOLDS: (u32, u32) = (5, 3);
/// The numbers of rows, and of rows times features, from which a race has no decision tree and no forests. They cannot
/// keep their rows on disk, so the models of such a table would otherwise depend on the size of the workers.
pub(super) const LARGE_TABLE: (u64, u64) = (2_000_000, 200_000_000);
/// The maximum number of entrants per finalist.
pub(super) const ENTRANTS_PER_FINALIST: f64 = 2.0;
/// The minimum numbers of rows, and of rows outside the largest class, in the sample of a trial.
pub(super) const MIN_TRIAL_ROWS: f64 = 3000.0;
pub(super) const MIN_TRIAL_MINORITY_ROWS: f64 = 1000.0;

/// A wide table has at least this many columns, and at most this many rows for each.
pub(super) const WIDE_COLUMNS: u64 = 30;
pub(super) const WIDE_ROWS_PER_COLUMN: u64 = 25;
/// The inverse L1 penalty of sparse logistic regression, times the square root of 2 · rows · ln(columns).
pub(super) const SPARSE_LOGISTIC_C: f64 = 3.0;
/// The number of columns from which scanning histograms dominates, and the number of bins that boosting then uses.
pub(super) const COARSE_BINS: (usize, i64) = (500, 63);
/// The number of rows from which trees get more leaves, and the factor.
pub(super) const MORE_LEAVES: (u64, f64) = (20_000, 2.0);
/// The number of rows beyond which a boosted model loses no more iterations, so that its work grows with the table. Its leaves
/// then grow with the square root of the rows, by at most this factor.
pub(super) const GROWING_WORK_ROWS: f64 = 500_000.0;
pub(super) const MAX_LEAF_GROWTH: f64 = 4.0;

/// The number of leaves below which the size limit does not shrink a tree.
pub(super) const MIN_LEAVES: f64 = 16.0;

/// The bounds on a boosted model's maximum number of iterations, at any budget.
pub(super) const ITERATIONS: (f64, f64) = (50.0, 10_000.0);
/// The learning rate times the maximum number of iterations is at least this, up to the highest rate.
pub(super) const TOTAL_STEP: f64 = 28.0;
pub(super) const MAX_LEARNING_RATE: f64 = 0.25;
/// The learning rate times the number of iterations without improvement that stops a fit.
pub(super) const STOPPING_STEP: f64 = 2.5;
/// Early stopping holds out this many rows, within these bounds on their share.
pub(super) const STOPPING_ROWS: f64 = 2000.0;
pub(super) const STOPPING_SHARE: (f64, f64) = (0.05, 0.12);
/// The minimum number of epochs of a network.
pub(super) const MIN_EPOCHS: f64 = 8.0;

// These constants are read while jobs run. Once released, changing one needs a new recipe version.

/// The lowest learning rate of a trial, its maximum number of iterations, and the most without improvement.
pub(in crate::engine) const TRIAL_LEARNING_RATE: f64 = 0.15;
pub(in crate::engine) const TRIAL_ITERATIONS: i64 = 200;
pub(in crate::engine) const TRIAL_STOPPING: i64 = 15;
/// The factor by which a network's trial has fewer epochs.
pub(in crate::engine) const TRIAL_EPOCH_DIVISOR: i64 = 4;
/// A trial that adds nothing to the ensemble is eliminated if its loss exceeds the best one's by this factor.
pub(in crate::engine) const FINALIST_MARGIN: f64 = 1.03;
/// If a text model has the best trial, another is eliminated if its loss exceeds that one's by this factor, and its weight
/// in the ensemble is below this.
pub(in crate::engine) const BEHIND_TEXT: (f64, f64) = (1.5, 0.1);
/// The factor by which a refit exceeds the validated iterations at the same rate, because it has more rows.
pub(in crate::engine) const REFIT_GROWTH: f64 = 1.25;
/// The highest factor by which the refit of an ensemble's member lowers the rate and adds iterations.
pub(in crate::engine) const REFIT_SLOWDOWN: f64 = 2.0;
