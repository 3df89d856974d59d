//! States in plain words how a training's best model compares with the baseline, and which features it relies on.

use std::collections::BTreeMap;

use dml_compute::{
    metrics::{COST, Report, ThresholdGoal, detects_rare_class, heading},
    model::FEATURE_SET_MARKER,
};
use dml_core::{Metric, Recipe, Task, Threshold, training::State};

use crate::{
    format::{counted, decimals, metric_mean},
    view::{ModelView, TrainingView, report},
};

/// Maximum number of main features.
const MAX_FEATURES: usize = 5;

/// Minimum importance of a main feature, relative to the most important one.
const MIN_IMPORTANCE: f64 = 0.05;

/// Minimum number of positive predictions for which the precision is stated.
const MIN_FLAGGED_ROWS: u64 = 10;

/// Returns the verdict on a training that has succeeded, followed by the main features of `best`, its best model.
/// A [suspected leak](super::suspected_leak) is shown in its place.
pub fn verdict(training: &TrainingView, best: Option<&ModelView>) -> Option<String> {
    if let Some(summary) = &training.forecast {
        return super::forecast_verdict(summary);
    }
    let winner = training.models.iter().find(|model| Some(model.id) == training.best)?;
    let scores = report(winner.metrics.as_ref()).filter(|_| training.state == State::Succeeded)?;
    let (plain, figures) = figures(training.task, &scores, training.baseline.as_ref())?;
    let role = if training.ensemble.is_some() { "member" } else { "model" };
    let subject = format!("The best {role}, {},", winner.name);
    let has_warning = training.notes.iter().any(|note| note.code == "no-better-than-baseline");
    let ranking = Metric::from_name(training.ranked_by()).unwrap_or(plain);
    let beats = |metric: Metric, baseline: &Report| {
        let guess = best_guess(baseline).filter(|_| metric == Metric::Accuracy).map(|(accuracy, _)| accuracy);
        let pair = scores.score(metric).zip(guess.or(baseline.score(metric)));
        pair.is_some_and(|(own, trivial)| metric.compare(own, trivial).is_lt())
    };
    let ranking = match &training.baseline {
        Some(baseline) if !beats(ranking, baseline) && detects_rare_class(&scores, baseline) => {
            Metric::RocAuc
        }
        Some(_) | None => ranking,
    };
    let is_useful =
        !has_warning && training.baseline.as_ref().is_none_or(|baseline| beats(ranking, baseline));
    let on_ranking = |baseline: &Report| {
        let name = ranking.name();
        format!(
            "on {} ({} against {})",
            heading(name),
            metric_mean(&scores, name),
            metric_mean(baseline, name)
        )
    };
    let cost = training.baseline.as_ref().zip(training.positive.as_deref()).and_then(|(baseline, class)| {
        CostComparison::new(&scores, baseline, class, training.threshold.as_ref())
    });
    let mut text = match &training.baseline {
        None => format!("{subject} {figures}."),
        Some(_) if cost.as_ref().is_some_and(|cost| !cost.is_cheaper) => {
            format!("{subject} does not beat the baseline on cost. It {figures}.")
        }
        Some(baseline) if is_useful && beats(plain, baseline) => {
            format!("{subject} beats the baseline: it {figures}.")
        }
        Some(baseline) if is_useful => {
            format!("{subject} beats the baseline {}, but it {figures}.", on_ranking(baseline))
        }
        Some(baseline) => {
            format!(
                "{subject} is not clearly better than the baseline {}. It {figures}.",
                on_ranking(baseline)
            )
        }
    };
    text.extend(training.positive.as_ref().and_then(|class| positive_class(&scores, class)));
    text.extend(cost.map(|cost| cost.sentence));
    // The importances of a model that has learned nothing are noise.
    text.extend(best.filter(|_| is_useful).and_then(main_features));
    Some(text)
}

