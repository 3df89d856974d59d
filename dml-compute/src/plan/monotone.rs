//! Monotone constraints: the option that binds every model of a training, and the warnings about the hyperparameter that
//! binds only one.
//!
//! The option becomes that hyperparameter on every model. Ensembles, calibration and clipping are monotone in their members'
//! predictions, except for stacking.

use dml_core::{
    Dataset, ErrorCode, Method, Monotone, Params, Recipe, Task, TrainingSpec, Value, job::LearningProblem,
};

use super::{
    PlanError,
    options::{class_label, two_classes},
    planner::BOOSTING,
};
use crate::{
    engine::missing_column_hint, learners::trees::monotone_columns, preprocess::prepare::order_classes,
    table::Note,
};

/// Checks that the constraints name numeric features of a regression or a binary classification.
pub(super) fn check_constraints(
    recipe: &Recipe,
    dataset: &Dataset,
    problem: &LearningProblem,
) -> Result<(), PlanError> {
    for name in recipe.monotone.keys() {
        let defect = match dataset.column(name) {
            _ if problem.task == Task::Classification && recipe.positive.is_none() => {
                format!("needs regression or two classes, but '{}' has more: remove it", problem.target)
            }
            None => format!("names no column; {}", missing_column_hint(dataset, name)),
            Some(_) if !problem.features.contains(name) => "names no feature: remove it".into(),
            Some(column) if !column.r#type.is_numeric() => {
                format!("needs numbers, but the column has the type {}: convert it", column.r#type.name())
            }
            Some(_) => continue,
        };
        let detail = format!("the monotone constraint on '{name}' {defect}");
        return Err(PlanError::new(ErrorCode::BadRecipe, detail).in_column(name));
    }
    Ok(())
}

/// Removes the models of a portfolio that cannot be constrained. At least one model remains.
pub(super) fn keep_constrainable(models: &mut Vec<(String, Params)>) {
    models.retain(|(kind, params)| kind == BOOSTING && !params.bool("linear_trend"));
    if models.is_empty() {
        models.push((BOOSTING.into(), Params::default()));
    }
}

/// Adds the constraints of a checked recipe to a model's hyperparameters. `searched` names those that a study varies.
pub(super) fn constrain(
    recipe: &Recipe,
    dataset: &Dataset,
    target: &str,
    kind: &str,
    params: &mut Params,
    searched: &[&String],
) -> Result<(), PlanError> {
    let is_reversed = other_class_if_second(recipe, dataset, target).is_some();
    for (column, direction) in &recipe.monotone {
        let name = format!("monotone.{column}");
        let sign = if (*direction == Monotone::Up) == is_reversed { -1 } else { 1 };
        let is_contradicted =
            searched.contains(&&name) || params.0.contains_key(&name) && params.int(&name) != sign;
        let detail = if kind != BOOSTING {
            format!("{kind} cannot obey monotone constraints: use {BOOSTING}, or remove them")
        } else if is_contradicted {
            format!(
                "the hyperparameter {name} contradicts the monotone constraint of the training: remove it"
            )
        } else {
            params.0.insert(name, Value::Int(sign));
            continue;
        };
        return Err(PlanError::new(ErrorCode::BadRecipe, detail).in_column(column));
    }
    Ok(())
}

/// Returns the negative class of a binary target if it is the second in the models' order, to which the hyperparameter refers.
fn other_class_if_second(recipe: &Recipe, dataset: &Dataset, target: &str) -> Option<String> {
    let positive = recipe.positive.as_ref()?;
    let target = dataset.column(target)?;
    let labels = two_classes(target)?.iter().map(|class| class_label(target, class));
    order_classes(labels.collect()).pop().filter(|second| second != positive)
}

/// Returns a warning if a model's own constraint has the opposite effect on the positive class.
pub(super) fn reversed_constraint_note(
    dataset: &Dataset,
    spec: &TrainingSpec,
    recipe: &Recipe,
) -> Option<Note> {
    let mut constraints = spec.models.iter().flat_map(|model| monotone_columns(&model.params));
    let (column, sign) = constraints.find(|(column, _)| !recipe.monotone.contains_key(*column))?;
    let other = other_class_if_second(recipe, dataset, &spec.problem.target)?;
    let message = format!(
        "monotone.{column}={sign} refers to the class '{other}', so the probability of the positive class '{}' {} with this \
         column; the option monotone of the training refers to the positive class",
        recipe.positive.as_ref()?,
        if sign > 0 { "falls" } else { "rises" }
    );
    Some(Note::warning("monotone-other-class", message).in_column(column))
}

/// Returns a warning if the model at `winner`, or the ensemble, need not obey the constraint of some model.
pub(super) fn undelivered_constraint_note(spec: &TrainingSpec, winner: Option<usize>) -> Option<Note> {
    let all = Vec::from_iter(spec.models[..spec.candidate_count()].iter().map(|model| &model.params));
    let winner = winner?;
    match spec.ensemble {
        // Its weights may be negative.
        Some(ensemble) if ensemble.method == Method::Stacking => {
            unshared_constraint_note(&all, &[&Params::default()])
        }
        Some(_) => unshared_constraint_note(&all, &all),
        None => unshared_constraint_note(&all, all.get(winner..=winner).unwrap_or(&all)),
    }
}

/// Returns a warning if one of the `delivered` models lacks a constraint that one of `all` has.
pub fn unshared_constraint_note(all: &[&Params], delivered: &[&Params]) -> Option<Note> {
    let is_obeyed = |constraint: &(&str, i8)| {
        delivered.iter().all(|params| monotone_columns(params).any(|own| own == *constraint))
    };
    let (column, sign) =
        all.iter().flat_map(|params| monotone_columns(params)).find(|constraint| !is_obeyed(constraint))?;
    let message = format!(
        "monotone.{column}={sign} constrains only the model that has it, so the delivered model need not obey it; to \
         constrain every model, use the option monotone of the training"
    );
    Some(Note::warning("monotone-not-delivered", message).in_column(column))
}
