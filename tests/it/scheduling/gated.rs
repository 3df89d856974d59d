//! A learner whose work units run until a test lets them finish.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use dml::{
    Learner,
    compute::{
        Algorithm, Domain, Encoding, Fit, FitMemory, FitSize, Param, Predict, Reduced, Scores, Shape,
        WorkError,
    },
    core::{Params, Plan, Task},
};
use ndarray::{Array1, Array2};
use serde::{Deserialize, Serialize};

/// The state that a test shares with the learner.
#[derive(Default)]
pub(crate) struct Gate {
    pub(crate) is_open: AtomicBool,
    /// If set, work units never check for interrupts.
    pub(crate) ignores_interrupts: AtomicBool,
    /// The number of work units after which all further ones fail.
    pub(crate) fails_after: Mutex<Option<usize>>,
    pub(crate) started: AtomicUsize,
    pub(crate) running: AtomicUsize,
    pub(crate) most_running: AtomicUsize,
}

pub(crate) struct Gated(pub(crate) Arc<Gate>);

/// A model that consists of padding.
#[derive(Serialize, Deserialize)]
pub(crate) struct Padding(String);

impl Predict for Padding {
    fn predict(&self, x: &Array2<f64>) -> Scores {
        Scores::Values(Array1::from_elem(x.nrows(), self.0.len() as f64))
    }
}

impl Learner for Gated {
    type State = ();
    type Partial = ();
    type Model = Padding;

    fn kind(&self) -> Algorithm {
        let int =
            |name, default| Param { name, about: "", domain: Domain::Int { default, min: 0, max: 1 << 30 } };
        Algorithm {
            name: "gated",
            about: "",
            tasks: vec![Task::Regression],
            params: vec![int("rounds", 1), int("units", 1), int("peak_mib", 0), int("model_mib", 0)],
            default: false,
            parallel: true,
            deterministic: true,
            exportable: vec!["native"],
            encoding: Encoding::Dense,
        }
    }

    fn plan(&self, params: &Params, _: &Shape) -> Plan {
        Plan { rounds: params.int("rounds") as u32, units: params.int("units") as u32, fold: true }
    }

    fn memory(&self, params: &Params, _: &FitSize) -> FitMemory {
        FitMemory::new((params.int("peak_mib") as u64) << 20, 0)
    }

    fn start(&self, _: &Fit) -> Result<(), WorkError> {
        Ok(())
    }

    fn unit(&self, fit: &Fit, _: u32, _: u32, (): &()) -> Result<(), WorkError> {
        let gate = &self.0;
        let earlier = gate.started.fetch_add(1, SeqCst);
        if gate.fails_after.lock().unwrap().is_some_and(|limit| earlier >= limit) {
            return Err(WorkError::Input("the gate is broken".into()));
        }
        gate.most_running.fetch_max(gate.running.fetch_add(1, SeqCst) + 1, SeqCst);
        let mut outcome = Ok(());
        // The last reference is the learner's own, so a failed test does not leave the thread running.
        while outcome.is_ok() && !gate.is_open.load(SeqCst) && Arc::strong_count(gate) > 1 {
            std::thread::sleep(Duration::from_millis(2));
            if !gate.ignores_interrupts.load(SeqCst) {
                outcome = fit.check_interrupt();
            }
        }
        gate.running.fetch_sub(1, SeqCst);
        outcome
    }

    fn fold(&self, fit: &Fit, round: u32, (): (), _: Vec<()>) -> Result<Reduced<(), Padding>, WorkError> {
        if round + 1 < fit.plan.rounds {
            return Ok(Reduced::Next(()));
        }
        Ok(Reduced::Done(Padding("x".repeat((fit.params.int("model_mib") as usize) << 20))))
    }
}
