//! The options that trainings and studies share, and the recipe that follows from them.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{
    Column, ColumnType, Dataset, Effort, ErrorCode, Monotone, Params, Recipe, Summary, Task, Threshold,
    dataset::Count,
    job::LearningProblem,
    recipe::{PREFIX, VERSION},
};
use serde::Serialize;

use super::{
    NewRequirements, NewValidation, PlanError,
    threshold::{check_threshold, not_binary},
};
use crate::{
    Engine,
    engine::missing_column_hint,
    model::{FEATURE_SET_MARKER, class_index},
    table::{InputFormats, NameIndex},
};

/// The options of a training or study that apply to all its models.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct FitOptions {
    /// Regression or classification. By default, a target of text, booleans or two distinct numbers is classified.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub task: Option<Task>,
    /// The feature columns. Defaults to all columns except the target, `group` and `weight`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub features: Option<Vec<String>>,
    /// The group column. Rows with the same value in it (such as a patient ID) stay on one side of the train/test
    /// split.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<String>,
    /// The validation method. Defaults to a 20% holdout or to cross-validation, depending on the effort and the size
    /// of the table.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub validation: Option<NewValidation>,
    /// The metric that ranks the models or trials, such as `macro_f1`. Defaults to RMSE for regression, and to log loss for
    /// classification, or to accuracy for named models with effort `fast`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub metric: Option<String>,
    /// The random seed. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub seed: Option<u64>,
    /// The scheduling priority. Higher values run first. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub priority: Option<i32>,
    /// The amount of model selection in a training. Defaults to `default`, or to `fast` if the request has `models`
    /// or `ensemble`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub effort: Option<Effort>,
    /// The factor on the work of the portfolio of effort `default` or `best`, from 0.01 to 100. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[cfg_attr(feature = "schema", schemars(range(min = 0.01, max = 100)))]
    pub budget: Option<f64>,
    /// The column of sample weights, which must be non-negative numbers. It is not a feature.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub weight: Option<String>,
    /// The date or numeric column that orders the rows. Models are validated on rows later than their training rows.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub time: Option<String>,
    /// The column whose values are the validation folds, at most 64. A row without a value is always a training row, so a
    /// single value makes a holdout. The column is not a feature.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub fold_column: Option<String>,
    /// The table to validate on, which needs all columns of the training table: a dataset ID or name, or
    /// `file:NAME[@VERSION]`. Unless the effort is `fast`, the best model is then refitted on both tables.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub validate_on: Option<String>,
    /// The decision threshold of a binary classifier: a probability, a metric to tune it for, such as `f1`, or one of the
    /// requirements `precision=0.9`, `recall=0.8` and `cost=FP:FN`. By default, the most probable class is predicted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub threshold: Option<Threshold>,
    /// The positive class of a binary target. Defaults to `1`, `true` or `yes`, or else to the rarer class.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub positive: Option<String>,
    /// The numeric features with which the prediction must never fall (`up`) or never rise (`down`). For two classes, this
    /// applies to the probability of the positive one. Only gradient boosting is then trained.
    #[serde(skip_serializing_if = "BTreeMap::is_empty", default)]
    pub monotone: BTreeMap<String, Monotone>,
    /// The version of the training procedure. Defaults to 4. Version 1 is that of release 0.1.0, and has none of the
    /// options `effort`, `weight`, `time`, `threshold` and `positive`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    #[cfg_attr(feature = "schema", schemars(range(min = 1, max = 4)))]
    pub recipe: Option<u32>,
    /// The formats of the training file, as its upload reports them. The models read their input in these formats.
    /// Defaults to those of the dataset's latest upload. Recipe 1 stores none.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub formats: Option<InputFormats>,
    /// The formats that apply unless `formats` or a recipe among the hyperparameters decides.
    #[serde(skip)]
    #[doc(hidden)]
    pub default_formats: InputFormats,
    /// The resources that each work unit needs.
    #[serde(skip_serializing_if = "NewRequirements::is_empty", default)]
    pub requires: NewRequirements,
}

impl FitOptions {
    /// Spells the names of columns, here and in `target`, as the table does. They may differ in case and spacing.
    #[doc(hidden)]
    pub fn match_columns(&mut self, target: &mut String, columns: &[Column]) {
        let index = NameIndex::new(columns.iter().map(|column| column.name.as_str()));
        let roles =
            [&mut self.group, &mut self.weight, &mut self.time, &mut self.fold_column].into_iter().flatten();
        for name in roles.chain(self.features.iter_mut().flatten()).chain([target]) {
            if let Some(at) = index.find(name) {
                name.clone_from(&columns[at].name);
            }
        }
        let respell = |name: String| index.find(&name).map_or(name, |at| columns[at].name.clone());
        let constraints = std::mem::take(&mut self.monotone).into_iter();
        self.monotone = constraints.map(|(name, direction)| (respell(name), direction)).collect();
    }

