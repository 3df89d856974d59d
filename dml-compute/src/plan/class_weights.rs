//! Checks boosting's class weights against the target's classes.

use dml_core::{Dataset, ErrorCode, Params, job::LearningProblem};

use super::PlanError;
use crate::{engine::listed_classes, learners::trees::named_class_weights, model::class_index};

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
