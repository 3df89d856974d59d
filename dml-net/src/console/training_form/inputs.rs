//! Renders the form.

use dml_compute::metrics::{THRESHOLD_METRICS, heading, ranking_metrics};
use dml_core::{Column, Effort, Summary, Task, dataset::Count};
use maud::{Markup, html};
use serde_json::Value as Json;

use super::{FormMode, request::FormFields};
use crate::{
    console::{format, trainings::task_name},
    protocol::{routes::escape, view::DatasetView},
};

/// Maximum number of columns for which the form offers a choice among them.
const MAX_LISTED_COLUMNS: usize = 200;

/// The form for one target.
pub(super) struct TrainingForm<'a> {
    pub(super) mode: FormMode,
    pub(super) dataset: &'a DatasetView,
    pub(super) target: &'a Column,
    pub(super) task: Task,
    /// The user's input, after a rejected submission.
    pub(super) submitted: FormFields<'a>,
}

impl TrainingForm<'_> {
    /// Renders the form. `algorithms` is the response of `GET /v1/kinds`.
    pub(super) fn render(&self, algorithms: &Json) -> Markup {
        let Self { mode, dataset, target, task, submitted } = *self;
        let other_task = if task == Task::Regression { Task::Classification } else { Task::Regression };
        let other_mode = if mode == FormMode::Train { FormMode::Tune } else { FormMode::Train };
        let id = dataset.id.to_string();
        let form_url = |mode: FormMode, task| {
            format!("{}?dataset={id}&target={}&task={}", mode.path(), escape(&target.name), task_name(task))
        };
        html! {
            p { "Dataset: " a href={ "datasets/" (id) } { (format::name(dataset.name.as_deref(), &dataset.id)) }
                ". Task: " strong { (task_name(task)) } ". "
                a href=(form_url(mode, other_task)) { "Switch to " (task_name(other_task)) } ", or "
                a href=(form_url(other_mode, task)) { @match mode {
                    FormMode::Train => "tune hyperparameters",
                    FormMode::Tune => "train with fixed hyperparameters",
                } } "." }
            form method="post" action=(mode.path()) {
                input type="hidden" name="dataset" value=(id);
                input type="hidden" name="target" value=(target.name);
                input type="hidden" name="task" value=(task_name(task));
                div.actions { button { (mode.button()) } }
                @match mode {
                    FormMode::Train => (effort_fieldset(submitted)),
                    FormMode::Tune => (search_fieldset(submitted)),
                }
                (self.algorithms_fieldset(algorithms))
                (self.columns_fieldset())
                (self.threshold_fieldset())
                (self.options_fieldset())
                div.actions { button { (mode.button()) } }
            }
        }
    }

    /// Returns the columns other than the target, or none if there are too many to list.
    pub(super) fn listed_columns(&self) -> Vec<&Column> {
        let others = self.dataset.columns.iter().filter(|column| column.name != self.target.name);
        if self.dataset.columns.len() > MAX_LISTED_COLUMNS + 1 { Vec::new() } else { others.collect() }
    }

    /// Returns the most frequent classes of the target, which are all of them if there are few.
    fn classes(&self) -> &[Count] {
        match (&self.target.summary, self.task) {
            (
                Summary::Numeric { counts, .. } | Summary::Categories { top: counts, .. },
                Task::Classification,
            ) => counts,
            (Summary::Blank, _) | (_, Task::Regression) => &[],
        }
    }

    /// Renders the inputs for the features and for the columns with a special role.
    fn columns_fieldset(&self) -> Markup {
        let columns = self.listed_columns();
        let submitted = self.submitted;
        let choice = |label: &str, field: &str, is_eligible: fn(&Column) -> bool, help: &str| {
            let eligible: Vec<_> = columns.iter().filter(|column| is_eligible(column)).collect();
            html! { @if !eligible.is_empty() {
                label { (label) " " select name=(field) {
                    option value="" { "None" }
                    @for Column { name, .. } in eligible {
                        option value=(name) selected[submitted.is_selected(field, name, false)] { (name) }
                    }
                } " " span.muted { (help) } }
            } }
        };
        html! {
            @if !columns.is_empty() {
                fieldset {
                    legend { "Columns" }
                    input type="hidden" name="listed" value="yes";
                    details {
                        summary { "Select features (" (format::counted(columns.len() as u64, "column")) ", all by default)" }
                        @for Column { name, .. } in &columns {
                            label { input type="checkbox" name="feature" value=(name) checked[submitted.is_selected("feature", name, true)]; " " (name) }
                        }
                    }
                    (choice("Time column", "time", |column| matches!(column.summary, Summary::Numeric { .. }),
                        "Evaluates on rows that are later than the training rows. Use it if the model will predict the future."))
                    (choice("Group column", "group", |_| true,
                        "Keeps rows with the same value (such as a patient ID) on one side of the train/test split."))
                    (choice("Weight column", "weight", |column| column.r#type.is_numeric(),
                        "A row of weight 2 counts as two rows, in training and in the metrics."))
                }
            }
        }
    }

    /// Renders the inputs for the decision threshold, if the target has two classes.
    fn threshold_fieldset(&self) -> Markup {
        html! {
            @if self.classes().len() == 2 {
                fieldset {
                    legend { "Decision threshold" }
                    label { "Positive class " select name="positive" {
                        option value="" { "Automatic" }
                        @for Count { value, .. } in self.classes() {
                            option value=(value) selected[self.submitted.is_selected("positive", value, false)] { (value) }
                        }
                    } " " span.muted { "By default 1, true, yes, or else the rarer class." } }
                    label { "Threshold "
                        input type="text" name="threshold" value=[self.submitted.get("threshold")] list="threshold-metrics" placeholder="0.5" size="16";
                        " " span.muted { "The probability from which the positive class is predicted, or a metric to tune it for, such as f1." } }
                    datalist #threshold-metrics { @for metric in THRESHOLD_METRICS { option value=(metric) {} } }
                }
            }
        }
    }

    fn options_fieldset(&self) -> Markup {
        let submitted = self.submitted;
        html! {
            fieldset {
                legend { "Options" }
                label { "Ranking metric " select name="metric" {
                    option value="" { "Automatic" }
                    @for metric in ranking_metrics(self.task, self.classes().len(), []) {
                        option value=(metric) selected[submitted.is_selected("metric", metric, false)] { (heading(metric)) }
                    }
                } }
                label { "Validation " select name="judge" {
                    option value="" { "Automatic" }
                    @for (fraction, percent) in [("0.1", 10), ("0.2", 20), ("0.3", 30), ("0.5", 50)] {
                        option value=(fraction) selected[submitted.is_selected("judge", fraction, false)] { (percent) "% holdout" }
                    }
                    @for folds in ["3", "5", "10"] {
                        option value=(folds) selected[submitted.is_selected("judge", folds, false)] { (folds) "-fold cross-validation" }
                    }
                } }
                label { "Seed " input type="number" name="seed" value=(submitted.get("seed").unwrap_or("0")) min="0"; span.muted { " The same seed produces bit-identical models." } }
                label { "Name " input type="text" name="name" value=[submitted.get("name")] maxlength="200" placeholder="Default: dataset-target"; }
            }
        }
    }
}