    /// Returns the name of an option that is set and that needs recipe 4.
    #[doc(hidden)]
    pub fn first_fourth_option(&self) -> Option<&'static str> {
        let all = [
            ("fold_column", self.fold_column.is_some()),
            ("validate_on", self.validate_on.is_some()),
            ("monotone", !self.monotone.is_empty()),
        ];
        all.into_iter().find_map(|(name, is_set)| is_set.then_some(name))
    }
}

/// Declares a struct with the options of the recipe between two lists of fields, to deserialize a request or the
/// arguments of a step. `serde(flatten)` would drop the field's path and the list of valid fields from error messages.
#[doc(hidden)]
#[macro_export]
macro_rules! with_recipe_fields {
    ($(#[$attribute:meta])* $visibility:vis struct $name:ident { $($before:tt)* } .. { $($after:tt)* }) => {
        $(#[$attribute])*
        $visibility struct $name {
            $($before)*
            /// The column of sample weights.
            weight: Option<String>,
            /// The column that orders the rows in time. Models are then validated on later rows.
            time: Option<String>,
            /// The column whose values are the validation folds. A row without a value is always a training row.
            fold_column: Option<String>,
            /// The table to validate on: a dataset ID or name, or `file:NAME[@VERSION]`.
            validate_on: Option<String>,
            /// The decision threshold of a binary classifier: a probability, a metric to tune it for, such as `f1`, or one
            /// of the requirements `precision=0.9`, `recall=0.8` and `cost=FP:FN`.
            threshold: Option<dml_core::Threshold>,
            /// The positive class of a binary target. Defaults to `1`, `true` or `yes`, or else to the rarer class.
            positive: Option<String>,
            /// The numeric features with which the prediction must never fall (`up`) or never rise (`down`).
            monotone: Option<std::collections::BTreeMap<String, dml_core::Monotone>>,
            /// The version of the training procedure. Defaults to 4.
            recipe: Option<u32>,
            /// The formats of the training file. Defaults to those of the dataset's latest upload.
            formats: Option<$crate::table::InputFormats>,
            $($after)*
        }

        impl $name {
            /// Returns the options, except `effort`, `features` and `requires`, whose types differ between requests.
            fn fit_options(&self) -> $crate::plan::FitOptions {
                let mut options = $crate::plan::FitOptions::default();
                options.task.clone_from(&self.task);
                options.group.clone_from(&self.group);
                options.validation.clone_from(&self.validation);
                options.metric.clone_from(&self.metric);
                options.seed.clone_from(&self.seed);
                options.priority.clone_from(&self.priority);
                options.weight.clone_from(&self.weight);
                options.time.clone_from(&self.time);
                options.fold_column.clone_from(&self.fold_column);
                options.validate_on.clone_from(&self.validate_on);
                options.threshold.clone_from(&self.threshold);
                options.positive.clone_from(&self.positive);
                options.monotone = self.monotone.clone().unwrap_or_default();
                options.recipe.clone_from(&self.recipe);
                options.formats.clone_from(&self.formats);
                options
            }
        }
    };
}

/// Pairs of class labels whose second one is the positive class, however frequent it is.
const CONVENTIONAL_CLASSES: [[&str; 2]; 4] = [["0", "1"], ["-1", "1"], ["false", "true"], ["no", "yes"]];

/// The recipe that a request asks for.
#[doc(hidden)]
#[derive(Clone)]
pub enum RequestedRecipe {
    /// Version 1.
    First,
    /// A later version, which the request states.
    Current(Recipe),
    /// The request states no version, so an earlier one may take the place of this recipe.
    Unspecified {
        recipe: Recipe,
        /// Set if the request names its models. It then means the same in all versions, and refers to an existing
        /// resource of version 1.
        names_models: bool,
        /// Set if the request has only options of version 1.
        allows_first: bool,
    },
}

impl RequestedRecipe {
    /// Returns the recipe that release 0.3.0 gave this request, if the formats' UTC offsets make it differ.
    pub fn without_utc_offsets(&self) -> Option<Self> {
        let mut earlier = self.clone();
        let (Self::Current(recipe) | Self::Unspecified { recipe, .. }) = &mut earlier else { return None };
        let formats = InputFormats::from_json(recipe.formats.as_deref()?)?;
        let plain = Some(formats.without_utc_offsets()).filter(|plain| *plain != formats)?;
        recipe.formats = stored_formats(&plain);
        Some(earlier)
    }

    /// Returns the recipe that applies if no earlier release is involved, or `None` for version 1.
    pub(super) fn preferred(&self) -> Option<&Recipe> {
        match self {
            Self::First => None,
            Self::Current(recipe) | Self::Unspecified { recipe, .. } => Some(recipe),
        }
    }
}

/// The parts of a request that determine its recipe.
pub(super) struct RecipeRequest<'a> {
    pub(super) options: &'a FitOptions,
    /// The hyperparameters of each named model. Those copied from a response carry its recipe.
    pub(super) params: Vec<&'a Params>,
    /// The effort if neither the options nor the hyperparameters state one.
    pub(super) default_effort: Effort,
    /// Unset if the request's other fields override an effort that the hyperparameters carry.
    pub(super) inherits_effort: bool,
    /// Set if the request leaves nothing to a default, as one made by `to_request`. Without a recipe, it then
    /// describes a resource of version 1.
    pub(super) is_complete: bool,
}

impl RecipeRequest<'_> {
    /// Merges the options with the recipe in the hyperparameters. The options take precedence.
    pub(super) fn resolve(&self, target: Option<&Column>) -> Result<RequestedRecipe, PlanError> {
        let carried = self.params.iter().filter_map(|params| carried_recipe(params).transpose());
        let carried = carried.collect::<Result<Vec<_>, _>>()?;
        let new_option = first_new_option(self.options);
        match (self.options.recipe, new_option) {
            (Some(1), None) => return Ok(RequestedRecipe::First),
            (Some(1), Some(option)) => {
                return Err(bad_recipe(format!("recipe 1 has no option {option}: remove one of them")));
            }
            (None | Some(2..=VERSION), _) => {}
            (Some(other), _) => {
                return Err(bad_recipe(format!("recipe must be from 1 to {VERSION}, not {other}")));
            }
        }
        let mut merged = carried.into_iter().map(|recipe| self.merge(recipe, target));
        if let Some(recipe) = merged.next() {
            if merged.any(|other| other != recipe) {
                let detail = format!(
                    "the models have different {PREFIX}* entries in their params: remove those, and set options such \
                     as effort and weight in the request"
                );
                return Err(bad_recipe(detail));
            }
            return Ok(RequestedRecipe::Current(recipe));
        }
        let mut recipe = Recipe::current(self.default_effort);
        recipe.formats = stored_formats(&self.options.default_formats);
        let recipe = self.merge(recipe, target);
        Ok(if self.options.recipe.is_some() {
            RequestedRecipe::Current(recipe)
        } else if self.is_complete && new_option.is_none() {
            RequestedRecipe::First
        } else {
            RequestedRecipe::Unspecified {
                recipe,
                names_models: !self.params.is_empty(),
                allows_first: new_option.is_none(),
            }
        })
    }

    fn merge(&self, mut recipe: Recipe, target: Option<&Column>) -> Recipe {
        let options = self.options.clone();
        // A carried positive class was usually inferred, so it must not fail a request with another target.
        let is_class =
            |class: &String| target.and_then(two_classes).is_some_and(|all| find_class(all, class).is_some());
        recipe.positive = options.positive.or(recipe.positive.filter(is_class));
        recipe.effort =
            options.effort.unwrap_or(if self.inherits_effort { recipe.effort } else { self.default_effort });
        recipe.version = options.recipe.unwrap_or(recipe.version);
        let can_race = self.inherits_effort && recipe.rules().races && recipe.effort != Effort::Fast;
        recipe.race = recipe.race.filter(|_| can_race);
        recipe.weight = options.weight.or(recipe.weight);
        recipe.time = options.time.or(recipe.time);
        recipe.fold_column = options.fold_column.or(recipe.fold_column);
        recipe.threshold = options.threshold.or(recipe.threshold);
        recipe.monotone.extend(options.monotone);
        recipe.formats = options.formats.as_ref().map_or(recipe.formats, stored_formats);
        recipe.is_nested = false;
        recipe
    }
}

