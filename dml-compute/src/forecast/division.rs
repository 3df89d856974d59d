//! Divides the training of a forecaster into work units. Any number of them gives the result of [`train`].
//!
//! The table is read once, beforehand, and the units share the serialized [`Panel`].
//!
//! | round | work unit | reduce step |
//! |---|---|---|
//! | 0 | The first fits the backtest's booster, and the second the final one. | Lists both |
//! | 1 | Each forecasts a range of the backtest's origins and series, and a range of the series. | Scores the backtest, and builds the forecaster |
//!
//! An empty panel or booster result stands for a training that cannot be divided, which the first reduce step then runs.

use bytes::Bytes;
use dml_core::Plan;
use serde::{Serialize, de::DeserializeOwned};

use super::{
    Job, Trained,
    backtest::{self, Trial},
    booster::Booster,
    panel::Panel,
    train::{Draft, drafts, finish, train},
};
use crate::{Reduced, WorkError};

/// The backtest's booster and the final one.
const BOOSTERS: usize = 2;

/// The results of a unit of the second round.
type Forecasts = (Vec<Trial>, Vec<Draft>);

/// A training with several work units.
pub(crate) struct Division<'a> {
    pub(crate) job: &'a Job<'a>,
    pub(crate) plan: Plan,
    /// Fetches the result of [`Self::prepare`].
    pub(crate) prepared: &'a dyn Fn() -> Result<Bytes, WorkError>,
}

impl Division<'_> {
    /// The maximum size of the panel and of a partial result. Each must fit in one blob.
    pub(crate) const MAX_BYTES: usize = 192 << 20;

    /// Returns a plan with this many units, or with the fewest that are possible.
    pub(crate) fn plan(units: u32) -> Plan {
        Plan { rounds: 2, units: units.max(BOOSTERS as u32), fold: true }
    }

    /// Estimates the size of all partial results of a round.
    pub(crate) fn partial_bytes(series: f64, forecasts: f64, known: f64, attributes: f64) -> f64 {
        match known > 0.0 {
            true => forecasts * (96.0 + 4.0 * known) + series * (160.0 + 16.0 * known + 4.0 * attributes),
            false => forecasts * 64.0 + series * 96.0,
        }
    }

    /// Reads the table, and returns its panel. A plan rests on estimates, so the result is empty if the panel turns out to
    /// exceed `max_bytes`, or the partial results to be too large.
    pub(crate) fn prepare(job: &Job, plan: Plan, max_bytes: usize) -> Result<Vec<u8>, WorkError> {
        let panel = Panel::read(job)?;
        let series = panel.series.len() as f64;
        let forecasts = series * panel.horizon as f64;
        let known = panel.categories.len() as f64;
        let partials = Self::partial_bytes(series, forecasts, known, panel.attributes.len() as f64);
        let is_too_large = partials / f64::from(plan.units) > Self::MAX_BYTES as f64;
        Ok(if is_too_large || encoded_size(&panel) > max_bytes { Vec::new() } else { encode(&panel) })
    }

    /// Returns the partial result of a work unit. `state` is `None` in the first round.
    pub(crate) fn unit(&self, index: u32, state: Option<&[u8]>) -> Result<Vec<u8>, WorkError> {
        let Some(state) = state else { return self.fit_booster(index) };
        let panel = self.panel(&(self.prepared)()?)?;
        let [tested, booster] = load_boosters(state)?;
        let pairs = self.plan.unit_range(index, backtest::pair_count(&panel));
        let series = self.plan.unit_range(index, panel.series.len());
        let trials = backtest::trials(self.job, &panel, tested.as_ref(), pairs)?;
        let drafts = drafts(self.job, &panel, booster.as_ref(), series)?;
        Ok(encode::<Forecasts>(&(trials, drafts)))
    }

    fn fit_booster(&self, index: u32) -> Result<Vec<u8>, WorkError> {
        let prepared = if index < BOOSTERS as u32 { (self.prepared)()? } else { Bytes::new() };
        if prepared.is_empty() {
            return Ok(Vec::new());
        }
        let panel = self.panel(&prepared)?;
        drop(prepared);
        let cutoff = backtest::cutoff(&panel).map(|cutoff| if index == 0 { cutoff } else { panel.origin });
        match cutoff.map_or(Ok(None), |cutoff| Booster::fit(self.job, &panel, cutoff)) {
            Ok(booster) => Ok(encode(&booster.map(|booster| booster.bytes))),
            // The final booster may not be needed, and of two errors, either could be reported first.
            Err(WorkError::Input(_) | WorkError::Corrupt { .. }) => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    /// Reduces the partial results of all units, given in index order.
    pub(crate) fn reduce(
        &self,
        state: Option<&[u8]>,
        partials: &[&[u8]],
    ) -> Result<Reduced<Vec<u8>, Trained>, WorkError> {
        let Some(state) = state else {
            return match partials {
                [tested, booster, ..] if !tested.is_empty() && !booster.is_empty() => {
                    Ok(Reduced::Next([*tested, *booster].concat()))
                }
                _ => train(self.job).map(Reduced::Done),
            };
        };
        let panel = self.panel(&(self.prepared)()?)?;
        let [tested, booster] = load_boosters(state)?;
        let mut trials = Vec::new();
        let mut drafts = Vec::with_capacity(panel.series.len());
        for partial in partials {
            (self.job.interrupt)()?;
            let forecasts: Forecasts = decode(partial)?;
            trials.extend(forecasts.0);
            drafts.extend(forecasts.1);
        }
        if drafts.len() != panel.series.len() {
            return Err(corrupt("it lacks some series"));
        }
        let outcome = backtest::score(self.job, &panel, trials, tested.is_some());
        finish(self.job, panel, outcome, booster, drafts).map(Reduced::Done)
    }

    fn panel(&self, prepared: &[u8]) -> Result<Panel, WorkError> {
        let mut panel: Panel = decode(prepared)?;
        panel.clock = self.job.clock()?;
        Ok(panel)
    }
}

/// Decodes the state of the second round. The encoding of an array is that of its elements, in order.
fn load_boosters(state: &[u8]) -> Result<[Option<Booster>; BOOSTERS], WorkError> {
    let boosters: [Option<Vec<u8>>; BOOSTERS] = decode(state)?;
    let [tested, booster] = boosters.map(|bytes| bytes.map(Booster::load).transpose());
    Ok([tested?, booster?])
}

fn encoded_size<T: Serialize>(value: &T) -> usize {
    postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default()).expect("it is plain data")
}

/// Serializes a value into a buffer of its exact size, because a growing one could need twice the memory.
fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    let mut bytes = vec![0; encoded_size(value)];
    postcard::to_slice(value, &mut bytes).expect("the buffer has the size of the value");
    bytes
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, WorkError> {
    postcard::from_bytes(bytes).map_err(corrupt)
}

fn corrupt(why: impl ToString) -> WorkError {
    WorkError::Corrupt { what: "an intermediate result of a forecast", why: why.to_string() }
}
