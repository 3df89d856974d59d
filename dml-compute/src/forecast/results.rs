//! The result types of a forecaster: its summary, its backtest and its forecasts.

use arrow_array::RecordBatch;
use dml_core::Note;
use serde::{Deserialize, Serialize};

use crate::metrics::Report;

/// How a forecaster has read its table, and how well it has done. Times are local.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct ForecastSummary {
    /// The time column.
    pub time: String,
    /// The columns that identify a series.
    pub series: Vec<String>,
    /// The covariates whose future values a prediction needs.
    pub known: Vec<String>,
    /// The columns that are constant within each series, and are used as its attributes.
    pub attributes: Vec<String>,
    /// The columns that are not used.
    pub ignored: Vec<String>,
    /// The calendar in words, such as `weekly, on Monday`.
    pub frequency: String,
    /// The lengths of the seasonal cycles, in steps.
    pub seasons: Vec<u32>,
    /// The number of steps that are forecast.
    pub horizon: u32,
    /// The first time with a value.
    pub start: String,
    /// The last time with a value.
    pub origin: String,
    /// The first time that is forecast.
    pub from: String,
    /// The last time that is forecast.
    pub until: String,
    /// The number of series that are forecast. Those that have ended are not.
    pub series_count: u64,
    /// The share of the booster's correction that is added to the Theta forecast.
    pub boosting_weight: f64,
    /// The scores on the end of the history. Absent if that is too short.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backtest: Option<Backtest>,
    /// Notes on the table and the backtest.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

/// The scores of forecasts from earlier origins, for values that they have not seen.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Backtest {
    /// The number of origins.
    pub origins: u32,
    /// The first time that was forecast.
    pub from: String,
    /// MASE, MAE and RMSE.
    pub metrics: Report,
    /// The same for repeating the last season.
    pub seasonal_naive: Report,
    /// The sum of the forecasts, divided by that of the values. Absent if some values are negative.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub total_ratio: Option<f64>,
}

/// The forecasts for all series and steps.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Forecast {
    /// The columns of the series, the time, `forecast` and, with an interval, `lower` and `upper`.
    pub rows: RecordBatch,
    /// Notes on the table of future values.
    pub notes: Vec<Note>,
}

/// The recent history, the last backtest and the forecast of one series.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SeriesForecast {
    /// The values that identify the series, separated by commas.
    pub name: String,
    /// The names of up to 100 series that match the search.
    pub matches: Vec<String>,
    /// Set if the model has known covariates. This forecast then assumes that they repeat their last season.
    pub assumes_covariates: bool,
    /// One point for each step.
    pub points: Vec<SeriesPoint>,
}

/// One step of a series.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SeriesPoint {
    /// The local time.
    pub time: String,
    /// The value that occurred.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub actual: Option<f64>,
    /// The forecast from one horizon before the end of the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backtest: Option<f64>,
    /// The forecast.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forecast: Option<f64>,
    /// The bounds of the forecast's 80% interval.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval: Option<[f64; 2]>,
}
