//! Warnings about models that are suspiciously good or no better than the baseline.

use dml_core::{Metric, Remedy, sort::SharedSort};

use super::{PermutationImportance, Report, compare, rare_class::is_accurate_by_imbalance};
use crate::table::Note;

/// Minimum score, and minimum share of the total permutation importance, for a leakage warning.
const LEAKAGE_THRESHOLD: f64 = 0.99;

/// Returns the warning `target-leakage` if a model is almost perfect and relies on at most `max_columns` of its features.
pub(crate) fn leakage_warning(
    target: &str,
    report: &Report,
    permutation: &PermutationImportance,
    max_columns: usize,
) -> Option<Note> {
    let accuracy = report.score(Metric::Accuracy).filter(|_| !is_accurate_by_imbalance(report));
    let score = report.score(Metric::R2).or(accuracy).filter(|score| *score >= LEAKAGE_THRESHOLD)?;
    let importance = &permutation.worse;
    let total: f64 = importance.values().map(|value| value.max(0.0)).sum();
    // A rare class makes any model accurate. The feature must at least halve the errors.
    let errors = match Metric::from_name(&permutation.metric) {
        Some(Metric::LogLoss) => report.score(Metric::LogLoss).unwrap_or(0.0),
        _ => accuracy.map_or(0.0, |accuracy| 1.0 - accuracy),
    };
    let mut ranked = Vec::from_iter(importance);
    ranked.shared_sort_by(|a, b| b.1.total_cmp(a.1));
    let count = (1..ranked.len().min(max_columns + 1)).find(|count| {
        let value: f64 = ranked[..*count].iter().map(|(_, value)| **value).sum();
        value >= LEAKAGE_THRESHOLD * total && value > errors
    })?;
    let mut note = if count == 1 {
        Note::warning("target-leakage", format!("it alone predicts '{target}' ({score:.4})"))
            .with_remedy(Remedy::Exclude { column: ranked[0].0.clone() })
    } else {
        let message = format!(
            "they alone predict '{target}' ({score:.4}); if either is not available at prediction time, exclude it from the \
             features"
        );
        Note::warning("target-leakage", message)
    };
    note.columns = ranked[..count].iter().map(|(name, _)| String::clone(name)).collect();
    Some(note)
}

/// Returns a nearly perfect score and the features that it rests on, unless an easy table explains it.
pub(crate) fn perfect_score_features(
    report: &Report,
    permutation: &PermutationImportance,
    is_easy: bool,
) -> Option<(f64, Vec<String>)> {
    /// The R² or ROC AUC that is suspect with any number of features, and the validation rows that this needs.
    const PERFECT_SCORE: f64 = 0.999;
    const MIN_ROWS: u64 = 100;
    /// The share of the permutation importance that the named features have.
    const NAMED_SHARE: f64 = 0.95;

    let accuracy = report.score(Metric::Accuracy).filter(|_| !is_accurate_by_imbalance(report));
    let r2 = report.score(Metric::R2);
    if let Some(note) = leakage_warning("", report, permutation, 2) {
        return Some((r2.or(accuracy)?, note.columns));
    }
    let score = match r2 {
        // Measurements of an easy table still have errors.
        Some(r2) => Some(r2).filter(|r2| *r2 >= PERFECT_SCORE),
        None if is_easy => None,
        None => {
            let auc = report.score(Metric::RocAuc).filter(|auc| *auc >= PERFECT_SCORE);
            accuracy.filter(|accuracy| *accuracy >= LEAKAGE_THRESHOLD).or(auc)
        }
    };
    let score = score.filter(|_| report.rows >= MIN_ROWS && permutation.worse.len() > 1)?;
    let mut ranked = Vec::from_iter(permutation.worse.iter().filter(|(_, value)| **value > 0.0));
    ranked.shared_sort_by(|a, b| b.1.total_cmp(a.1));
    let mut remaining = NAMED_SHARE * ranked.iter().map(|(_, value)| **value).sum::<f64>();
    let mut columns = Vec::new();
    for (name, value) in ranked {
        if remaining > 0.0 {
            columns.push(name.clone());
        }
        remaining -= value;
    }
    (!columns.is_empty()).then_some((score, columns))
}

/// Returns the warning `no-better-than-baseline` if a model does not beat the trivial model in `metric`, or if the
/// difference may be chance.
///
/// Much of the uncertainty of a loss comes from the test rows and affects both models alike. So the difference also
/// counts as significant if the 95% interval of R², ROC AUC, average precision or balanced accuracy excludes the
/// baseline.
pub fn baseline_warning(metric: &str, report: &Report, baseline: &Report) -> Option<Note> {
    let value = report.get(metric)?;
    let trivial = baseline.get(metric)?;
    let is_significant = |name: &str| {
        let trivial = baseline.get(name)?;
        Some(report.interval.get(name)?.iter().all(|bound| compare(name, *bound, trivial).is_lt()))
    };
    let scores = [Metric::R2, Metric::RocAuc, Metric::AveragePrecision, Metric::BalancedAccuracy];
    let names: [&str; 4] = scores.map(Metric::name);
    let tests: Vec<bool> = [metric].into_iter().chain(names).filter_map(is_significant).collect();
    let comparison = if compare(metric, value, trivial).is_ge() {
        "no better"
    } else if !tests.is_empty() && !tests.contains(&true) {
        "not significantly better"
    } else {
        return None;
    };
    let message = format!(
        "the best model is {comparison} than a constant prediction ({metric} {value:.4} against {trivial:.4}); check \
         that the metric suits the target, or add rows or informative features"
    );
    Some(Note::warning("no-better-than-baseline", message))
}
