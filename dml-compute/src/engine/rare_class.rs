//! The sizes of a target's classes, as the statistics of its column give them.

use dml_core::{Dataset, Summary, Task, dataset::Count, job::LearningProblem};

use crate::{model::class_index, preprocess::class_rates::rare_classes};

/// Returns the classes that the target's statistics list, which are none for regression.
pub(crate) fn listed_classes<'a>(dataset: &'a Dataset, problem: &LearningProblem) -> &'a [Count] {
    let target = dataset.column(&problem.target).filter(|_| problem.task == Task::Classification);
    match target.map(|column| &column.summary) {
        Some(Summary::Numeric { counts, .. } | Summary::Categories { top: counts, .. }) => counts,
        Some(Summary::Blank) | None => &[],
    }
}

/// Returns true if one of the listed classes is rare.
pub(super) fn has_rare_class(dataset: &Dataset, problem: &LearningProblem) -> bool {
    rare_classes(&Vec::from_iter(listed_classes(dataset, problem).iter().map(|count| count.rows as f64)))
        .contains(&true)
}

/// Returns the rows of the smaller class, if the target has two classes and that one is rare.
pub(crate) fn rare_class_rows(dataset: &Dataset, problem: &LearningProblem) -> Option<u64> {
    let [first, second] = listed_classes(dataset, problem) else { return None };
    let is_rare = rare_classes(&[first.rows as f64, second.rows as f64]).contains(&true);
    is_rare.then_some(first.rows.min(second.rows))
}

/// Returns the rows of each of `classes` in the table. Those that the statistics do not list share the remaining rows.
pub(super) fn class_rows(dataset: &Dataset, problem: &LearningProblem, classes: &[String]) -> Vec<f64> {
    let mut rows = vec![None; classes.len()];
    for count in listed_classes(dataset, problem) {
        if let Some(class) = class_index(classes, &count.value) {
            rows[class] = Some(count.rows);
        }
    }
    let unlabeled = dataset.column(&problem.target).map_or(0, |column| column.nulls);
    let remaining = dataset.rows.saturating_sub(unlabeled + rows.iter().flatten().sum::<u64>());
    let unlisted = rows.iter().filter(|rows| rows.is_none()).count();
    rows.into_iter().map(|rows| rows.map_or(remaining as f64 / unlisted as f64, |rows| rows as f64)).collect()
}
