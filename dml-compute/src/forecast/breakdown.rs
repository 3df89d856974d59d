//! The single forecasts of a backtest, and its errors by step and by series.

use serde::{Deserialize, Serialize};

use super::{Backtest, SeriesError, StepError, columns::series_name, panel::Panel};

/// The number of series that a summary names.
const WORST_SERIES: usize = 10;

/// The backtest's forecast of one series from one origin.
#[derive(Serialize, Deserialize)]
pub(super) struct PastForecast {
    pub(super) series: usize,
    pub(super) origin: i64,
    pub(super) forecasts: Vec<f64>,
    /// The values that occurred, with NaN for steps that are not scored. A model omits those that its history has.
    pub(super) actuals: Vec<f64>,
    /// The width of each step's interval, up to a factor that depends on the coverage.
    pub(super) spreads: Vec<f32>,
    pub(super) mase_scale: Option<f64>,
}

/// The sums over some errors.
#[derive(Clone, Copy, Default)]
struct Sums {
    count: f64,
    error: f64,
    absolute: f64,
    scaled_count: f64,
    scaled: f64,
}

impl Sums {
    fn add(&mut self, error: f64, mase_scale: Option<f64>) {
        self.count += 1.0;
        self.error += error;
        self.absolute += error.abs();
        if let Some(scale) = mase_scale {
            self.scaled_count += 1.0;
            self.scaled += error.abs() / scale;
        }
    }

    fn mae(&self) -> f64 {
        self.absolute / self.count
    }

    fn bias(&self) -> f64 {
        self.error / self.count
    }

    /// JSON has no infinity.
    fn is_reportable(&self) -> bool {
        self.mae().is_finite()
    }
}

/// Adds the bias, the errors by step and the worst series to a summary.
pub(super) fn describe(panel: &Panel, past: &[PastForecast], summary: &mut Backtest) {
    let mut all = Sums::default();
    let mut steps = vec![all; panel.horizon];
    let mut series = vec![all; panel.series.len()];
    for trial in past {
        let errors = trial.forecasts.iter().zip(&trial.actuals).map(|(forecast, actual)| forecast - actual);
        for (index, error) in errors.enumerate().filter(|(_, error)| !error.is_nan()) {
            for sums in [&mut all, &mut steps[index], &mut series[trial.series]] {
                sums.add(error, trial.mase_scale);
            }
        }
    }
    summary.bias = all.is_reportable().then(|| all.bias());
    let steps = (1..).zip(steps).filter(|(_, sums)| sums.is_reportable());
    summary.by_step =
        steps.map(|(step, sums)| StepError { step, mae: sums.mae(), bias: sums.bias() }).collect();
    let mut ranked = Vec::from_iter(panel.series.iter().zip(series).filter(|(_, sums)| sums.is_reportable()));
    ranked.sort_by(|a, b| b.1.mae().total_cmp(&a.1.mae()));
    let worst = ranked.into_iter().take(WORST_SERIES).map(|(series, sums)| SeriesError {
        name: series_name(&series.key),
        mae: sums.mae(),
        bias: sums.bias(),
        mase: Some(sums.scaled / sums.scaled_count).filter(|mase| mase.is_finite()),
    });
    summary.worst = worst.collect();
}