fn stored_formats(formats: &InputFormats) -> Option<String> {
    let formats = formats.for_training();
    (!formats.is_empty()).then(|| formats.to_json())
}

/// Validates a recipe's formats, and removes those of unused columns, which must not change the training's ID.
pub(super) fn used_formats(
    recipe: &Recipe,
    dataset: &Dataset,
    problem: &LearningProblem,
) -> Result<Option<String>, PlanError> {
    /// Maximum size of the formats, which every job repeats, apart from an allowance for each column.
    const MAX_BYTES: usize = 256 << 10;
    const BYTES_PER_COLUMN: usize = 128;
    let Some(json) = &recipe.formats else { return Ok(None) };
    let formats = InputFormats::from_json(json).ok_or_else(|| reserved_name("dml.formats"))?;
    let is_derived = dataset.columns.iter().any(|column| column.name.starts_with(FEATURE_SET_MARKER));
    let used = problem.features.iter().chain([&problem.target]).chain(&recipe.weight);
    let used: BTreeSet<&str> = used.map(String::as_str).collect();
    let stored = stored_formats(&formats.restricted_to(|name| is_derived || used.contains(name)));
    if stored.as_ref().is_some_and(|json| json.len() > MAX_BYTES + BYTES_PER_COLUMN * used.len()) {
        return Err(bad_recipe("formats is too large: use the formats that the upload reported".into()));
    }
    Ok(stored)
}

