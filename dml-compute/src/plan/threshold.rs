//! Checks a requested threshold, and warns if validation does not support the tuned one.

use dml_core::{
    Dataset, ErrorCode, Metric, Recipe, Summary, Task, Threshold, TrainingSpec, dataset::Count,
    job::LearningProblem, sort::SharedSort,
};

use super::{PlanError, leaderboard::Leaderboard};
use crate::{
    metrics::{ThresholdGoal, unknown_threshold},
    table::{Note, counted},
};

/// The numbers of positive rows below which a threshold is unreliable, if it is tuned for a metric or for a requirement.
const MIN_METRIC_ROWS: u64 = 10;
const MIN_REQUIREMENT_ROWS: u64 = 20;

/// The number of values that an error lists.
const MAX_LISTED: usize = 6;

/// If two values have this share of the rows, the others are probably mistakes.
const MAIN_SHARE: f64 = 0.9;

/// Validates a recipe's threshold, and returns it in its standard spelling.
pub(super) fn check_threshold(recipe: &Recipe) -> Result<Option<Threshold>, PlanError> {
    let invalid = |detail: String| PlanError::new(ErrorCode::BadThreshold, detail);
    let text = match &recipe.threshold {
        Some(Threshold::Fixed(probability)) if *probability <= 0.0 || *probability >= 1.0 => {
            return Err(invalid(unknown_threshold(&probability.to_string())));
        }
        Some(Threshold::Tuned(text)) => text,
        other => return Ok(other.clone()),
    };
    let goal = ThresholdGoal::parse(text).map_err(invalid)?;
    Ok(Some(Threshold::Tuned(goal.to_string())))
}

/// Returns the error message for an option that needs two classes, which the target does not have.
pub(super) fn not_binary(option: &str, dataset: &Dataset, problem: &LearningProblem) -> String {
    let rule = format!("{option} applies only to a classification with two classes");
    let name = &problem.target;
    let target = dataset.column(name);
    let mut values: Vec<&Count> = match target.map(|column| &column.summary) {
        Some(Summary::Numeric { counts, .. } | Summary::Categories { top: counts, .. }) => {
            counts.iter().collect()
        }
        Some(Summary::Blank) | None => Vec::new(),
    };
    values.shared_sort_by(|a, b| b.rows.cmp(&a.rows));
    let labeled = dataset.rows - target.map_or(0, |column| column.nulls);
    let main: u64 = values.iter().take(2).map(|value| value.rows).sum();
    let has_strays = main as f64 >= MAIN_SHARE * labeled as f64;
    if values.len() <= 2 || (problem.task == Task::Regression && !has_strays) {
        return format!("{rule}, which '{name}' is not: remove it");
    }
    values.truncate(MAX_LISTED);
    let mut listed = Vec::from_iter(
        values.iter().map(|value| format!("'{}' ({})", value.value, counted(value.rows, "row"))),
    );
    let unlisted = labeled.saturating_sub(values.iter().map(|value| value.rows).sum());
    listed.extend((unlisted > 0).then(|| format!("others ({})", counted(unlisted, "row"))));
    let remedy = match has_strays {
        true => format!(
            "correct or drop the rows that are neither '{}' nor '{}'",
            values[0].value, values[1].value
        ),
        false => "merge them into two classes, or remove the option".into(),
    };
    format!("{rule}, but '{name}' has {}: {remedy}", listed.join(", "))
}

/// Returns the warnings that the winner's threshold misses a required precision, and that it rests on few rows.
pub(super) fn threshold_notes(spec: &TrainingSpec, leaderboard: &Leaderboard) -> Option<Vec<Note>> {
    let goal = ThresholdGoal::of(spec.recipe().threshold.as_ref())?;
    let winner = leaderboard.winner?;
    let assessment = leaderboard.assessment(winner)?;
    let report = leaderboard.report(winner)?;
    let class = assessment.positive.as_ref()?;
    let confusion = report.confusion.as_ref()?;
    let positives: u64 =
        confusion.matrix[confusion.labels.iter().position(|label| label == class)?].iter().sum();

    // The curve has a point for the threshold, which counts the rows that it was tuned on.
    let curve = assessment.thresholds.as_ref()?;
    let threshold = assessment.threshold?;
    let [_, wrong, right] = curve.points.iter().rfind(|point| point[0] <= threshold)?;
    let precision = if *right > 0.0 { right / (wrong + right) } else { 0.0 };
    let recall = if *right > 0.0 { right / curve.positives } else { 0.0 };
    let (rows, min_rows) = match goal {
        ThresholdGoal::Metric(_) => (positives, MIN_METRIC_ROWS),
        ThresholdGoal::Precision(_) => ((recall * positives as f64).round() as u64, MIN_REQUIREMENT_ROWS),
        ThresholdGoal::Recall(_) | ThresholdGoal::Cost(_) => (positives, MIN_REQUIREMENT_ROWS),
    };

    let mut notes = Vec::new();
    if let ThresholdGoal::Precision(required) = goal {
        let expected = report.score(Metric::Precision).unwrap_or(0.0);
        let highest = report.interval.get(Metric::Precision.name()).map_or(expected, |[_, high]| *high);
        // The curve's counts are scaled, and so rounded.
        let finding = if precision < required - 1e-9 {
            Some(format!(
                "no threshold reaches a precision of {required}, so the model uses the most precise one, which has \
                 {precision:.3} at a recall of {recall:.3}"
            ))
        } else {
            (expected < required && (highest < required || rows < min_rows)).then(|| {
                format!(
                    "the threshold reaches a precision of {required} only on the rows that it was tuned on, at a \
                     recall of {recall:.3}, and has {expected:.3} on other rows"
                )
            })
        };
        notes.extend(finding.map(|finding| {
            let message = format!("{finding}; require less, or add rows or informative features");
            Note::warning("precision-not-reached", message)
        }));
    }
    if rows < min_rows {
        let remedy = if positives >= min_rows {
            "require less, or add rows of that class"
        } else if report.std.is_none() {
            "use folds, which validate on more rows"
        } else {
            "add rows of that class"
        };
        let message = format!(
            "the threshold for {goal} rests on only {} of the positive class '{class}', so its precision and recall \
             on new rows may be very different; {remedy}",
            counted(rows, "validation row")
        );
        notes.push(Note::warning("few-positives", message));
    }
    Some(notes)
}
