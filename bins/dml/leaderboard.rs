//! Formats a training's models as a table, best first, followed by what the training delivers.

use comfy_table::{Cell, CellAlignment};
use dml_compute::{
    metrics::{Report, leaderboard_columns, primary, report_columns},
    model::OTHER_CLASS,
};
use dml_core::{Method, Metric, Task, training::State};
pub(crate) use dml_net::{
    protocol::format::{evaluated_rows, interval, metric},
    view::report,
};
use dml_net::{
    protocol::{
        format::metric_mean,
        leaderboard::{columns, ensemble_weight, outcome, validation_method, validation_report},
    },
    view::{EnsembleView, ModelDetails, NewValidation, TrainedView, TrainingDetails},
};
use serde_json::Value as Json;

use crate::console::{Console, counted, name_or_id};

/// Width beyond which a leaderboard loses its optional columns.
const MAX_WIDTH: usize = 100;

/// The metrics of the positive class, which a leaderboard shows whatever its width.
const POSITIVE_CLASS_METRICS: [Metric; 4] =
    [Metric::Precision, Metric::Recall, Metric::F1, Metric::AveragePrecision];

/// Formats the name and value of the ranking metric: `by`, or the task's default.
pub(crate) fn headline(metrics: Option<&Json>, by: Option<&str>) -> Option<String> {
    let report = report(metrics)?;
    let name = by.unwrap_or(primary(report.task()?));
    Some(format!("{name} {}", metric(&report, name)))
}

/// Formats a model's metrics on a table that includes the target.
pub(crate) fn evaluation_summary(task: Task, target: &str, report: &Report) -> String {
    let common = leaderboard_columns(task);
    let specific = report_columns(report).into_iter().filter(|column| !common.contains(column));
    let scores = common.iter().copied().chain(specific).filter(|(name, _)| report.get(name).is_some());
    let scores: Vec<String> =
        scores.map(|(name, heading)| format!("{heading} {}", metric(report, name))).collect();
    let unseen = report.confusion.as_ref().and_then(|confusion| {
        let row = confusion.labels.iter().position(|label| label == OTHER_CLASS)?;
        let rows = counted(confusion.matrix[row].iter().sum(), "row");
        Some(format!("; {rows} have a class that was not seen in training"))
    });
    let weighted = if report.effective_rows().is_some() { ", with its sample weights" } else { "" };
    format!(
        "evaluated against the table's {target} column{weighted}: {}{}",
        scores.join(", "),
        unseen.unwrap_or_default()
    )
}

/// Formats a training's title, leaderboard, outcome and failures. `best` is its best model.
pub(crate) fn render(console: &Console, training: &TrainingDetails, best: Option<&ModelDetails>) -> String {
    let (failed, rest): (Vec<_>, Vec<_>) =
        training.models.iter().partition(|model| model.state == State::Failed);
    let mut text = format!("{}\n", title(training));
    if !rest.is_empty() {
        text.push_str(&format!("\n{}\n", table(console, training, &rest).trim_fmt()));
    }
    if !failed.is_empty() {
        text.push_str("\nfailed:\n");
        for model in failed {
            let error = model.error.as_deref().unwrap_or("no reason given");
            text.push_str(&format!("  {}: {error}\n", model.name));
        }
    }
    let statements = outcome(training, best);
    if !statements.is_empty() {
        text.push('\n');
        text.extend(statements.iter().map(|(label, statement)| format!("{label}: {statement}\n")));
    }
    text
}

/// Formats an ensemble's score on the metric `name`, and the errors of its members.
pub(crate) fn ensemble_summary(ensemble: &EnsembleView, name: &str) -> String {
    let quality = ensemble.quality.as_ref().map_or("not evaluated".into(), |report| {
        let bounds = interval(report, name).map(|bounds| format!(" ({bounds})")).unwrap_or_default();
        let rows = counted(report.rows, "row");
        // Stacking fits its weights on the rest of the holdout.
        let subset_note = if ensemble.method == Method::Stacking { ", a subset of the test set" } else { "" };
        format!("{name} {}{bounds} on {rows}{subset_note}", metric(report, name))
    });
    let errors = ensemble.errors.iter().map(|error| {
        format!("\n  without {}: {}", error.member.as_deref().unwrap_or("evaluation"), error.why)
    });
    format!(
        "ensemble ({}): {} of {} models, {quality}{}",
        ensemble.method.name(),
        ensemble.members_used,
        ensemble.members_total,
        errors.collect::<String>()
    )
}

