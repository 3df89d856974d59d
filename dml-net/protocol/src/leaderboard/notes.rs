//! The notes that accompany a leaderboard, with remedies in the terms of the user's interface.

use dml_compute::plan::internal::{class_notes, majority_class};
use dml_core::{Metric, Remedy, training::State};

use super::validation_report;
use crate::{
    format::evaluated_rows,
    view::{NewValidation, Note, TrainingView},
};

/// The code of the note that a submission has taken the name of an earlier training or study.
pub const NAME_MOVED: &str = "name-moved";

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
pub fn training_notes(training: &TrainingView, word: &dyn Fn(Remedy) -> String) -> Vec<Note> {
    training.notes.iter().map(|note| with_remedy(note, word)).collect()
}

/// Returns advice on how to read or improve the metrics of a training.
pub fn metric_notes(training: &TrainingView) -> Vec<Note> {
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn word(remedy: Remedy) -> String {
        format!("{remedy:?}")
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
            "target": "y", "features": ["x"], "validation": {"holdout": 0.2}, "seed": 0, "priority": 0, "created_ms": 0, "recipe": 1,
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
}
