//! Words a suspected leak, which replaces the verdict on a training.

use dml_compute::model::FEATURE_SET_MARKER;
use dml_core::{Remedy, Truncated, training::State};

use crate::view::{Note, TrainingView};

/// Returns the warning whose columns may give away the target.
pub fn leak_warning(notes: &[Note]) -> Option<&Note> {
    notes.iter().find(|note| note.code == "target-leakage")
}

/// Returns the [`leak_warning`] of a training, unless it has failed and so has no scores to doubt.
pub fn suspected_leak(training: &TrainingView) -> Option<&Note> {
    leak_warning(&training.notes).filter(|_| training.state != State::Failed)
}

/// Returns the text that replaces the verdict. It names the suspects, and leaves the reasons to the warning.
pub fn leak_verdict(leak: &Note, target: &str) -> String {
    let mut names = Vec::from_iter(leak.columns.iter().map(|name| format!("'{}'", Truncated(name))));
    names.extend((leak.more_columns > 0).then(|| format!("{} more", leak.more_columns)));
    let suspects = match &names[..] {
        [] => "the features".to_string(),
        [only] => format!("the column {only}"),
        [others @ .., last] => format!("the columns {} and {last}", others.join(", ")),
    };
    format!("Suspected leak: {suspects} may give away '{target}', so the scores may not hold for new rows.")
}

/// Returns the features of a training other than the suspects, or `None` if it has no suspects or nothing else.
pub fn unsuspected_features(training: &TrainingView) -> Option<Vec<String>> {
    let leak = suspected_leak(training).filter(|leak| !leak.columns.is_empty())?;
    let suspects = match &leak.remedy {
        Some(Remedy::ExcludeAll { columns }) => columns,
        Some(_) | None => Some(&leak.columns).filter(|_| leak.more_columns == 0)?,
    };
    let mut features = training.features.clone();
    features.retain(|name| !suspects.contains(name));
    features.iter().any(|name| !name.starts_with(FEATURE_SET_MARKER)).then_some(features)
}
