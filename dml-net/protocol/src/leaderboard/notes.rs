//! The notes that accompany a leaderboard, with remedies in the terms of the user's interface.

use dml_compute::metrics::Report;
use dml_core::{Metric, Remedy, training::State};

use super::validation_report;
use crate::{
    format::{count, evaluated_rows},
    view::{NewValidation, Note, TrainingDetails},
};

/// Maximum share of the rows in a class that counts as rare.
const RARE_SHARE: f64 = 0.25;

/// Maximum recall at which a class counts as hardly ever predicted.
const LOW_RECALL: f64 = 0.25;

/// Minimum number of held-out rows of a rare class. A threshold that is tuned on fewer is mostly noise.
const MIN_RARE_ROWS: u64 = 10;

/// Returns a note with its remedy worded by `word`, which returns an imperative such as `pass --folds 5`.
pub fn with_remedy(note: &Note, word: &dyn Fn(Remedy) -> String) -> Note {
    let mut worded = note.clone();
    if let Some(remedy) = worded.remedy.take() {
        worded.message = format!("{}; {}, ", note.finding(), remedy.purpose());
        worded.message.push_str(&word(remedy));
    }
    worded
}

/// Returns a note without a remedy that needs an option of a training. Anyone can leave out a column.
pub(crate) fn without_remedy(note: &Note) -> Note {
    let mut worded = note.clone();
    if !matches!(worded.remedy.take(), Some(Remedy::Exclude { .. } | Remedy::ExcludeAll { .. })) {
        worded.message = note.finding().into();
    }
    worded
}

/// Returns the notes on a training. `word` is as for [`with_remedy`].
pub fn training_notes(training: &TrainingDetails, word: &dyn Fn(Remedy) -> String) -> Vec<Note> {
    // A worker of an earlier release does not send these.
    let mut absent = metric_notes(training);
    absent.retain(|note| training.notes.iter().all(|sent| sent.code != note.code));
    training.notes.iter().chain(&absent).map(|note| with_remedy(note, word)).collect()
}

/// Returns advice on how to read or improve the metrics of a training.
pub fn metric_notes(training: &TrainingDetails) -> Vec<Note> {
    let mut notes = Vec::new();
    for model in &training.models {
        if let Some(report) =
            validation_report(training, model).filter(|report| report.sample_fraction().is_some())
        {
            let name = &model.name;
            let rows = evaluated_rows(&report);
            let message = if model.kind == dml_core::recipe::ENSEMBLE && training.ensemble.is_none() {
                format!(
                    "{name} was evaluated on {rows}, so small differences from the other models may be noise"
                )
            } else {
                format!("{name} predicts slowly, so it was evaluated on {rows}")
            };
            notes.push(Note::info("sampled-evaluation", message));
        }
    }
    let best = training.models.first().filter(|_| training.state == State::Succeeded);
    let Some(best) = best.and_then(|best| validation_report(training, best)) else { return notes };
    if training.baseline.is_none() && training.ranked_by() == Metric::Accuracy.name() {
        notes.extend(majority_class(&best));
    }
    let is_undecided = training.threshold.is_none() && training.ensemble.is_none();
    let is_random_holdout = matches!(training.validation, NewValidation::Holdout(_))
        && training.time.is_none()
        && training.fold_column.is_none();
    notes.extend(class_notes(
        &best,
        training.positive.as_deref().filter(|_| is_undecided),
        is_random_holdout,
    ));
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
fn majority_class(best: &Report) -> Option<Note> {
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
    let message = format!(
        "the best model finds {} of the {} held-out rows of the rare class '{label}'",
        count(found),
        count(rows)
    );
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

    fn word(remedy: Remedy) -> String {
        format!("{remedy:?}")
    }

    fn report(matrix: [[u64; 2]; 2], accuracy_from: f64) -> Report {
        let rows: u64 = matrix.iter().flatten().sum();
        let report: Json = json!({"rows": rows, "accuracy": 0.98, "interval": {"accuracy": [accuracy_from, 0.99]},
                                  "confusion": {"labels": ["no", "yes"], "matrix": matrix}});
        serde_json::from_value(report).unwrap()
    }

    #[test]
    fn a_sampled_ensemble_is_not_called_slow() {
        let id = dml_core::Digest::of(b"");
        let models = ["ensemble", "knn"].map(|name| {
            json!({"id": id, "name": name, "kind": name, "params": {}, "state": "succeeded", "progress": 1, "round": 1,
                   "rounds": 1, "units_done": 1, "units": 1, "metrics": {"rows": 40, "sample_fraction": 0.5}})
        });
        let training = json!({
            "id": id, "name": "t-y", "state": "succeeded", "progress": 1, "task": "regression", "dataset": id,
            "target": "y", "features": ["x"], "validation": {"holdout": 0.2}, "seed": 0, "priority": 0, "created_ms": 0,
            "models": models,
        });
        let notes = metric_notes(&serde_json::from_value(training).unwrap());
        assert!(notes[0].message.starts_with("ensemble was evaluated on a random sample"), "{notes:?}");
        assert!(notes[1].message.starts_with("knn predicts slowly"), "{notes:?}");
    }

    #[test]
    fn only_the_remedy_is_reworded() {
        let leakage = Note::warning("target-leakage", "it predicts 'a; b'")
            .with_remedy(Remedy::Exclude { column: "x".into() });
        assert_eq!(
            with_remedy(&leakage, &word).message,
            "it predicts 'a; b'; if it is not available at prediction time, Exclude { column: \"x\" }"
        );
        let other = Note::info("other", "a finding; a remedy").in_column("x");
        assert_eq!(with_remedy(&other, &word), other);
    }

    #[test]
    fn warns_if_no_better_than_the_majority_class() {
        let warning = |from| majority_class(&report([[97, 0], [2, 1]], from));
        assert!(warning(0.96).unwrap().message.contains("always predicting 'no' is 97.0 % accurate"));
        assert_eq!(warning(0.971), None);
    }

    #[test]
    fn suggests_a_threshold_only_for_a_rare_class_that_is_missed() {
        let advice =
            |matrix| missed_class(&report(matrix, 0.5), "yes").map(|note| with_remedy(&note, &word).message);
        let missed = advice([[180, 0], [19, 1]]).unwrap();
        assert!(missed.contains("1 of the 20") && missed.ends_with("{ positive: None }"), "{missed}");
        assert!(advice([[0, 20], [0, 180]]).unwrap().ends_with("{ positive: Some(\"no\") }"));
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
