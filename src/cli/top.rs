//! `dml top`: a live view of cluster activity, polled from the REST API.

mod deployments;

use std::{
    collections::BTreeMap,
    io::{IsTerminal, Read, Write, stdin, stdout},
    time::{Duration, Instant},
};

use comfy_table::Cell;
use crossterm::{
    cursor, queue,
    terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen},
};
use dml_core::{Digest, training::State};
use dml_net::view::{NodeView, Paging, PredictionView, Role, StudyView, TrainingView};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use self::deployments::DeploymentSample;
use crate::cli::{
    args::TopArgs,
    connect::Session,
    console::{count, counted, name_or_id, right_aligned, sanitize},
    error::CliError,
};

/// Number of recent trainings, studies and predictions to fetch.
const FETCH_LIMIT: usize = 50;

/// Maximum rows per table when printing a single frame.
const SINGLE_FRAME_ROWS: usize = 20;

/// Time between the two samples that a single frame needs to compute rates.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(500);

/// Time to wait for the deployments, for a single frame and for each frame of a live view.
const SINGLE_FRAME_TIMEOUT: Duration = Duration::from_secs(20);
const LIVE_FRAME_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) async fn run(session: &Session<'_>, options: &TopArgs) -> Result<(), CliError> {
    let terminal = stdout().is_terminal() && stdin().is_terminal();
    if options.once || session.console.json || !terminal {
        let first = ClusterSample::fetch(session).await?;
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        let mut now = ClusterSample::fetch(session).await?;
        now.deployments = DeploymentSample::fetch(&session.client, SINGLE_FRAME_TIMEOUT).await;
        let throughput = now.throughput(&first);
        return session
            .console
            .show(&now.document(&throughput), || now.draw(session, &throughput, SINGLE_FRAME_ROWS));
    }
    watch(session, Duration::from_secs(options.every.into())).await
}

async fn watch(session: &Session<'_>, every: Duration) -> Result<(), CliError> {
    let mut before = ClusterSample::fetch(session).await?;
    let screen = ScreenGuard::enter()?;
    let mut keys = read_keys();
    let mut due = Instant::now();
    loop {
        tokio::select! {
            key = keys.recv() => match key {
                // In raw mode, Ctrl-C arrives as the byte 3 and not as a signal.
                Some(b'q' | b'Q' | 3) | None => return Ok(()),
                Some(_) => {}
            },
            () = tokio::time::sleep_until(due.into()) => {
                // If the request fails, show the error and keep polling.
                match ClusterSample::fetch(session).await {
                    Ok(mut now) => {
                        now.deployments = DeploymentSample::fetch(&session.client, LIVE_FRAME_TIMEOUT).await;
                        let rows = terminal::size().map_or(24, |(_, rows)| usize::from(rows));
                        let throughput = now.throughput(&before);
                        screen.show(&now.draw_to_fit(session, &throughput, rows), rows)?;
                        before = now;
                    }
                    Err(error) => screen.show(error.message(), 24)?,
                }
                due = Instant::now() + every;
            }
        }
    }
}

/// Returns a channel of key presses, read on a dedicated thread.
fn read_keys() -> mpsc::Receiver<u8> {
    let (sender, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        let mut key = [0];
        while let Ok(1) = stdin().lock().read(&mut key) {
            if sender.blocking_send(key[0]).is_err() {
                return;
            }
        }
    });
    keys
}

/// A guard that keeps the terminal in raw mode on the alternate screen, and restores it on drop.
struct ScreenGuard;

impl ScreenGuard {
    fn enter() -> Result<Self, CliError> {
        terminal::enable_raw_mode()?;
        // Create the guard now, so that raw mode is undone if a later step fails.
        let screen = Self;
        let mut out = stdout().lock();
        queue!(out, EnterAlternateScreen, cursor::Hide)?;
        out.flush()?;
        Ok(screen)
    }

