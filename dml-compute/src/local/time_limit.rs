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
use crate::plan::{
    LocalTable, LocalTraining, Runner, TrainingRequest,
    internal::{budget_notes, keeps_smaller_budget, ranking_metric},
};

/// The interval at which the clock and the caller's flag are checked.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Returns the best training that finishes within `limit`, with a note that states its budget.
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
        // Either the budgets or the time run out first.
        let elapsed = || started.elapsed().div_duration_f64(limit).min(1.0);
        let on_progress = &mut |fraction: f64| (runner.on_progress)(fraction.max(elapsed()));
        climb(table, request, &mut Runner { engine: runner.engine, cancelled: stop, on_progress })
    })
}

/// Trains with each budget in turn, until one fails or the runner is cancelled.
fn climb(
    table: &LocalTable,
    request: &TrainingRequest,
    runner: &mut Runner<'_>,
) -> Result<LocalTraining, Error> {
    let stop = runner.cancelled;
    let mut ladder = request.budget_ladder()?;
    let first = table.spec(ladder[0].clone(), runner.engine)?;
    ladder.extend(request.larger_budgets());
    let keeps = |best: &LocalTraining, larger: &LocalTraining| {
        keeps_smaller_budget(ranking_metric(&first), &best.metrics, &larger.metrics)
    };
    let budget_of = |request: &TrainingRequest| request.options.budget.unwrap_or(1.0);
    let total: f64 = ladder.iter().map(budget_of).sum();
    let (mut done, mut reached) = (0.0, 0.0);
    let mut best: Option<(LocalTraining, f64)> = None;
    for request in ladder {
        let budget = budget_of(&request);
        let on_progress = &mut |fraction: f64| (runner.on_progress)((done + fraction * budget) / total);
        let result =
            table.train(request, &mut Runner { engine: runner.engine, cancelled: stop, on_progress });
        match (result, &mut best) {
            (Ok(training), Some((best, _))) if keeps(best, &training) => {}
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
        reached = budget;
    }
    let too_short =
        "even the smallest budget did not finish within the time limit: raise it, or use fewer rows";
    let (mut training, budget) = best.ok_or_else(|| Error::input(too_short))?;
    training.notes.extend(budget_notes(budget, reached));
    Ok(training)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Engine, Registry, Table};

    #[test]
    fn a_limit_that_expires_during_a_training_leaves_the_previous_result() {
        let rows = Vec::from_iter((0..60).map(|row| serde_json::json!({"x": row, "y": 2 * row + row % 7})));
        let mut request = TrainingRequest::for_target("y");
        let stop = &AtomicBool::new(false);
        let table = Table::from_rows(&rows).read_for_training(&mut request, stop).unwrap();
        // The budgets are 0.01 and 0.03, so the second training starts at a quarter of the progress.
        request.options.budget = Some(0.03);
        let on_progress = &mut |fraction: f64| stop.store(fraction > 0.26, Ordering::Relaxed);
        let engine = &Engine::new(Registry::default());
        let runner = &mut Runner { engine, cancelled: stop, on_progress };
        let notes = climb(&table, &request, runner).unwrap().notes;
        assert!(notes.last().is_some_and(|note| note.message.ends_with("a budget of 0.01")), "{notes:?}");
    }
}
