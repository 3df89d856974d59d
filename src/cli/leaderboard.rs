//! Formats a training's result: the verdict, the finalists as a table, and what the training delivers.

use comfy_table::{Cell, CellAlignment};
use dml_compute::{
    metrics::{Report, heading, leaderboard_columns, primary, report_columns},
    model::unknown_class_note,
};
use dml_core::{Method, Metric, Params, Recipe, Remedy, Task, recipe::Gaps, training::State};
pub(crate) use dml_net::{
    protocol::format::{evaluated_rows, interval, metric},
    view::report,
};
use dml_net::{
    protocol::{
        format::metric_mean,
        leaderboard::{
            PERIOD_TIME_COLUMNS, columns, ensemble_weight, is_eliminated, leak_verdict, outcome,
            period_caption, period_table, rank_explanation, suspected_leak, training_split,
            unsuspected_features, validation_report, verdict,
        },
    },
    view::{EnsembleView, ModelView, NewValidation, TrainedView, TrainingView},
};
use serde_json::Value as Json;

use crate::cli::{
    console::{Console, counted, name_or_id},
    layout::Table,
    training_notes::NotePrinter,
};

const INTERVAL: &str = "95 % interval";

/// The metrics that a narrow leaderboard drops last, in that order, after the others and the interval.
const MAIN_METRICS: [Metric; 7] = [
    Metric::RocAuc,
    Metric::F1,
    Metric::Precision,
    Metric::Recall,
    Metric::Mae,
    Metric::R2,
    Metric::Accuracy,
];

/// Formats the name and value of the ranking metric: `by`, or the task's default.
pub(crate) fn headline(metrics: Option<&Json>, by: Option<&str>) -> Option<String> {
    let report = report(metrics)?;
    let name = by.unwrap_or(primary(report.task()?));
    Some(format!("{name} {}", metric(&report, name)))
}

/// Formats the name and the score of a training's best model.
pub(crate) fn best_result(training: &TrainingView) -> Option<String> {
    let best = training.models.iter().find(|model| Some(model.id) == training.best)?;
    let score = headline(best.metrics.as_ref(), training.metric.as_deref());
    Some(score.map_or_else(|| best.name.clone(), |score| format!("{}, {score}", best.name)))
}

/// Formats a model's metrics on a table that includes the target.
pub(crate) fn evaluation_summary(task: Task, target: &str, report: &Report) -> String {
    let common = leaderboard_columns(task);
    let specific = report_columns(report).into_iter().filter(|column| !common.contains(column));
    let scores = common.iter().copied().chain(specific).filter(|(name, _)| report.get(name).is_some());
    let scores: Vec<String> =
        scores.map(|(name, heading)| format!("{heading} {}", metric(report, name))).collect();
    let unseen = unknown_class_note(report).map(|note| format!("\nwarning: {}", note.message));
    let weighted = if report.effective_rows().is_some() { ", with its sample weights" } else { "" };
    format!(
        "evaluated against the table's {target} column{weighted}: {}{}",
        scores.join(", "),
        unseen.unwrap_or_default()
    )
}

/// Returns a line to follow [`evaluation_summary`] if a forecaster's scores may not cover exactly the table's `rows`.
pub(crate) fn scored_steps(params: &Params, report: &Report, rows: u64) -> String {
    let steps = counted(report.rows, "step");
    match Recipe::from_params(params).forecast {
        Some(options) if options.aggregate.is_some() => {
            format!("\nthe scores cover {steps}, each with the rows of one series and complete period")
        }
        Some(options) if options.gaps == Some(Gaps::Zero) => {
            format!("\nthe scores cover {steps}, with gaps as zeros; series without any row are left out")
        }
        Some(_) if report.rows != rows => format!("\nthe scores cover {steps}"),
        Some(_) | None => String::new(),
    }
}