    fn show(&self, frame: &str, rows: usize) -> Result<(), CliError> {
        let mut out = stdout().lock();
        queue!(out, cursor::MoveTo(0, 0))?;
        for line in sanitize(frame).lines().chain(["", "press q to quit"]).take(rows) {
            queue!(out, Clear(ClearType::CurrentLine))?;
            write!(out, "{line}\r\n")?;
        }
        queue!(out, Clear(ClearType::FromCursorDown))?;
        Ok(out.flush()?)
    }
}

impl Drop for ScreenGuard {
    fn drop(&mut self) {
        let mut out = stdout().lock();
        // Errors are ignored: a closed terminal needs no restoring.
        let _ = queue!(out, cursor::Show, LeaveAlternateScreen);
        let _ = out.flush();
        let _ = terminal::disable_raw_mode();
    }
}

/// The state of the cluster at one moment.
struct ClusterSample {
    at: Instant,
    nodes: Vec<NodeView>,
    trainings: Vec<TrainingView>,
    studies: Vec<StudyView>,
    predictions: Vec<PredictionView>,
    deployments: DeploymentSample,
}

/// Work units per second, by training or prediction ID.
type Throughput = BTreeMap<Digest, f64>;

impl ClusterSample {
    async fn fetch(session: &Session<'_>) -> Result<Self, CliError> {
        let client = &session.client;
        let nodes = client.nodes().await?;
        let mut trainings = client.trainings(&Paging::newest(FETCH_LIMIT)).await?.items;
        let mut studies = client.studies(&Paging::newest(FETCH_LIMIT)).await?.items;
        let mut predictions = client.predictions(&Paging::newest(FETCH_LIMIT)).await?.items;
        // Running, then queued, then finished. The sort is stable, so each group stays newest first.
        trainings.sort_by_key(|training| sort_rank(training.state));
        studies.sort_by_key(|study| sort_rank(study.state));
        predictions.sort_by_key(|prediction| sort_rank(prediction.state));
        Ok(Self {
            at: Instant::now(),
            nodes,
            trainings,
            studies,
            predictions,
            deployments: DeploymentSample::default(),
        })
    }

    /// Returns the number of finished work units of each training and prediction.
    fn units(&self) -> BTreeMap<Digest, u64> {
        let trainings = self.trainings.iter().map(|training| (training.id, units_done(training)));
        let predictions =
            self.predictions.iter().map(|prediction| (prediction.id, u64::from(prediction.units_done)));
        trainings.chain(predictions).collect()
    }

    fn throughput(&self, before: &Self) -> Throughput {
        let previous = before.units();
        let seconds = self.at.duration_since(before.at).as_secs_f64().max(1e-3);
        let rate = |(id, now): (Digest, u64)| {
            let done = now.saturating_sub(*previous.get(&id).unwrap_or(&now));
            (id, done as f64 / seconds)
        };
        self.units().into_iter().map(rate).collect()
    }

    fn nodes_with_role(&self, role: Role) -> impl Iterator<Item = &NodeView> {
        self.nodes.iter().filter(move |node| node.role == role && node.state != "left")
    }

    fn slots(&self) -> (u32, u32) {
        let workers = || self.nodes_with_role(Role::Worker).filter(|node| node.active);
        (workers().map(|node| node.busy).sum(), workers().map(|node| node.slots).sum())
    }

    fn document(&self, throughput: &Throughput) -> Value {
        let (busy, slots) = self.slots();
        let rate = |id| throughput.get(id).copied().unwrap_or(0.0);
        let trainings = self.trainings.iter().map(|training| {
            json!({
                "id": training.id, "name": training.name, "state": training.state, "progress": training.progress,
                "models": training.models.len(), "models_done": models_done(training), "units_done": units_done(training),
                "units_per_second": rate(&training.id),
            })
        });
        let studies = self.studies.iter().map(|study| {
            json!({
                "id": study.id, "name": study.name, "state": study.state, "progress": study.progress,
                "trials": study.trials, "trials_done": study.done,
            })
        });
        let predictions = self.predictions.iter().map(|prediction| {
            json!({
                "id": prediction.id, "name": prediction.name, "state": prediction.state, "progress": prediction.progress,
                "units_done": prediction.units_done, "units": prediction.units, "units_per_second": rate(&prediction.id),
            })
        });
        json!({
            "nodes": self.nodes, "slots": slots, "busy": busy, "units_per_second": total(throughput),
            "trainings": trainings.collect::<Vec<_>>(), "studies": studies.collect::<Vec<_>>(),
            "predictions": predictions.collect::<Vec<_>>(), "deployments": self.deployments.items,
            "deployments_error": self.deployments.error,
        })
    }

