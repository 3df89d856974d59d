//! Checks of boosting's class weights and row sampling against the recipe and the target's classes.

use dml_core::{Dataset, ErrorCode, Params, job::LearningProblem};

use super::PlanError;
use crate::{engine::listed_classes, learners::trees::named_class_weights, model::class_index};

/// Rejects those of the hyperparameters `names` that need a later recipe than the one in `params`.
pub(super) fn check_boosting_recipe<'a>(
    params: &Params,
    mut names: impl Iterator<Item = &'a String>,
) -> Result<(), PlanError> {
    let is_new = |name: &&String| {
        ["scale_pos_weight", "gradient_sampling"].contains(&name.as_str())
            || name.starts_with("class_weight.")
    };
    let Some(name) = names.find(is_new).filter(|_| !params.rules().has_fourth_options) else { return Ok(()) };
    Err(PlanError::new(ErrorCode::BadRecipe, format!("{name} needs recipe 4: remove it, or set recipe to 4")))
}

/// Rejects a weight for a class that the target lacks, if its statistics list all classes.
pub(super) fn check_weighted_classes(
    params: &Params,
    dataset: &Dataset,
    problem: &LearningProblem,
) -> Result<(), PlanError> {
    let classes = listed_classes(dataset, problem);
    let missing = dataset.column(&problem.target).map_or(0, |column| column.nulls);
    let is_complete = classes.iter().map(|class| class.rows).sum::<u64>() + missing >= dataset.rows;
    let labels = Vec::from_iter(classes.iter().map(|class| class.value.as_str()));
    let unknown = named_class_weights(params).find(|(label, _)| class_index(&labels, label).is_none());
    let Some((label, _)) = unknown.filter(|_| is_complete) else { return Ok(()) };
    let detail =
        format!("class_weight.{label} names no class of the target: use one of {}", labels.join(", "));
    Err(PlanError::new(ErrorCode::ParamValue, detail))
}
