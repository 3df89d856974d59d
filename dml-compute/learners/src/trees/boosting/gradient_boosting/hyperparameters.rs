//! The hyperparameters of gradient boosting, and the checks that involve several of them or the dataset.

use dml_core::{Dataset, Params, Summary, Task, Value, job::LearningProblem};

use super::NAME;
use crate::{
    Domain, Param, ParamError,
    interface::algorithm_error::{AlgorithmError, closest_match, did_you_mean},
    trees::boosting::{
        objective::monotone_columns,
        regression_loss::{DEFAULT_QUANTILE, DEFAULT_VARIANCE_POWER, ObjectiveKind},
    },
};

/// See [`Learner::optional_params`](crate::Learner::optional_params).
pub(super) const OPTIONAL: [&str; 19] = [
    "objective",
    "alpha",
    "tweedie_variance_power",
    "colsample_bytree",
    "random_splits",
    "max_delta_step",
    "keep_best",
    "random_strength",
    "linear_trend",
    "l1_regularization",
    "min_child_weight",
    "min_split_gain",
    "scale_pos_weight",
    "gradient_sampling",
    "arithmetic_features",
    "category_crosses",
    "group_statistics",
    "integer_categories",
    "one_hot_max_size",
];

/// The lowest `gradient_sampling` other than 0.
const MIN_SAMPLING_RATE: f64 = 0.1;

pub(super) fn all() -> Vec<Param> {
    let float =
        |name, about, default, min, max| Param { name, about, domain: Domain::Float { default, min, max } };
    let int =
        |name, about, default, min, max| Param { name, about, domain: Domain::Int { default, min, max } };
    let mut all = vec![
        int(
            "n_estimators",
            "Number of boosting iterations. Each adds one tree, or one per class if there are more than two.",
            100,
            1,
            10_000,
        ),
        float("learning_rate", "Shrinkage factor applied to each tree's predictions.", 0.1, 1e-4, 1.0),
        int("max_leaves", "Maximum number of leaves per tree.", 31, 2, 65_536),
        int("max_depth", "Maximum tree depth; 0 for no limit.", 0, 0, 1000),
        int(
            "min_samples_leaf",
            "Minimum number of rows in a leaf, capped at 1/16 of the training rows.",
            20,
            1,
            1_000_000_000,
        ),
        float("l2_regularization", "L2 penalty on leaf values.", 1.0, 0.0, 1e9),
        int("max_bins", "Maximum number of bins per feature.", 255, 2, 255),
        float("subsample", "Fraction of rows sampled for each iteration.", 1.0, 0.01, 1.0),
        float("max_features", "Fraction of features to consider for each split.", 1.0, 0.01, 1.0),
        Param::class_weight(),
        Param {
            name: "early_stopping",
            about: "Stop when the loss on held-out validation rows no longer improves.",
            domain: Domain::Bool { default: false },
        },
        float("validation_fraction", "Fraction of rows held out for early stopping.", 0.1, 0.001, 0.9),
        int(
            "n_iter_no_change",
            "Number of iterations without improvement that triggers early stopping.",
            10,
            1,
            10_000,
        ),
        float(
            "tol",
            "Minimum decrease in loss that counts as an improvement for early stopping. Relative to the \
             initial loss if that is below 1.",
            1e-7,
            0.0,
            1e9,
        ),
        int("shards", "No effect: a fit uses idle workers by itself.", 1, 1, 1024),
        Param {
            name: "objective",
            about: "Loss to minimize, for regression only. l1 and mae are aliases of absolute_error.",
            domain: Domain::Choice { default: "squared_error", choices: &ObjectiveKind::NAMES },
        },
        float(
            "alpha",
            "With objective=quantile, the quantile to predict. With objective=huber, the error beyond which the \
             loss is linear; if omitted, the target's median absolute deviation.",
            DEFAULT_QUANTILE,
            1e-9,
            1e15,
        ),
        float(
            "tweedie_variance_power",
            "With objective=tweedie, the variance power: near 1 for Poisson, near 2 for gamma.",
            DEFAULT_VARIANCE_POWER,
            1.01,
            1.99,
        ),
        int(
            "monotone.COLUMN",
            "1 if predictions must never fall as the numeric column COLUMN rises, -1 if they must never rise. \
             Give one per column, such as monotone.price=-1.",
            0,
            -1,
            1,
        ),
        float("colsample_bytree", "Fraction of features sampled for each tree.", 1.0, 0.01, 1.0),
        Param {
            name: "random_splits",
            about: "Try one random threshold per feature and node, which reduces overfitting on small, noisy tables.",
            domain: Domain::Bool { default: false },
        },
        float(
            "max_delta_step",
            "Maximum magnitude of a leaf value before shrinkage. With 0, it is 1 for a deviance, 0.5 / learning_rate \
             but at least 2 for classification, and otherwise unlimited.",
            0.0,
            0.0,
            1e15,
        ),
        Param {
            name: "keep_best",
            about: "With early stopping, drop the iterations after the one with the lowest validation loss.",
            domain: Domain::Bool { default: false },
        },
        float(
            "random_strength",
            "Noise on the split scores of the early trees, which reduces overfitting on small tables. Try 2.",
            0.0,
            0.0,
            100.0,
        ),
        Param {
            name: "linear_trend",
            about: "For regression, fit the trees on top of a sparse linear model, so that predictions can extrapolate.",
            domain: Domain::Bool { default: false },
        },
        float("l1_regularization", "L1 penalty on leaf values.", 0.0, 0.0, 1e15),
        float("min_child_weight", "Minimum sum of the loss's second derivatives in a leaf.", 0.0, 0.0, 1e15),
        float("min_split_gain", "Gain that a split must exceed.", 0.0, 0.0, 1e15),
        float(
            "scale_pos_weight",
            "Factor on the weight of the positive class of two. It changes the fit, but not the metrics.",
            1.0,
            1e-6,
            1e6,
        ),
        float(
            "class_weight.CLASS",
            "Factor on the weight of the class CLASS, such as class_weight.fraud=10. It changes the fit, but not the \
             metrics.",
            1.0,
            0.0,
            1e6,
        ),
        float(
            "gradient_sampling",
            "Fraction of rows to sample by the size of their gradients, from 0.1 to 1, which uses all. With 0, \
             tables of 160,000 rows or more are sampled, down to a fifth.",
            0.0,
            0.0,
            1.0,
        ),
    ];
    all.extend(generation_params());
    all
}