fn effort_fieldset(submitted: FormFields<'_>) -> Markup {
    let levels = [
        (Effort::Fast, "Fits and evaluates each model once."),
        (Effort::Default, "Validates a small portfolio of models, and refits the best on all rows."),
        (Effort::Best, "Validates a wider portfolio, and combines it into one weighted ensemble."),
    ];
    html! {
        fieldset {
            legend { "Effort" }
            @for (effort, about) in levels {
                @let checked = submitted.is_selected("effort", effort.name(), effort == Effort::Default);
                label { input type="radio" name="effort" value=(effort.name()) checked[checked]; " " strong { (effort.name()) }
                    " " span.muted { (about) } }
            }
        }
    }
}

/// Renders the inputs for the search settings.
fn search_fieldset(submitted: FormFields<'_>) -> Markup {
    let strategies = [
        ("tpe", "Tree-structured Parzen estimator (samples near good trials)"),
        ("halving", "Successive halving (stops poor trials early)"),
        ("random", "Random search"),
        ("latin_hypercube", "Latin hypercube (samples evenly)"),
        ("grid", "Grid search (every combination of the listed values)"),
    ];
    html! {
        fieldset {
            legend { "Search" }
            label { "Strategy " select name="strategy" {
                @for (name, label) in strategies { option value=(name) selected[submitted.is_selected("strategy", name, false)] { (label) } }
            } }
            label { "Trials " input type="number" name="trials" value=[submitted.get("trials")] min="1" max="10000" placeholder="50"; }
            label { "Models to keep " input type="number" name="keep" value=(submitted.get("keep").unwrap_or("1")) min="1" max="1000"; span.muted { " Number of top trials to save as trained models." } }
        }
    }
}
