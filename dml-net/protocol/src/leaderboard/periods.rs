//! The table of the selected model's score and bias in each validation period.

use dml_compute::metrics::heading;
use dml_core::Task;

use crate::{
    format::{count, decimals, metric_value},
    view::{PeriodView, TrainingView},
};

/// Number of leading columns that hold times. The others hold numbers.
pub const PERIOD_TIME_COLUMNS: usize = 2;

/// Returns the headings and the rows of the table, or `None` if the training has no periods.
pub fn period_table(training: &TrainingView) -> Option<(Vec<&str>, Vec<Vec<String>>)> {
    let metric = training.ranked_by();
    let largest_bias =
        training.periods.iter().filter_map(|period| period.bias).map(f64::abs).reduce(f64::max);
    let mut headings = vec!["from", "to", "rows", heading(metric)];
    headings.extend(largest_bias.map(|_| "bias"));
    let row = |period: &PeriodView| {
        let score = period.score.map_or("-".to_string(), |score| metric_value(metric, score));
        let mut cells = vec![period.from.clone(), period.to.clone(), count(period.rows), score];
        if let Some(places) = largest_bias.map(decimals) {
            cells.push(period.bias.map_or("-".to_string(), |bias| format!("{bias:+.places$}")));
        }
        cells
    };
    let rows = Vec::from_iter(training.periods.iter().map(row));
    (!rows.is_empty()).then_some((headings, rows))
}

/// Says whose scores the [`period_table`] has, and what its bias is.
pub fn period_caption(training: &TrainingView) -> String {
    let winner = training.models.first().map_or("the best model", |model| model.name.as_str());
    let has_bias = training.periods.iter().any(|period| period.bias.is_some());
    let bias = match training.task {
        Task::Regression if has_bias => " The bias is the mean prediction minus the mean target.",
        Task::Classification if has_bias => {
            " The bias is the mean probability of the positive class minus its share of the rows."
        }
        Task::Regression | Task::Classification => "",
    };
    format!("Validation scores of {winner} in each period.{bias}")
}