fn conflict(why: String) -> ParamError {
    ParamError::Conflict { kind: NAME, why }
}

/// Returns true if the factor `name` is given, and is not 1.
fn changes_weight(params: &Params, name: &str) -> bool {
    params.0.contains_key(name) && params.float(name) != 1.0
}

/// Rejects hyperparameters that contradict each other, or the number of classes if it is known.
pub(super) fn check_combination(classes: Option<u64>, params: &Params) -> Result<(), ParamError> {
    let objective = ObjectiveKind::from_params(params);
    let name = objective.name();
    let alpha = params.float("alpha");
    if objective == ObjectiveKind::Quantile && alpha >= 1.0 {
        let wanted = "between 0 and 1 with objective=quantile".into();
        return Err(ParamError::Value { kind: NAME, name: "alpha", wanted, given: alpha.to_string() });
    }
    if classes.is_some_and(|classes| classes > 2) && changes_weight(params, "scale_pos_weight") {
        return Err(conflict(
            "scale_pos_weight needs two classes, but the target has more; use class_weight.CLASS".into(),
        ));
    }
    let rate = params.float("gradient_sampling");
    let is_sampled = 0.0 < rate && rate < 1.0;
    if is_sampled && rate < MIN_SAMPLING_RATE {
        let wanted = format!("0, or from {MIN_SAMPLING_RATE} to 1");
        return Err(ParamError::Value {
            kind: NAME,
            name: "gradient_sampling",
            wanted,
            given: rate.to_string(),
        });
    }
    if is_sampled && objective.renews_leaves() {
        return Err(conflict(format!(
            "gradient_sampling cannot be combined with objective={name}; use subsample instead"
        )));
    }
    if params.bool("linear_trend") {
        let others = [
            classes.is_some_and(|classes| classes > 0).then(|| "classification".to_string()),
            objective.is_deviance().then(|| format!("objective={name}")),
            monotone_columns(params).next().map(|(column, _)| format!("monotone.{column}")),
            is_sampled.then(|| "gradient_sampling".to_string()),
        ];
        if let Some(other) = others.into_iter().flatten().next() {
            return Err(conflict(format!(
                "linear_trend cannot be combined with {other}; remove linear_trend"
            )));
        }
    }
    let Some((column, _)) = monotone_columns(params).next() else { return Ok(()) };
    if objective.renews_leaves() {
        return Err(conflict(format!(
            "monotone.{column} cannot be combined with objective={name}; remove the constraint, or use \
             objective=huber"
        )));
    }
    if classes.is_some_and(|classes| classes > 2) {
        return Err(conflict(format!(
            "monotone.{column} needs regression or two classes, but the target has more classes; remove the \
             constraint"
        )));
    }
    Ok(())
}