/// States the scores of any model beside those of the baseline, without claiming that the difference is significant.
pub fn model_verdict(model: &ModelView, baseline: Option<&Report>) -> Option<String> {
    if let Some(summary) = &model.forecast {
        return super::forecast_verdict(summary);
    }
    let scores = report(model.metrics.as_ref())?;
    let (_, figures) = figures(model.task, &scores, baseline)?;
    let mut text = format!("This model {figures}.");
    text.extend(model.positive.as_ref().and_then(|class| positive_class(&scores, class)));
    let threshold = Recipe::from_params(&model.params).threshold;
    let cost = baseline
        .zip(model.positive.as_deref())
        .and_then(|(baseline, class)| CostComparison::new(&scores, baseline, class, threshold.as_ref()));
    text.extend(cost.map(|cost| cost.sentence));
    Some(text)
}

/// A model's mean cost beside those of the constant predictions.
struct CostComparison {
    sentence: String,
    is_cheaper: bool,
}

impl CostComparison {
    /// Returns `None` unless the threshold is tuned for costs.
    fn new(
        scores: &Report,
        baseline: &Report,
        positive: &str,
        threshold: Option<&Threshold>,
    ) -> Option<Self> {
        let ThresholdGoal::Cost([false_positive, false_negative]) = ThresholdGoal::of(threshold)? else {
            return None;
        };
        let own = scores.get(COST)?;
        let amount = |cost: f64| format!("{cost:.*}", decimals(cost));
        // Unlike the confusion matrix, the accuracy of a constant follows the sample weights.
        let (lowest, others) = match constant_class(baseline).zip(baseline.score(Metric::Accuracy)) {
            Some((class, accuracy)) => {
                let share = if class == positive { accuracy } else { 1.0 - accuracy };
                let none = false_negative * share;
                let all = false_positive * (1.0 - share);
                let others = format!(
                    "{} for flagging no row and {} for flagging every row",
                    amount(none),
                    amount(all)
                );
                (none.min(all), others)
            }
            None => {
                let guess = baseline.get(COST)?;
                (guess, format!("{} for a guess that ignores the features", amount(guess)))
            }
        };
        let sentence = format!(" Its errors cost {} per row, against {others}.", amount(own));
        // A model that flags no row differs from that constant only by rounding.
        Some(Self { sentence, is_cheaper: own < lowest * (1.0 - 1e-9) })
    }
}

/// Returns the metric of a task that is easiest to understand, and a predicate that states it.
fn figures(task: Task, scores: &Report, baseline: Option<&Report>) -> Option<(Metric, String)> {
    Some(match task {
        Task::Classification => (Metric::Accuracy, accuracy(scores, baseline)?),
        Task::Regression => (Metric::Mae, mean_error(scores, baseline)?),
    })
}

fn accuracy(scores: &Report, baseline: Option<&Report>) -> Option<String> {
    let own = scores.score(Metric::Accuracy)?;
    let Some((trivial, class)) = baseline.and_then(best_guess) else {
        return Some(format!("is right for {} of the held-out rows", percent(own)));
    };
    let guess = match class {
        Some(class) => format!("always predicting '{class}'"),
        None => "a guess that ignores the features".into(),
    };
    let [own, trivial] = percents([own, trivial]);
    Some(format!("is right for {own} of the held-out rows, against {trivial} for {guess}"))
}

/// Returns the accuracy of the baseline, and its class. If a threshold makes it predict the rarer of two classes, the other is
/// the fair comparison.
fn best_guess(baseline: &Report) -> Option<(f64, Option<&str>)> {
    let accuracy = baseline.score(Metric::Accuracy)?;
    let class = constant_class(baseline);
    Some(match (class, baseline.confusion.as_ref().map(|confusion| &confusion.labels[..])) {
        (Some(class), Some([first, second])) if accuracy < 0.5 => {
            (1.0 - accuracy, Some(if class == first { second } else { first }))
        }
        _ => (accuracy, class),
    })
}

/// Returns the class that the baseline predicts, unless it differs between folds.
fn constant_class(baseline: &Report) -> Option<&str> {
    let confusion = baseline.confusion.as_ref()?;
    let is_predicted =
        |class: usize| confusion.matrix.iter().any(|row| row.get(class).is_some_and(|rows| *rows > 0));
    let mut predicted = confusion.labels.iter().enumerate().filter(|(class, _)| is_predicted(*class));
    let (_, label) = predicted.next()?;
    predicted.next().is_none().then_some(label)
}

