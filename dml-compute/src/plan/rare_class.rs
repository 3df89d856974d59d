//! The defaults for a target with a rare class: its validation, its ranking metric and the samples of its portfolio.

use dml_core::{
    Dataset, Effort, Metric, Params, Recipe, Summary, Task, Value, job::LearningProblem, recipe::Race,
};

use crate::{
    engine::{listed_classes, rare_class_rows},
    metrics::{THRESHOLD_METRICS, ThresholdGoal},
};

/// The rows of the rare class below which cross-validation replaces a holdout, and the cells up to which it may. A tuned
/// threshold needs more rows than a comparison of models does, and justifies more work.
const FOR_SELECTION: (u64, u64) = (250, 1 << 22);
const FOR_THRESHOLD: (u64, u64) = (1000, 1 << 24);

/// The rows of a rare class that early stopping and a trial should get, and the most of a table that the former may take.
const WANTED_ROWS: f64 = 100.0;
const MAX_STOPPING_SHARE: f64 = 0.2;
/// The share of the rows below which a positive amount is treated like a rare class.
const MAX_EVENT_SHARE: f64 = 0.02;

/// Enlarges the samples of a portfolio's early stopping and trials for a rare class. `metric` is the requested one.
pub(super) fn enlarge_samples(
    models: &mut [(String, Params)],
    race: Option<&mut Race>,
    metric: Option<&str>,
    dataset: &Dataset,
    problem: &LearningProblem,
) {
    if let Some(rows) = rare_class_rows(dataset, problem).or(rare_event_rows(dataset, problem)) {
        let wanted = ((100.0 * WANTED_ROWS / rows as f64).ceil() / 100.0).min(MAX_STOPPING_SHARE);
        for (_, params) in models.iter_mut().filter(|(_, params)| params.bool("early_stopping")) {
            let share = params.float("validation_fraction").max(wanted);
            params.0.insert("validation_fraction".into(), Value::Float(share));
        }
    }
    // Trials already have enough rows outside the largest class, which suffices for a mean over the rows.
    let is_mean_over_classes = metric
        .and_then(Metric::from_name)
        .is_some_and(|metric| !metric.is_loss() && metric != Metric::Accuracy);
    let rarest = listed_classes(dataset, problem).iter().map(|class| class.rows).min();
    if let Some((race, rows)) = race.zip(rarest).filter(|_| is_mean_over_classes) {
        let wanted = (1000.0 * WANTED_ROWS / rows as f64).ceil() as u32;
        *race = Race::new(race.finalists, race.trial_permille.max(wanted));
    }
}

/// Returns the effective number of rows (Kish 1965) that carry an amount which is almost always zero.
fn rare_event_rows(dataset: &Dataset, problem: &LearningProblem) -> Option<u64> {
    let target = dataset.column(&problem.target).filter(|_| problem.task == Task::Regression)?;
    let Summary::Numeric { min: 0.0, mean, std, .. } = target.summary else { return None };
    let share = 1.0 / (1.0 + (std / mean) * (std / mean));
    (share < MAX_EVENT_SHARE).then(|| (share * dataset.rows as f64).ceil() as u64)
}

/// Returns the number of folds if a holdout would have too few rows of a rare class. `metric` is the requested one.
pub(super) fn rare_class_folds(
    recipe: &Recipe,
    metric: Option<&str>,
    dataset: &Dataset,
    problem: &LearningProblem,
) -> Option<u32> {
    // One group might have the whole class, and its fold could not be fitted.
    if problem.group.is_some() {
        return None;
    }
    let is_tuned = match &recipe.threshold {
        Some(threshold) => ThresholdGoal::of(Some(threshold)).is_some(),
        None => {
            metric.is_some_and(|name| name != Metric::Accuracy.name() && THRESHOLD_METRICS.contains(&name))
        }
    };
    let is_fast = recipe.effort == Effort::Fast;
    let (min_rows, max_cells) = if is_tuned { FOR_THRESHOLD } else { (!is_fast).then_some(FOR_SELECTION)? };
    let cells = dataset.rows.saturating_mul(problem.features.len() as u64);
    (rare_class_rows(dataset, problem)? < min_rows && cells <= max_cells).then_some(if is_fast {
        5
    } else {
        3
    })
}

/// Returns the default metric for a tuned threshold, unless that is the log loss. With a rare class or class weights, the
/// log loss says little about the labels that the threshold will give.
pub(super) fn threshold_metric(recipe: &Recipe, models: &[&Params], has_rare_class: bool) -> Option<Metric> {
    let weights_classes = |params: &&Params| {
        let factor = params.float("scale_pos_weight");
        params.text("class_weight") == "balanced" || (factor > 0.0 && factor != 1.0)
    };
    let applies = has_rare_class || models.iter().any(weights_classes);
    ThresholdGoal::of(recipe.threshold.as_ref()).filter(|_| applies)?.ranking_metric()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{
        Engine, MemoryInputs, Registry,
        plan::TrainingRequest,
        table::{ReadOptions, TableReader},
        testing::noise,
    };

    /// Plans the portfolio for 20,000 rows with these classes, and returns the share of the rows that its last booster
    /// holds out and the thousandths that a trial gets.
    fn samples(class: fn(u64) -> u64, metric: &str) -> (f64, u32) {
        let rows = (0..20_000).map(|row| format!("{},c{}\n", noise(row, 0), class(row)));
        let table = format!("x,y\n{}", String::from_iter(rows));
        let mut chunks = Vec::new();
        let summary = TableReader::new(ReadOptions::default()).read(table.as_bytes(), &mut chunks).unwrap();
        let dataset = MemoryInputs::default().put_table(&chunks, summary.columns);
        let request = json!({"dataset": "", "target": "y", "metric": metric, "budget": 0.01});
        let request: TrainingRequest = serde_json::from_value(request).unwrap();
        let spec = request.plan(&Engine::new(Registry::default()), &dataset).unwrap();
        let booster = spec.models.iter().rfind(|model| model.kind == "gradient_boosting").unwrap();
        (booster.params.float("validation_fraction"), spec.recipe().race.unwrap().trial_permille)
    }

    #[test]
    fn early_stopping_and_trials_get_enough_rows_of_a_rare_class() {
        let binary: fn(u64) -> u64 = |row| u64::from(row.is_multiple_of(100));
        let balanced: fn(u64) -> u64 = |row| row % 2;
        assert_eq!([balanced, binary].map(|class| samples(class, "log_loss").0), [0.1, 0.2]);
        let three: fn(u64) -> u64 = |row| if row < 125 { 2 } else { row % 2 };
        assert_eq!(samples(three, "macro_f1").1, 800);
        assert!(samples(three, "log_loss").1 < 800);
    }
}