/// Rejects conflicts, replaces an alias of the objective, and fills in the objective's own hyperparameter if it
/// has a fixed default.
pub(super) fn normalize(task: Task, mut params: Params) -> Result<Params, ParamError> {
    let objective = ObjectiveKind::from_params(&params);
    let name = objective.name();
    if task == Task::Classification && requires_regression(&params) {
        return Err(conflict(format!(
            "objective={name} is for regression, but the task is classification; remove the objective, or set the \
             task to regression"
        )));
    }
    let is_class_weight = |name: &&String| {
        (*name == "scale_pos_weight" || name.starts_with("class_weight.")) && changes_weight(&params, name)
    };
    if let Some(name) = params.0.keys().find(is_class_weight).filter(|_| task == Task::Regression) {
        return Err(conflict(format!("{name} is for classification, but the task is regression; remove it")));
    }
    check_combination(None, &params)?;
    if let Some(given) = params.0.get_mut("objective") {
        *given = Value::Text(name.into());
    }
    if objective == ObjectiveKind::Quantile {
        params.0.entry("alpha".into()).or_insert(Value::Float(DEFAULT_QUANTILE));
    }
    if objective == ObjectiveKind::Tweedie {
        params.0.entry("tweedie_variance_power".into()).or_insert(Value::Float(DEFAULT_VARIANCE_POWER));
    }
    Ok(params)
}

/// Returns true if the hyperparameters that a user gave name an objective. A request without a task is then a
/// regression, even if its target has few distinct values.
pub fn requires_regression(params: &Params) -> bool {
    params.0.contains_key("objective")
}

/// Checks hyperparameters against the columns of a dataset: the target must suit the objective, and each
/// monotone constraint must name a numeric feature. Call it before a training is submitted.
pub fn check_dataset(
    params: &Params,
    dataset: &Dataset,
    problem: &LearningProblem,
) -> Result<(), AlgorithmError> {
    let mut classes = None;
    match (problem.task, dataset.column(&problem.target).map(|column| &column.summary)) {
        (Task::Regression, Some(&Summary::Numeric { min, max, .. })) => {
            if let Some(why) = ObjectiveKind::from_params(params).target_conflict(min, max) {
                return Err(conflict(why).into());
            }
        }
        (Task::Classification, Some(Summary::Numeric { counts, .. })) => classes = Some(counts.len() as u64),
        (Task::Classification, Some(Summary::Categories { distinct, .. })) => classes = *distinct,
        (_, Some(Summary::Blank | Summary::Categories { .. }) | None) => {}
    }
    check_combination(classes, params)?;
    for (name, _) in monotone_columns(params) {
        let feature = dataset.column(name).filter(|column| problem.features.contains(&column.name));
        let why = match feature {
            Some(column) if column.r#type.is_numeric() => continue,
            Some(column) => format!(
                "monotone.{name} needs a numeric column, but the type of '{name}' is {}; remove the constraint, or \
                 convert the column to numbers",
                column.r#type.name()
            ),
            None => {
                let near = closest_match(name, problem.features.iter().map(String::as_str)).map(Into::into);
                format!("monotone.{name} must name a feature, but '{name}' is not one{}", did_you_mean(&near))
            }
        };
        return Err(conflict(why).into());
    }
    Ok(())
}

/// Returns the hyperparameters that request generated features, which the preprocessing adds.
fn generation_params() -> [Param; 5] {
    let count = |name, about, max| Param { name, about, domain: Domain::Int { default: 0, min: 0, max } };
    [
        count(
            "arithmetic_features",
            "Maximum number of generated sums, differences, products and ratios.",
            256,
        ),
        count(
            "category_crosses",
            "Maximum number of target-encoded combinations of two or three columns. As many more may include columns \
             with many values.",
            64,
        ),
        count(
            "group_statistics",
            "Maximum number of deviations of a number from its mean in a category.",
            64,
        ),
        count(
            "integer_categories",
            "Maximum number of target encodings of integer columns. If omitted, only columns with names such as \
             store_id are tried.",
            64,
        ),
        count("one_hot_max_size", "Also one-hot encode text columns with at most this many categories.", 64),
    ]
}