fn mean_error(scores: &Report, baseline: Option<&Report>) -> Option<String> {
    let error = |report: &Report| report.score(Metric::Mae).map(|_| metric_mean(report, Metric::Mae.name()));
    let trivial =
        baseline.and_then(error).map(|error| format!(", against {error} for a constant prediction"));
    Some(format!("is off by {} on average{}", error(scores)?, trivial.unwrap_or_default()))
}

/// States recall and precision.
fn positive_class(scores: &Report, class: &str) -> Option<String> {
    let recall = scores.score(Metric::Recall)?;
    if recall == 0.0 {
        return Some(format!(" It finds none of the '{class}' rows."));
    }
    if let Some(flagged) = flagged_rows(scores, class).filter(|rows| *rows < MIN_FLAGGED_ROWS) {
        return Some(format!(
            " It finds {} of the '{class}' rows, and predicts '{class}' for only {}, too few to tell how often that is right.",
            percent(recall),
            counted(flagged, "held-out row")
        ));
    }
    let precision = percent(scores.score(Metric::Precision)?);
    Some(format!(
        " It finds {} of the '{class}' rows, and {precision} of its '{class}' predictions are right.",
        percent(recall)
    ))
}

/// Returns the number of rows for which `class` is predicted.
fn flagged_rows(scores: &Report, class: &str) -> Option<u64> {
    let confusion = scores.confusion.as_ref()?;
    let column = confusion.labels.iter().position(|label| label == class)?;
    Some(confusion.matrix.iter().filter_map(|row| row.get(column)).sum())
}

/// Returns the importance by which a model's features are ranked.
pub fn feature_scores(model: &ModelView) -> Option<&BTreeMap<String, f64>> {
    // Permutation importance is measured on held-out rows, so it does not reward overfitting.
    model.permutation.as_ref().map(|permutation| &permutation.worse).or(model.importance.as_ref())
}

fn main_features(model: &ModelView) -> Option<String> {
    let scores = feature_scores(model)?;
    let mut ranked = Vec::from_iter(scores.iter().filter(|(name, _)| !name.starts_with(FEATURE_SET_MARKER)));
    ranked.sort_by(|a, b| b.1.total_cmp(a.1));
    let largest = ranked.first().map(|(_, score)| **score).filter(|score| *score > 0.0)?;
    let main = ranked.iter().take(MAX_FEATURES).filter(|(_, score)| **score >= MIN_IMPORTANCE * largest);
    let names = Vec::from_iter(main.map(|(name, _)| name.as_str()));
    Some(format!("\n\nMain features, most important first: {}", names.join(", ")))
}

fn percent(share: f64) -> String {
    let [text] = percents([share]);
    text
}

/// Formats shares with the fewest decimals that tell them from each other, and from 0 and 100 %.
fn percents<const N: usize>(shares: [f64; N]) -> [String; N] {
    let format = |share: f64, decimals: usize| format!("{:.decimals$} %", share * 100.0);
    let is_clear = |decimals: &usize| {
        let differs = |a: f64, b: f64| a == b || format(a, *decimals) != format(b, *decimals);
        shares.iter().all(|a| shares.iter().chain(&[0.0, 1.0]).all(|b| differs(*a, *b)))
    };
    let decimals = (0..=4).find(is_clear).unwrap_or(4);
    shares.map(|share| format(share, decimals))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn accuracy_is_compared_with_the_more_frequent_class() {
        let confusion = json!({"labels": ["no", "yes"], "matrix": [[0, 77], [0, 23]]});
        let read = |metrics| report(Some(&metrics)).unwrap();
        let baseline = read(json!({"rows": 100, "accuracy": 0.23, "confusion": confusion}));
        let sentence = accuracy(&read(json!({"rows": 100, "accuracy": 0.78})), Some(&baseline)).unwrap();
        assert!(sentence.ends_with("against 77 % for always predicting 'no'"), "{sentence}");
    }
}