/// Formats a training's verdict, title, leaderboard, failures, outcome and periods. `best` is its best model, and `notes`
/// words the remedy of a leak.
pub(crate) fn render(
    console: &Console,
    training: &TrainingView,
    best: Option<&ModelView>,
    notes: &NotePrinter<'_>,
) -> String {
    let (failed, rest): (Vec<_>, Vec<_>) =
        training.models.iter().partition(|model| model.state == State::Failed);
    let verdict =
        leak_paragraph(console, training, notes).or_else(|| Some(console.wrap(&verdict(training, best)?)));
    let mut text = verdict.map(|verdict| format!("{verdict}\n\n")).unwrap_or_default();
    text.push_str(&console.wrap(&format!("{}\n", title(training))));
    if !rest.is_empty() {
        text.push_str(&format!("\n{}\n", table(console, training, &rest)));
    }
    if !failed.is_empty() {
        text.push_str("\nfailed:\n");
        for model in failed {
            let error = model.error.as_deref().unwrap_or("no reason given");
            text.push_str(&format!("  {}: {error}\n", model.name));
        }
    }
    let mut statements = outcome(training, best);
    statements.extend(rank_explanation(training).map(|reason| ("rank", reason)));
    if !statements.is_empty() {
        text.push('\n');
        text.extend(
            statements.iter().map(|(label, statement)| console.wrap(&format!("{label}: {statement}\n"))),
        );
    }
    text.extend(periods(console, training));
    text
}

/// Formats a suspected leak, with the flags that train without its columns.
fn leak_paragraph(console: &Console, training: &TrainingView, notes: &NotePrinter<'_>) -> Option<String> {
    let leak = suspected_leak(training)?;
    let finding = leak_verdict(leak, &training.target);
    let Some(kept) = unsuspected_features(training) else { return Some(console.wrap(&finding)) };
    let mut suspects = training.features.clone();
    suspects.retain(|name| !kept.contains(name));
    let remedy = match &suspects[..] {
        [column] => Remedy::Exclude { column: column.clone() },
        columns => Remedy::ExcludeAll { columns: columns.to_vec() },
    };
    let prose = console.wrap(&format!("{finding} Train again {}:", remedy.purpose()));
    // The flags stay on one line, so that they can be copied.
    Some(format!("{prose}\n  {}", notes.word(remedy)))
}

