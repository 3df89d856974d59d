//! A run's progress on stderr: a line for each step that ends and, on a terminal, a spinner for each active one.

use std::collections::BTreeMap;

use dml_net::view::{RunState, RunView, StepState, StepView};
use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget};

use crate::cli::{
    connect::quote,
    console::{Console, sanitize},
    progress::keep_spinning,
};

/// The progress display of one run.
pub(super) struct RunProgress<'a> {
    console: &'a Console,
    bars: MultiProgress,
    spinners: BTreeMap<String, ProgressBar>,
    /// The state and the attempt that were last printed for each step.
    reported: BTreeMap<String, (StepState, u32)>,
    has_reported_queue: bool,
}

impl<'a> RunProgress<'a> {
    /// Creates an empty display.
    pub(super) fn new(console: &'a Console) -> Self {
        let target =
            if console.show_progress { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
        Self {
            console,
            bars: MultiProgress::with_draw_target(target),
            spinners: BTreeMap::new(),
            reported: BTreeMap::new(),
            has_reported_queue: false,
        }
    }

    /// Updates the display to the run's current state.
    pub(super) fn show(&mut self, run: &RunView) {
        if run.summary.state == RunState::Queued && !self.has_reported_queue {
            self.has_reported_queue = true;
            let workflow = quote(&run.summary.workflow);
            self.print(&format!(
                "queued behind other runs: see `dml run ls {workflow}` and `dml run cancel`"
            ));
        }
        let width = run.steps.keys().map(|name| name.chars().count()).max().unwrap_or(0);
        for (name, step) in run.ordered_steps() {
            let state = step.status.state;
            let line = format!("{name:width$}  {}", status(step));
            if state == StepState::Pending {
                continue;
            }
            if state.is_final() {
                self.spinners.remove(name).inspect(|spinner| spinner.finish_and_clear());
            } else if self.console.show_progress {
                self.spinner(name).set_message(sanitize(&line).replace('\n', " "));
            }
            // Spinners show the passing states. Without them, a step that is only briefly queued is not worth a line.
            let is_passing = state == StepState::Queued && step.status.note.is_none();
            let is_printed = state.is_final()
                || state == StepState::Retrying
                || !(self.console.show_progress || is_passing);
            let current = (state, step.status.attempts);
            if is_printed && self.reported.insert(name.into(), current) != Some(current) {
                self.print(&line);
            }
        }
    }

    fn spinner(&mut self, name: &str) -> &ProgressBar {
        self.spinners.entry(name.into()).or_insert_with(|| {
            let spinner = self.bars.add(ProgressBar::new_spinner());
            keep_spinning(&spinner, "{wide_msg}");
            spinner
        })
    }

    fn print(&self, line: &str) {
        self.bars.suspend(|| self.console.eprint(line));
    }
}

impl Drop for RunProgress<'_> {
    fn drop(&mut self) {
        self.spinners.values().for_each(ProgressBar::finish_and_clear);
    }
}

/// Describes a step's state in one line, such as `running, 3 of 8 items, attempt 2`.
pub(super) fn status(step: &StepView) -> String {
    let status = &step.status;
    let mut text = status.state.name().to_string();
    if let Some(duration) = status.duration().filter(|_| status.state.is_final()) {
        text += &format!(" after {duration}");
    }
    // Until the step ends, its note counts the items.
    if let Some(items) =
        step.item_progress().filter(|_| status.detail() != status.note.as_deref() || status.state.is_final())
    {
        text += &format!(", {items}");
    }
    if status.attempts > 1 {
        text += &format!(", attempt {}", status.attempts);
    }
    if let Some(detail) = status.detail().and_then(|detail| detail.lines().next()) {
        text += &format!(": {detail}");
    }
    text
}