    /// Renders a frame whose tables are as long as a screen with this many `rows` allows.
    fn draw_to_fit(&self, session: &Session<'_>, throughput: &Throughput, rows: usize) -> String {
        let mut frames =
            (2..=rows.saturating_sub(8) / 2).rev().map(|lines| self.draw(session, throughput, lines));
        // The last two rows of the screen say how to quit.
        frames
            .find(|frame| frame.lines().count() + 2 <= rows)
            .unwrap_or_else(|| self.draw(session, throughput, 2))
    }

    /// Renders a frame: a summary line, then tables of nodes and of work, each with at most `lines` rows.
    fn draw(&self, session: &Session<'_>, throughput: &Throughput, lines: usize) -> String {
        let (busy, slots) = self.slots();
        let active = self.nodes_with_role(Role::Db).filter(|node| node.active).count();
        let workers = self.nodes_with_role(Role::Worker).filter(|node| node.active).count() as u64;
        let summary = format!(
            "{active} of {} db nodes, {}, {busy} of {} busy, {:.1} units/s",
            self.nodes_with_role(Role::Db).count(),
            counted(workers, "worker"),
            counted(slots.into(), "slot"),
            total(throughput),
        );
        let mut parts = vec![summary, self.draw_nodes(session, lines)];
        parts.extend(self.deployments.draw(session.console, lines));
        if !self.trainings.is_empty() {
            parts.push(self.draw_trainings(session, throughput, lines));
        }
        if self.studies.iter().any(|study| !study.state.is_final()) {
            parts.push(self.draw_studies(session, lines));
        }
        if self.predictions.iter().any(|prediction| !prediction.state.is_final()) {
            parts.push(self.draw_predictions(session, throughput, lines));
        }
        parts.extend(self.deployments.draw_workers(session.console, lines));
        parts.join("\n\n")
    }

    fn draw_nodes(&self, session: &Session<'_>, lines: usize) -> String {
        let mut table = session
            .console
            .table(&["node", "role", "address", "state", "resources", "busy", "slots"])
            .optional(&["resources", "address"]);
        let no_address = if session.connection.is_embedded() { "in this process" } else { "" };
        for node in self.nodes.iter().take(lines) {
            let (role, data, busy, slots) = match node.role {
                Role::Db => ("db", count(node.data), String::new(), String::new()),
                Role::Worker => ("worker", String::new(), node.busy.to_string(), node.slots.to_string()),
            };
            table.add_row(vec![
                Cell::new(&node.id),
                Cell::new(role),
                Cell::new(node.address.as_deref().unwrap_or(no_address)),
                Cell::new(&node.state),
                right_aligned(data),
                right_aligned(busy),
                right_aligned(slots),
            ]);
        }
        with_overflow_note(table.to_string(), self.nodes.len(), lines)
    }

    fn draw_trainings(&self, session: &Session<'_>, throughput: &Throughput, lines: usize) -> String {
        let mut table = session
            .console
            .table(&["training", "state", "progress", "", "models", "units", "units/s"])
            .optional(&["units", "progress"]);
        for training in self.trainings.iter().take(lines) {
            let rate = throughput.get(&training.id).copied().unwrap_or(0.0);
            let status_cells =
                status_cells(training.name.as_ref(), &training.id, training.state, training.progress);
            table.add_row(status_cells.into_iter().chain([
                right_aligned(format!("{} of {}", models_done(training), training.models.len())),
                right_aligned(count(units_done(training))),
                right_aligned(format!("{rate:.1}")),
            ]));
        }
        with_overflow_note(table.to_string(), self.trainings.len(), lines)
    }