fn title(training: &TrainingDetails) -> String {
    let task = match training.task {
        Task::Classification => "classification",
        Task::Regression => "regression",
    };
    let method = validation_method(training.validation, training.time.as_deref());
    let reports = training.models.iter().filter_map(|model| validation_report(training, model));
    let validation = match (training.validation, reports.max_by_key(|report| report.rows)) {
        (NewValidation::Folds(_), _) => format!("{method} (mean ± std)"),
        (NewValidation::Holdout(_), None) => format!("to be evaluated on {method}"),
        (NewValidation::Holdout(_), Some(report)) if training.time.is_some() => {
            format!("evaluated on {}, {method}", evaluated_rows(&report))
        }
        (NewValidation::Holdout(_), Some(report)) => format!("evaluated on {}", evaluated_rows(&report)),
    };
    let weight = training.weight.as_ref().map_or(String::new(), |weight| format!(", weighted by '{weight}'"));
    let state = match training.state {
        State::Succeeded => String::new(),
        State::Queued => ", queued".into(),
        State::Running => format!(", {:.0} % done", training.progress * 100.0),
        State::Failed => ", failed".into(),
        State::Cancelled => ", cancelled".into(),
    };
    let name = name_or_id(training.name.as_ref(), &training.id);
    format!("{name}: {task} of {}, {validation}{weight}{state}", training.target)
}

/// A row of a leaderboard: a model, or the baseline.
struct Row<'a> {
    rank: usize,
    model: Option<&'a TrainedView>,
    report: Option<Report>,
}

/// A column of a leaderboard.
struct Column<'a> {
    heading: &'a str,
    cells: Vec<String>,
    alignment: CellAlignment,
    /// The order in which the column is dropped from a table that is too wide, highest first. 0 means never.
    drop_order: u8,
}

impl<'a> Column<'a> {
    fn new(heading: &'a str, rows: &[Row], cell: impl Fn(&Row) -> Option<String>) -> Self {
        let cells = rows.iter().map(|row| cell(row).unwrap_or_default()).collect();
        Self { heading, cells, alignment: CellAlignment::Right, drop_order: 0 }
    }

    /// Returns the width, including the padding.
    fn width(&self) -> usize {
        let texts = self.cells.iter().map(String::as_str).chain([self.heading]);
        texts.map(|text| text.chars().count()).max().unwrap_or(0) + 2
    }

    fn is_empty(&self) -> bool {
        self.cells.iter().all(String::is_empty)
    }
}

fn table(console: &Console, training: &TrainingDetails, models: &[&TrainedView]) -> comfy_table::Table {
    let mut rows: Vec<Row> = (1..)
        .zip(models)
        .map(|(rank, model)| Row { rank, model: Some(model), report: validation_report(training, model) })
        .collect();
    rows.extend(training.baseline.clone().map(|baseline| Row {
        rank: 0,
        model: None,
        report: Some(baseline),
    }));

    let mut columns = table_columns(training, &rows);
    columns.retain(|column| !column.is_empty());
    while columns.iter().map(Column::width).sum::<usize>() > MAX_WIDTH {
        // Of equals, `max_by_key` returns the last.
        let optional = (0..columns.len()).filter(|index| columns[*index].drop_order > 0);
        let Some(index) = optional.max_by_key(|index| columns[*index].drop_order) else { break };
        columns.remove(index);
    }

    let mut table = console.table(&Vec::from_iter(columns.iter().map(|column| column.heading)));
    for (table_column, column) in table.column_iter_mut().zip(&columns) {
        table_column.set_cell_alignment(column.alignment);
    }
    for row in 0..rows.len() {
        table.add_row(columns.iter().map(|column| Cell::new(&column.cells[row])));
    }
    table
}

/// Returns every column that a leaderboard may have.
fn table_columns<'a>(training: &'a TrainingDetails, rows: &[Row]) -> Vec<Column<'a>> {
    let rank = Column::new("#", rows, |row| row.model.and(row.report.as_ref()).map(|_| row.rank.to_string()));
    let name =
        Column::new("model", rows, |row| Some(row.model.map_or("baseline", |model| &model.name).into()));
    let mut all = vec![rank, Column { alignment: CellAlignment::Left, ..name }];
    for (name, heading) in columns(training) {
        if name == training.ranked_by() {
            all.push(Column::new(heading, rows, |row| Some(metric(row.report.as_ref()?, name))));
            let bounds = Column::new("95 % interval", rows, |row| interval(row.report.as_ref()?, name));
            all.push(Column { drop_order: 2, ..bounds });
        } else {
            let values = Column::new(heading, rows, |row| Some(metric_mean(row.report.as_ref()?, name)));
            let is_kept = POSITIVE_CLASS_METRICS.iter().any(|kept| kept.name() == name);
            all.push(Column { drop_order: u8::from(!is_kept), ..values });
        }
    }
    all.push(Column::new("weight", rows, |row| ensemble_weight(training, row.model?)));
    if rows.iter().filter_map(|row| row.model).any(|model| model.state != State::Succeeded) {
        let states = Column::new("state", rows, |row| row.model.map(state));
        all.push(Column { alignment: CellAlignment::Left, ..states });
    }
    all
}

fn state(model: &TrainedView) -> String {
    match model.state {
        State::Queued => "queued".into(),
        State::Running => format!("{:.0} %", model.progress * 100.0),
        State::Succeeded => "done".into(),
        State::Failed => "failed".into(),
        State::Cancelled => "cancelled".into(),
    }
}

#[cfg(test)]
mod tests;
