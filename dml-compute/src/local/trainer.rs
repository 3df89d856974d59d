//! Training in this process, with progress and cancellation.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Error, Table, TrainedModel, time_limit::train_within, wording};
use crate::{
    Engine, Registry,
    plan::{LocalTable, NEVER_CANCELLED, NewValidation, Runner, TrainingRequest},
};

/// Runs a [`TrainingRequest`] in this process, on rayon's threads. The table is held in memory.
///
/// The request's `dataset`, name, priority and requirements have no effect. Its time limit counts from when the table has
/// been read.
///
/// ```
/// use std::sync::atomic::AtomicBool;
/// use dml_compute::{Trainer, TrainingRequest};
///
/// # std::env::set_current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."))?;
/// let stop = AtomicBool::new(false); // any thread may set it
/// let request = TrainingRequest::for_target("price").model("ridge").folds(5);
/// let model = Trainer::new(&request)
///     .on_progress(|fraction| println!("{:.0}%", 100.0 * fraction))
///     .cancel_on(&stop)
///     .train("data/houses.csv")?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use]
pub struct Trainer<'a> {
    request: TrainingRequest,
    registry: Registry,
    on_progress: Box<dyn FnMut(f64) + Send + 'a>,
    cancelled: &'a AtomicBool,
}

/// Trains a model on a table that has been read.
type Procedure = fn(LocalTable, TrainingRequest, &mut Runner<'_>) -> Result<TrainedModel, Error>;

impl<'a> Trainer<'a> {
    /// Creates a trainer with the built-in algorithms.
    pub fn new(request: &TrainingRequest) -> Self {
        Self {
            request: request.clone(),
            registry: Registry::default(),
            on_progress: Box::new(|_| ()),
            cancelled: &NEVER_CANCELLED,
        }
    }

    /// Sets the available algorithms, to use a [`Learner`](crate::Learner) of your own.
    pub fn registry(self, registry: Registry) -> Self {
        Self { registry, ..self }
    }

    /// Calls `on_progress` with the completed fraction, which never falls, and is 1 once the model is ready.
    pub fn on_progress(self, on_progress: impl FnMut(f64) + Send + 'a) -> Self {
        Self { on_progress: Box::new(on_progress), ..self }
    }

    /// Stops with [`Error::Cancelled`] soon after `cancelled` is set, even in the middle of a fit.
    pub fn cancel_on(self, cancelled: &'a AtomicBool) -> Self {
        Self { cancelled, ..self }
    }

    /// Trains and validates the request's models, and returns the best. A cluster gives the same model for the same rows.
    pub fn train<'t>(self, table: impl Into<Table<'t>>) -> Result<TrainedModel, Error> {
        self.run(table.into(), None, train)
    }

    /// Like [`Self::train`], but validates on the rows of a second table, which needs all columns of the first. Unless the
    /// effort is `fast`, the best model is then refitted on both.
    pub fn train_and_validate<'t, 'v>(
        self,
        table: impl Into<Table<'t>>,
        validation: impl Into<Table<'v>>,
    ) -> Result<TrainedModel, Error> {
        self.run(table.into(), Some(validation.into()), train)
    }

    /// Fits the request's only model once, on all rows. Nothing is validated, so the model has no metrics or prediction
    /// intervals, and the request cannot have an effort above `fast`, or a threshold or metric that needs tuning.
    pub fn fit<'t>(self, table: impl Into<Table<'t>>) -> Result<TrainedModel, Error> {
        self.run(table.into(), None, fit)
    }

    fn run(
        self,
        table: Table<'_>,
        validation: Option<Table<'_>>,
        procedure: Procedure,
    ) -> Result<TrainedModel, Error> {
        let Self { mut request, registry, mut on_progress, cancelled } = self;
        let table = table.read_for_training(&mut request, cancelled);
        let engine = Engine::new(registry);
        let mut runner = Runner { engine: &engine, cancelled, on_progress: &mut on_progress };
        let model = table.and_then(|mut table| {
            table.lengthen(&request)?;
            if let Some(validation) = validation {
                let rows = validation.read_like(&table, &request)?;
                table.append_validation(rows, &mut request)?;
            }
            procedure(table, request, &mut runner)
        });
        // Each layer reports an interruption as an error of its own type.
        if cancelled.load(Ordering::Relaxed) {
            return Err(Error::Cancelled);
        }
        model.inspect(|_| on_progress(1.0))
    }
}

fn train(
    table: LocalTable,
    request: TrainingRequest,
    runner: &mut Runner<'_>,
) -> Result<TrainedModel, Error> {
    let is_validated = request.options.validation != Some(NewValidation::Folds(0));
    let training = match request.time_limit {
        Some(limit) => train_within(&table, &request, limit.duration(), runner)?,
        None => table.train(request, runner)?,
    };
    let model = TrainedModel::of_table(training.model, runner.engine.registry(), &table)?;
    let metrics = is_validated.then_some(training.metrics);
    Ok(model.with_results(Some(training.id), metrics, wording::notes(table.with_notes(training.notes))))
}

fn fit(table: LocalTable, request: TrainingRequest, runner: &mut Runner<'_>) -> Result<TrainedModel, Error> {
    let (model, notes) = table.fit(request, runner, None)?;
    let notes = table.with_notes(notes);
    let model = TrainedModel::of_table(model, runner.engine.registry(), &table)?;
    Ok(model.with_results(None, None, wording::notes(notes)))
}
