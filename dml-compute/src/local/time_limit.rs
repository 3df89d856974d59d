//! Meets a time limit in this process, by training with growing budgets.

use std::{
    sync::{
        atomic::{AtomicBool, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use dml_core::Note;

use super::Error;
use crate::plan::{LocalTable, LocalTraining, Runner, TrainingRequest};

/// The interval at which the clock and the caller's flag are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the last training that finishes within `limit`, with a note that states its budget.
pub(super) fn train_within(
    table: &LocalTable,
    request: &TrainingRequest,
    limit: Duration,
    runner: &mut Runner<'_>,
) -> Result<LocalTraining, Error> {
    let started = Instant::now();
    let cancelled = runner.cancelled;
    let stop = &AtomicBool::new(limit.is_zero());
    std::thread::scope(|scope| {
        // Dropping the sender ends the timer.
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(POLL_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if started.elapsed() >= limit || cancelled.load(Ordering::Relaxed) {
                    stop.store(true, Ordering::Relaxed);
                }
            }
        });
        climb(table, request, stop, runner)
    })
}

/// Trains with each budget in turn, until one fails or `stop` is set.
fn climb(
    table: &LocalTable,
    request: &TrainingRequest,
    stop: &AtomicBool,
    runner: &mut Runner<'_>,
) -> Result<LocalTraining, Error> {
    let ladder = request.budget_ladder()?;
    let budget_of = |request: &TrainingRequest| request.options.budget.unwrap_or(1.0);
    let total: f64 = ladder.iter().map(budget_of).sum();
    let mut done = 0.0;
    let mut best: Option<(LocalTraining, f64)> = None;
    for request in ladder {
        let budget = budget_of(&request);
        let on_progress = &mut |fraction: f64| (runner.on_progress)((done + fraction * budget) / total);
        let result =
            table.train(request, &mut Runner { engine: runner.engine, cancelled: stop, on_progress });
        match (result, &mut best) {
            (Ok(training), _) => best = Some((training, budget)),
            (Err(_), _) if stop.load(Ordering::Relaxed) => break,
            (Err(error), None) => return Err(error.into()),
            (Err(error), Some((training, _))) => {
                let message = format!("the training with a budget of {budget} failed: {error}");
                training.notes.push(Note::warning("larger-budget-failed", message));
                break;
            }
        }
        done += budget;
    }
    let too_short =
        "even the smallest budget did not finish within the time limit: raise it, or use fewer rows";
    let (mut training, budget) = best.ok_or_else(|| Error::input(too_short))?;
    let message = format!("to reproduce this result, replace the time limit with a budget of {budget}");
    training.notes.push(Note::info("time-limit-budget", message));
    Ok(training)
}