/// Formats the winner's score and bias in each validation period, if there are several.
fn periods(console: &Console, training: &TrainingView) -> Option<String> {
    let (headings, rows) = period_table(training)?;
    let alignment =
        |index: usize| if index < PERIOD_TIME_COLUMNS { CellAlignment::Left } else { CellAlignment::Right };
    let alignments = (0..headings.len()).map(alignment).collect();
    let mut table = console.table(&headings).align_headings(alignments).optional(&["to", "rows"]);
    for row in &rows {
        table.add_row(
            row.iter().enumerate().map(|(index, cell)| Cell::new(cell).set_alignment(alignment(index))),
        );
    }
    Some(format!("\n{}\n\n{table}\n", console.wrap(&period_caption(training))))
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

fn title(training: &TrainingView) -> String {
    let task = match training.task {
        Task::Classification => "classification",
        Task::Regression => "regression",
    };
    let method = training_split(training);
    let reports = training.models.iter().filter_map(|model| validation_report(training, model));
    let validation = match (training.validation, reports.max_by_key(|report| report.rows)) {
        (NewValidation::Folds(0), _) => method,
        (NewValidation::Folds(_), _) => format!("{method} (± fold std)"),
        (NewValidation::Holdout(_), None) => format!("to be evaluated on {method}"),
        (NewValidation::Holdout(_), Some(report))
            if training.time.is_some() || training.fold_column.is_some() =>
        {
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
    /// `None` for the baseline and for an eliminated model.
    rank: Option<usize>,
    model: Option<&'a TrainedView>,
    report: Option<Report>,
}

impl<'a> Row<'a> {
    fn of_model(rank: Option<usize>, model: &'a TrainedView) -> Self {
        Self { rank, model: Some(model), report: report(model.metrics.as_ref()) }
    }
}

/// A column of a leaderboard.
struct Column<'a> {
    heading: &'a str,
    cells: Vec<String>,
    alignment: CellAlignment,
}

impl<'a> Column<'a> {
    fn new(heading: &'a str, rows: &[Row], cell: impl Fn(&Row) -> Option<String>) -> Self {
        let cells = rows.iter().map(|row| cell(row).unwrap_or_default()).collect();
        Self { heading, cells, alignment: CellAlignment::Right }
    }

    fn is_empty(&self) -> bool {
        self.cells.iter().all(String::is_empty)
    }
}

fn table(console: &Console, training: &TrainingView, models: &[&TrainedView]) -> Table {
    let (eliminated, finalists): (Vec<&TrainedView>, Vec<_>) =
        models.iter().partition(|model| is_eliminated(training, model));
    let mut rows = Vec::from_iter((1..).zip(finalists).map(|(rank, model)| Row::of_model(Some(rank), model)));
    rows.extend(training.baseline.clone().map(|report| Row {
        rank: None,
        model: None,
        report: Some(report),
    }));
    // The scores of short trials are not comparable with those of full fits, so they get no rank.
    let hides_eliminated = console.width().is_some() && !eliminated.is_empty();
    if !hides_eliminated {
        rows.extend(eliminated.iter().map(|model| Row::of_model(None, model)));
    }

    let mut columns = table_columns(training, &rows);
    columns.retain(|column| !column.is_empty());
    let headings = Vec::from_iter(columns.iter().map(|column| column.heading));
    let alignments = columns.iter().map(|column| column.alignment).collect();
    let mut table = console.table(&headings).align_headings(alignments).optional(&drop_order(training));
    for row in 0..rows.len() {
        table.add_row(
            columns.iter().map(|column| Cell::new(&column.cells[row]).set_alignment(column.alignment)),
        );
    }
    if hides_eliminated {
        table.omit(counted(eliminated.len() as u64, "eliminated model"));
    }
    table
}

/// Returns the headings of the columns that may be dropped, the least important first.
fn drop_order(training: &TrainingView) -> Vec<&str> {
    let main = MAIN_METRICS.map(Metric::label);
    let others = columns(training).into_iter().rev().map(|(_, heading)| heading);
    let order = others.filter(|heading| !main.contains(heading)).chain([INTERVAL]).chain(main);
    order.filter(|other| *other != heading(training.ranked_by())).collect()
}

/// Returns every column that a leaderboard may have.
fn table_columns<'a>(training: &'a TrainingView, rows: &[Row]) -> Vec<Column<'a>> {
    let rank = Column::new("#", rows, |row| row.report.as_ref().and(row.rank).map(|rank| rank.to_string()));
    let name =
        Column::new("model", rows, |row| Some(row.model.map_or("baseline", |model| &model.name).into()));
    let mut all = vec![rank, Column { alignment: CellAlignment::Left, ..name }];
    for (name, heading) in columns(training) {
        if name == training.ranked_by() {
            all.push(Column::new(heading, rows, |row| Some(metric(row.report.as_ref()?, name))));
            all.push(Column::new(INTERVAL, rows, |row| interval(row.report.as_ref()?, name)));
        } else {
            all.push(Column::new(heading, rows, |row| Some(metric_mean(row.report.as_ref()?, name))));
        }
    }
    all.push(Column::new("weight", rows, |row| ensemble_weight(training, row.model?)));
    if rows
        .iter()
        .any(|row| row.model.is_some_and(|model| model.state != State::Succeeded || row.rank.is_none()))
    {
        let states = Column::new("state", rows, |row| {
            row.model.map(|model| if row.rank.is_some() { state(model) } else { "eliminated".into() })
        });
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
