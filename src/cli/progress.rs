//! Progress reporting on stderr: bars on a terminal, plain lines otherwise.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    time::Duration,
};

use dml_core::{Digest, Effort, training::State};
use dml_net::{
    protocol::{format::metric_mean, leaderboard::validation_report},
    view::{NewValidation, TrainedView, TrainingView},
};
use indicatif::{
    HumanDuration, MultiProgress, ProgressBar, ProgressDrawTarget, ProgressState, ProgressStyle,
};

use crate::cli::{
    console::{Console, sanitize},
    machine_use::MachineUse,
};

/// Returns a bar that counts uploaded bytes. Without a length, it shows only the amount and the rate.
pub(crate) fn upload(console: &Console, name: &str) -> ProgressBar {
    let template = "uploading {msg} {bar:30} {bytes}/{total_bytes} {bytes_per_sec} {left}";
    bar(console, template).with_message(sanitize(name))
}

/// Returns a bar that counts downloaded bytes.
pub(crate) fn download(console: &Console, name: &str, bytes: u64) -> ProgressBar {
    let bar = bar(console, "downloading {msg} {bar:30} {bytes}/{total_bytes} {bytes_per_sec} {left}");
    bar.set_length(bytes);
    bar.with_message(name.to_string())
}

/// Returns a spinner for work of unknown length. It disappears when dropped.
pub(crate) fn spinner(console: &Console, message: String) -> ProgressBar {
    let bar = bar(console, "").with_message(message);
    keep_spinning(&bar, "{msg}");
    bar
}

/// Turns a bar into a spinner with this template.
pub(crate) fn keep_spinning(bar: &ProgressBar, template: &str) {
    if !bar.is_hidden() {
        bar.set_style(style(&format!("{{spinner}} {template} {{elapsed}}")));
        bar.enable_steady_tick(Duration::from_millis(250));
    }
}

/// Returns a bar that counts pushed models.
pub(crate) fn push(console: &Console, models: usize) -> ProgressBar {
    let bar = bar(console, "pushing {msg} {bar:30} {pos} of {len} models");
    bar.set_length(models as u64);
    bar
}

/// Returns a bar that counts a prediction's work units or rows.
pub(crate) fn prediction(console: &Console, length: u64) -> ProgressBar {
    let bar = bar(console, "predicting {bar:30} {percent}% {left}{prefix}");
    bar.set_length(length);
    bar
}

/// Returns a bar that counts the files to which `action` has been applied.
pub(crate) fn files(console: &Console, action: &'static str, files: usize) -> ProgressBar {
    let bar = bar(console, "{msg} {bar:30} {human_pos} of {human_len} files, {left}");
    bar.set_length(files as u64);
    bar.with_message(action)
}

/// Returns a bar whose message and length change with each phase.
pub(crate) fn items(console: &Console) -> ProgressBar {
    let bar = bar(console, "");
    keep_spinning(&bar, "{msg} {bar:30} {human_pos} of {human_len}");
    bar
}

/// Returns a spinner that counts the workers that have loaded `model`.
pub(crate) fn rollout(console: &Console, model: &str) -> ProgressBar {
    let bar = bar(console, "").with_message(sanitize(model));
    bar.set_length(0);
    keep_spinning(&bar, "{msg} is loaded on {pos} of {len} workers");
    bar
}

/// Returns a bar that counts a task's queries.
pub(crate) fn task(console: &Console, queries: u64) -> ProgressBar {
    let bar = bar(console, "{human_pos} of {human_len} queries {bar:24} {left}  {msg}");
    bar.set_length(queries);
    bar
}

/// Returns a bar that counts the runs of a backfill. It disappears when dropped.
pub(crate) fn runs(console: &Console, runs: usize) -> ProgressBar {
    let bar = bar(console, "{pos} of {len} runs {bar:24} {left}  {msg}");
    bar.set_length(runs as u64);
    bar
}

/// Returns a bar that counts a study's trials.
pub(crate) fn study(console: &Console) -> ProgressBar {
    bar(console, "{pos} of {len} trials {bar:24} {left}{prefix}  {msg}")
}

fn bar(console: &Console, template: &str) -> ProgressBar {
    let target =
        if console.show_progress { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    ProgressBar::with_draw_target(None, target).with_style(style(template))
}

fn style(template: &str) -> ProgressStyle {
    let style = ProgressStyle::with_template(template).expect("the built-in templates are valid");
    style.progress_chars("━╸─").with_key("left", time_left)
}

/// Writes the estimated time left. Without a rate, that estimate would be zero.
fn time_left(state: &ProgressState, out: &mut dyn fmt::Write) {
    let text = match state.per_sec() > 0.0 {
        true => format!("{:#} left", HumanDuration(state.eta())),
        false => "unknown time left".into(),
    };
    out.write_str(&text).ok();
}

/// A training's progress display: one bar per model and one overall, or without a terminal a line per
/// validated model.
pub(crate) struct TrainingProgress<'a> {
    console: &'a Console,
    bars: MultiProgress,
    /// The overall bar.
    total: ProgressBar,
    models: BTreeMap<Digest, ProgressBar>,
    reported: BTreeSet<Digest>,
    has_reported_selection: bool,
}

