//! The notes on how to read the metrics of a training's best model.

use dml_core::{Metric, Note, Remedy, TrainingSpec, Validation};

use super::leaderboard::{Leaderboard, ranking_metric};
use crate::{metrics::Report, table::counted};

/// Maximum share of the rows in a class that counts as rare.
const RARE_SHARE: f64 = 0.25;

/// Maximum recall at which a class counts as hardly ever predicted.
const LOW_RECALL: f64 = 0.25;

/// Minimum number of held-out rows of a rare class. A threshold that is tuned on fewer is mostly noise.
const MIN_RARE_ROWS: u64 = 10;

/// Returns the notes on the metrics of the model that a local training delivers. A cluster derives them from its view of
/// the training.
pub(super) fn best_model_notes(spec: &TrainingSpec, leaderboard: &Leaderboard) -> Vec<Note> {
    let best = leaderboard.best().filter(|_| spec.is_validated());
    let Some(assessment) = best.and_then(|best| leaderboard.assessment(best)) else { return Vec::new() };
    let report = assessment.report();
    let mut notes = Vec::new();
    if report.sample_fraction().is_some() {
        let rows = counted(report.rows, "held-out row");
        notes.push(Note::info(
            "sampled-evaluation",
            format!("the model was evaluated on a random sample of {rows}"),
        ));
    }
    if leaderboard.baseline().is_none() && ranking_metric(spec) == Metric::Accuracy.name() {
        notes.extend(majority_class(report));
    }
    let recipe = spec.recipe();
    let is_undecided = recipe.threshold.is_none() && spec.ensemble.is_none();
    let is_random_holdout = matches!(spec.validation, Validation::Holdout(_))
        && recipe.time.is_none()
        && recipe.fold_column.is_none();
    notes.extend(class_notes(report, recipe.positive.as_deref().filter(|_| is_undecided), is_random_holdout));
    notes
}

/// Returns the warnings about classes that a model misses or was not tested on. `positive` is the positive class of a
/// binary classifier without a threshold.
pub fn class_notes(best: &Report, positive: Option<&str>, is_random_holdout: bool) -> Vec<Note> {
    let missed = positive.and_then(|positive| missed_class(best, positive));
    missed.into_iter().chain(untested_classes(best, is_random_holdout)).collect()
}

/// Warns if the model is not significantly more accurate than always predicting the majority class. This stands in
/// for the baseline, which trainings of recipe 1 lack.
pub fn majority_class(best: &Report) -> Option<Note> {
    let confusion = best.confusion.as_ref()?;
    let classes = confusion.matrix.iter().map(|row| row.iter().sum::<u64>());
    let (label, rows) = confusion.labels.iter().zip(classes).max_by_key(|(_, rows)| *rows)?;
    let share = rows as f64 / best.rows as f64;
    let [lower_bound, _] = best.interval.get(Metric::Accuracy.name())?;
    let message = format!(
        "always predicting '{label}' is {:.1} % accurate, and no model is significantly better; compare the other metrics",
        share * 100.0
    );
    (share >= *lower_bound).then(|| Note::warning("no-better-than-baseline", message))
}

/// Warns if a binary classifier hardly ever predicts its rare class.
fn missed_class(best: &Report, positive: &str) -> Option<Note> {
    let confusion = best.confusion.as_ref()?;
    let rows_of = |class: &usize| confusion.matrix[*class].iter().sum::<u64>();
    let rare = (0..confusion.matrix.len()).filter(|class| rows_of(class) > 0).min_by_key(rows_of)?;
    let label = confusion.labels.get(rare)?;
    let rows = rows_of(&rare);
    let found = *confusion.matrix[rare].get(rare)?;
    let is_rare = rows >= MIN_RARE_ROWS && rows as f64 <= RARE_SHARE * best.rows as f64;
    if !is_rare || found as f64 > LOW_RECALL * rows as f64 {
        return None;
    }
    let message =
        format!("the best model finds {found} of the {rows} held-out rows of the rare class '{label}'");
    let remedy = Remedy::TuneThreshold { positive: (label != positive).then(|| label.clone()) };
    Some(Note::warning("rare-class-missed", message).with_remedy(remedy))
}

/// Warns if some classes have no held-out rows.
fn untested_classes(best: &Report, suggests_folds: bool) -> Option<Note> {
    let confusion = best.confusion.as_ref()?;
    let classes = confusion.labels.iter().zip(&confusion.matrix);
    let untested = classes.filter(|(_, row)| row.iter().all(|rows| *rows == 0));
    let untested: Vec<String> = untested.map(|(label, _)| format!("'{label}'")).collect();
    let message =
        format!("no held-out row is of {}, so the metrics do not cover every class", untested.join(", "));
    let note = (!untested.is_empty()).then(|| Note::warning("untested-class", message))?;
    Some(if suggests_folds { note.with_remedy(Remedy::CrossValidate) } else { note })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value as Json, json};

    use super::*;

    fn report(matrix: [[u64; 2]; 2], accuracy_from: f64) -> Report {
        let rows: u64 = matrix.iter().flatten().sum();
        let report: Json = json!({"rows": rows, "accuracy": 0.98, "interval": {"accuracy": [accuracy_from, 0.99]},
                                  "confusion": {"labels": ["no", "yes"], "matrix": matrix}});
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn warns_if_no_better_than_the_majority_class() {
        let warning = |from| majority_class(&report([[97, 0], [2, 1]], from));
        assert!(warning(0.96).unwrap().message.contains("always predicting 'no' is 97.0 % accurate"));
        assert_eq!(warning(0.971), None);
    }

    #[test]
    fn suggests_a_threshold_only_for_a_rare_class_that_is_missed() {
        let advice = |matrix| missed_class(&report(matrix, 0.5), "yes");
        let missed = advice([[180, 0], [19, 1]]).unwrap();
        assert!(missed.message.contains("1 of the 20"), "{missed}");
        assert_eq!(missed.remedy, Some(Remedy::TuneThreshold { positive: None }));
        let other = advice([[0, 20], [0, 180]]).unwrap();
        assert_eq!(other.remedy, Some(Remedy::TuneThreshold { positive: Some("no".into()) }));
        assert_eq!(advice([[180, 0], [10, 10]]), None, "half are found");
        assert_eq!(advice([[110, 0], [90, 0]]), None, "the class is not rare");
        assert_eq!(advice([[197, 0], [3, 0]]), None, "too few rows to tune on");
    }

    #[test]
    fn warns_about_classes_without_held_out_rows() {
        let warning = |matrix| untested_classes(&report(matrix, 0.5), false);
        assert!(warning([[3, 0], [0, 0]]).unwrap().message.contains("no held-out row is of 'yes'"));
        assert_eq!(warning([[2, 0], [1, 0]]), None);
    }
}