fn bad_recipe(detail: String) -> PlanError {
    PlanError::new(ErrorCode::BadRecipe, detail)
}

/// Returns the name of an option that is set and that recipe 1 does not have.
fn first_new_option(options: &FitOptions) -> Option<&'static str> {
    let all = [
        ("effort", options.effort.is_some()),
        ("budget", options.budget.is_some()),
        ("weight", options.weight.is_some()),
        ("time", options.time.is_some()),
        ("threshold", options.threshold.is_some()),
        ("positive", options.positive.is_some()),
    ];
    all.into_iter().find_map(|(name, is_set)| is_set.then_some(name)).or(options.first_fourth_option())
}

/// Returns the recipe among a model's hyperparameters. Rejects reserved entries that a response would not contain.
fn carried_recipe(params: &Params) -> Result<Option<Recipe>, PlanError> {
    let recipe = Recipe::from_params(params);
    let expected = recipe.as_ref().map(|recipe| recipe.apply(&Params::default())).unwrap_or_default();
    let mut reserved = params.0.iter().filter(|(name, _)| name.starts_with(PREFIX));
    match reserved.find(|(name, value)| expected.0.get(*name) != Some(value)) {
        Some((name, _)) => Err(reserved_name(name)),
        None => Ok(recipe),
    }
}

/// Returns the error for a hyperparameter whose name has the reserved prefix.
pub(super) fn reserved_name(name: &str) -> PlanError {
    bad_recipe(format!(
        "'{name}' is not a hyperparameter, because names that start with {PREFIX} are reserved: remove it, and set \
         options such as effort and weight in the request"
    ))
}

/// Validates a recipe's columns and threshold, and returns it with the positive class filled in.
pub(super) fn check_recipe(
    recipe: &Recipe,
    dataset: &Dataset,
    problem: &LearningProblem,
) -> Result<Recipe, PlanError> {
    if let Some(name) = &recipe.weight {
        check_column(dataset, problem, name, "weight", ErrorCode::BadWeight, weight_defect)?;
    }
    if let Some(name) = &recipe.time {
        check_column(dataset, problem, name, "time", ErrorCode::BadTime, time_defect)?;
        if problem.group.is_some() && !recipe.rules().has_fourth_options {
            let detail = "time together with group needs recipe 4: remove one of them, or set recipe to 4";
            return Err(PlanError::new(ErrorCode::BadTime, detail).in_column(name));
        }
    }
    if let Some(name) = &recipe.fold_column {
        check_column(dataset, problem, name, "fold", ErrorCode::BadFolds, |_| None)?;
    }
    let target = dataset.column(&problem.target).filter(|_| problem.task == Task::Classification);
    let classes = target.and_then(two_classes);
    let not_binary = |code, option: &str| {
        let detail = not_binary(option, dataset, problem);
        PlanError::new(code, detail).in_column(&problem.target)
    };
    if recipe.threshold.is_some() {
        classes.ok_or_else(|| not_binary(ErrorCode::BadThreshold, "threshold"))?;
    }
    let threshold = check_threshold(recipe)?;
    let positive = match (classes, &recipe.positive) {
        (None, None) => None,
        (None, Some(_)) => return Err(not_binary(ErrorCode::BadPositive, "positive")),
        (Some(classes), None) => Some(default_positive(classes)),
        (Some(classes), Some(name)) => Some(find_class(classes, name).ok_or_else(|| {
            let [a, b] = classes.each_ref().map(|class| &class.value);
            let detail = format!(
                "the positive class '{name}' is not a class of '{}': use '{a}' or '{b}'",
                problem.target
            );
            PlanError::new(ErrorCode::BadPositive, detail).in_column(&problem.target)
        })?),
    };
    let mut recipe = recipe.clone();
    recipe.threshold = threshold;
    recipe.formats = used_formats(&recipe, dataset, problem)?;
    recipe.positive = target.zip(positive).map(|(target, class)| class_label(target, class));
    Ok(recipe)
}