    fn draw_studies(&self, session: &Session<'_>, lines: usize) -> String {
        let mut table =
            session.console.table(&["study", "state", "progress", "", "trials"]).optional(&["progress"]);
        let unfinished = || self.studies.iter().filter(|study| !study.state.is_final());
        for study in unfinished().take(lines) {
            let status_cells = status_cells(study.name.as_ref(), &study.id, study.state, study.progress);
            table.add_row(
                status_cells
                    .into_iter()
                    .chain([right_aligned(format!("{} of {}", study.done, study.trials))]),
            );
        }
        with_overflow_note(table.to_string(), unfinished().count(), lines)
    }

    fn draw_predictions(&self, session: &Session<'_>, throughput: &Throughput, lines: usize) -> String {
        let mut table = session
            .console
            .table(&["prediction", "state", "progress", "", "units", "units/s"])
            .optional(&["progress"]);
        let unfinished = || self.predictions.iter().filter(|prediction| !prediction.state.is_final());
        for prediction in unfinished().take(lines) {
            let status_cells =
                status_cells(prediction.name.as_ref(), &prediction.id, prediction.state, prediction.progress);
            table.add_row(status_cells.into_iter().chain([
                right_aligned(format!("{} of {}", prediction.units_done, prediction.units)),
                right_aligned(format!("{:.1}", throughput.get(&prediction.id).copied().unwrap_or(0.0))),
            ]));
        }
        with_overflow_note(table.to_string(), unfinished().count(), lines)
    }
}

/// Returns the name, state, progress bar and percentage cells of a row.
fn status_cells(name: Option<&String>, id: &Digest, state: State, progress: f64) -> [Cell; 4] {
    let percent = right_aligned(format!("{:.0} %", progress * 100.0));
    [Cell::new(name_or_id(name, id)), Cell::new(state_name(state)), Cell::new(bar(progress)), percent]
}

fn with_overflow_note(table: String, all: usize, shown: usize) -> String {
    match all.saturating_sub(shown) {
        0 => table,
        rest => format!("{table}\nand {} more", count(rest as u64)),
    }
}

fn sort_rank(state: State) -> u8 {
    match state {
        State::Running => 0,
        State::Queued => 1,
        State::Succeeded | State::Failed | State::Cancelled => 2,
    }
}

fn state_name(state: State) -> &'static str {
    match state {
        State::Queued => "queued",
        State::Running => "running",
        State::Succeeded => "succeeded",
        State::Failed => "failed",
        State::Cancelled => "cancelled",
    }
}

/// Returns the number of a training's models that succeeded.
fn models_done(training: &TrainingView) -> usize {
    training.models.iter().filter(|model| model.state == State::Succeeded).count()
}

/// Returns the number of finished work units across a training's fits.
fn units_done(training: &TrainingView) -> u64 {
    let model = training.models.iter();
    model.map(|model| u64::from(model.round) * u64::from(model.units) + u64::from(model.units_done)).sum()
}

fn bar(fraction: f64) -> String {
    const WIDTH: usize = 20;
    let full = (fraction.clamp(0.0, 1.0) * WIDTH as f64).round() as usize;
    "━".repeat(full) + &"─".repeat(WIDTH - full)
}

/// Adds up the rates. `sum` would give -0.0 for none.
fn total(throughput: &Throughput) -> f64 {
    throughput.values().fold(0.0, |total, rate| total + rate)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_have_a_fixed_width() {
        let widths = [-1.0, 0.0, 0.5, 1.0, 2.0, f64::NAN].map(|part| bar(part).chars().count());
        assert_eq!(widths, [20; 6]);
        assert_eq!(bar(0.5), "━━━━━━━━━━──────────");
    }
}