impl<'a> TrainingProgress<'a> {
    /// Creates an empty display.
    pub(crate) fn new(console: &'a Console) -> Self {
        let target =
            if console.show_progress { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        let bars = MultiProgress::with_draw_target(target);
        let total = bars.add(ProgressBar::new(1).with_style(style("")));
        Self {
            console,
            bars,
            total,
            models: BTreeMap::new(),
            reported: BTreeSet::new(),
            has_reported_selection: false,
        }
    }

    /// Updates the display to the training's current state.
    pub(crate) fn show(&mut self, training: &TrainingView, machines: &MachineUse) {
        machines.update(training.id, training.progress, &self.total);
        if self.console.show_progress {
            self.update_total(training);
            let width = training.models.iter().map(|model| model.name.chars().count()).max().unwrap_or(0);
            training.models.iter().for_each(|model| self.update_bar(training, model, width));
            return;
        }
        for model in &training.models {
            if is_validated(model) && self.reported.insert(model.id) {
                self.console.eprint(&format!("{}: {}", model.name, status(training, model)));
            }
        }
        if training.selection.is_some() && !training.state.is_final() && !self.has_reported_selection {
            self.has_reported_selection = true;
            self.console.eprint(&phase(training));
        }
    }

    /// Removes the bars, to make way for the leaderboard.
    pub(crate) fn clear(&self) {
        // Errors are ignored: a closed terminal needs no clearing.
        let _ = self.bars.clear();
    }

    fn update_total(&self, training: &TrainingView) {
        if fits_once(training) {
            let counts: Vec<(u64, u64)> = training.models.iter().map(unit_counts).collect();
            self.total.set_style(style("{pos} of {len} units, {per_sec}, {left}{prefix}"));
            self.total.set_length(counts.iter().map(|(_, total)| total).sum());
            self.total.set_position(counts.iter().map(|(done, _)| done).sum());
        } else {
            self.total.set_style(style("{msg}: {percent}%, {elapsed} elapsed, {left}{prefix}"));
            self.total.set_message(phase(training));
            self.total.set_length(1000);
            self.total.set_position((training.progress * 1000.0) as u64);
        }
    }

    fn update_bar(&mut self, training: &TrainingView, model: &TrainedView, width: usize) {
        let bar = self.models.entry(model.id).or_insert_with(|| {
            let style = style("{prefix} {bar:24} {percent:>3}% {wide_msg}");
            let bar = self.bars.insert_before(&self.total, ProgressBar::new(1000).with_style(style));
            bar.enable_steady_tick(Duration::from_millis(250));
            bar.with_prefix(format!("{:width$}", model.name))
        });
        bar.set_position((model.progress * 1000.0) as u64);
        bar.set_message(status(training, model));
        if model.state.is_final() && !bar.is_finished() {
            bar.abandon();
        }
    }
}

/// Returns `true` if each model is fitted once. Otherwise its rounds and units describe only the last of its fits.
fn fits_once(training: &TrainingView) -> bool {
    training.effort == Effort::Fast && matches!(training.validation, NewValidation::Holdout(_))
}

/// Returns `true` if a model's validation has ended, even though its final fit may not have.
fn is_validated(model: &TrainedView) -> bool {
    model.metrics.is_some() || model.state.is_final()
}

/// Describes what a training is doing.
fn phase(training: &TrainingView) -> String {
    // The weighted ensemble has no validation of its own.
    let candidates = training.models.iter().filter(|model| model.kind != dml_core::recipe::ENSEMBLE);
    let validated = candidates.clone().filter(|model| is_validated(model)).count();
    let total = candidates.count();
    match &training.selection {
        _ if validated < total => format!("validated {validated} of {total} models"),
        None if total < training.models.len() => "weighting the models of the ensemble".into(),
        Some(selection) if !selection.weights.is_empty() => "building the ensemble".into(),
        Some(selection) if selection.refitted => format!("refitting {} on all rows", selection.model),
        Some(_) | None => "finishing".into(),
    }
}

/// Returns a model's finished and total work units. If a fit stopped early, its total is the work it did.
fn unit_counts(model: &TrainedView) -> (u64, u64) {
    let units = u64::from(model.units.max(1));
    let rounds = u64::from(model.rounds.max(1));
    let done = u64::from(model.round) * units + u64::from(model.units_done);
    let total = if model.state.is_final() { done.max(1) } else { rounds * units };
    (if model.state.is_final() { total } else { done.min(total) }, total)
}

/// Returns a short status for a model.
fn status(training: &TrainingView, model: &TrainedView) -> String {
    let name = training.ranked_by();
    let score =
        validation_report(training, model).map(|report| format!("{name} {}", metric_mean(&report, name)));
    match (model.state, score) {
        (State::Failed, _) => format!("failed: {}", model.error.as_deref().unwrap_or("no reason given")),
        (State::Cancelled, _) => "cancelled".into(),
        (State::Queued | State::Running | State::Succeeded, Some(score)) => score,
        (State::Succeeded, None) => "done".into(),
        (State::Queued, None) => "queued".into(),
        (State::Running, None) if !fits_once(training) => "validating".into(),
        (State::Running, None) if model.rounds > 1 => {
            format!("round {} of {}", (model.round + 1).min(model.rounds), model.rounds)
        }
        (State::Running, None) if model.units > 1 => format!("{} of {} units", model.units_done, model.units),
        (State::Running, None) => String::new(),
    }
}