/// Checks that the column that an option names exists, is not the target, and has no `defect`.
fn check_column(
    dataset: &Dataset,
    problem: &LearningProblem,
    name: &str,
    option: &str,
    code: ErrorCode,
    defect: fn(&Column) -> Option<String>,
) -> Result<(), PlanError> {
    let defect = match dataset.column(name) {
        None => Some(format!("was not found; {}", missing_column_hint(dataset, name))),
        Some(_) if name == problem.target => Some("is the target: choose another column".into()),
        Some(column) => defect(column),
    };
    let Some(defect) = defect else { return Ok(()) };
    Err(PlanError::new(code, format!("the {option} column '{name}' {defect}")).in_column(name))
}

fn weight_defect(column: &Column) -> Option<String> {
    match column.summary {
        _ if column.nulls > 0 => {
            Some(format!("is missing in {} of the rows: fill them in, with 0 to ignore a row", column.nulls))
        }
        Summary::Numeric { min, max, .. } if column.r#type.is_numeric() => match (min < 0.0, max == 0.0) {
            (true, _) => Some(format!("has negative values, down to {min}: use weights of 0 or more")),
            (false, true) => Some("is 0 in every row: give some rows a positive weight".into()),
            (false, false) => None,
        },
        Summary::Numeric { .. } | Summary::Categories { .. } | Summary::Blank => {
            Some(format!("has the type {}: choose a column of numbers", column.r#type.name()))
        }
    }
}

fn time_defect(column: &Column) -> Option<String> {
    match column.summary {
        Summary::Numeric { min, max, .. } if min < max => None,
        Summary::Numeric { .. } => {
            Some("has the same value in every row: choose one that orders the rows".into())
        }
        Summary::Blank => Some("is missing in every row: choose one that orders the rows".into()),
        Summary::Categories { .. } => Some(format!(
            "has the type {}: choose a column of dates, datetimes or numbers",
            column.r#type.name()
        )),
    }
}

/// Returns `true` if a column holds dates that can order the rows.
pub(super) fn is_usable_date(column: &Column) -> bool {
    matches!(column.r#type, ColumnType::Date | ColumnType::DateTime) && time_defect(column).is_none()
}

/// Returns the values of a column that has exactly two.
pub(super) fn two_classes(column: &Column) -> Option<&[Count; 2]> {
    match &column.summary {
        Summary::Numeric { counts, .. } | Summary::Categories { top: counts, .. } => {
            counts.as_slice().try_into().ok()
        }
        Summary::Blank => None,
    }
}

fn find_class<'a>(classes: &'a [Count; 2], label: &str) -> Option<&'a Count> {
    class_index(&classes.each_ref().map(|class| &class.value), label).map(|index| &classes[index])
}

/// Returns the label that a model gives a class. The summary of a float column has `2.0` where a model has `2`.
pub(super) fn class_label(target: &Column, class: &Count) -> String {
    let float = class.value.parse::<f64>().ok().filter(|_| target.r#type == ColumnType::Float);
    float.map_or_else(|| class.value.clone(), |float| float.to_string())
}

fn default_positive(classes: &[Count; 2]) -> &Count {
    let conventional = CONVENTIONAL_CLASSES
        .iter()
        .find_map(|[negative, positive]| find_class(classes, negative).and(find_class(classes, positive)));
    let [first, second] = classes;
    conventional.unwrap_or(if first.rows < second.rows { first } else { second })
}

/// Rejects an algorithm that would ignore the sample weights. An unknown one is left to the registry.
pub(super) fn check_supports_weights(engine: &Engine, kind: &str, task: Task) -> Result<(), PlanError> {
    let registry = engine.registry();
    let ignores_weights = |kind: &str| registry.get(kind).is_ok_and(|learner| !learner.supports_weights());
    if !ignores_weights(kind) {
        return Ok(());
    }
    let algorithms = registry.algorithms().into_iter().filter(|algorithm| algorithm.tasks.contains(&task));
    let supported: Vec<&str> =
        algorithms.map(|algorithm| algorithm.name).filter(|name| !ignores_weights(name)).collect();
    let detail = format!(
        "{kind} does not support sample weights: remove weight, or use one of {}",
        supported.join(", ")
    );
    Err(PlanError::new(ErrorCode::BadWeight, detail))
}
