//! Compares two deployed forecasters, whose errors are correlated within a series and within a period.
//!
//! A table of actual values is not kept, so the comparison is made when one is added, and is stored with the challenger's errors.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::RecordBatch;
use dml_compute::{
    forecast::ForecastSummary,
    metrics::{MIN_PANEL, PairedDifference, PanelValue, panel_differences, step_differences},
    model::{
        PredictError,
        comparison::{self, Contender, UNUSABLE_LABELS},
    },
    table::{Cell, ChunkSink, ChunkSpool, ColumnView},
};
use dml_core::{Digest, Note, ledger::Key, rng};
use dml_net_protocol::{
    problem::Problem,
    view::{MetricComparison, ModelComparison, PredictOptions, VersionComparison},
};
use dml_net_worker::{
    serving::{
        LoadedModel, LogPart,
        log_columns::{ID, INPUT},
        request_ids,
    },
    streams::Selection,
};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;

use super::{
    DAY_MS,
    actual_scores::ActualScores,
    actuals::Version,
    deployment_log::DeploymentLog,
    log_outputs::{strings, text},
    outcomes::SPOOL_BYTES,
};
use crate::{ledger::UserLedger, lookup::internal_error, models::model_loader::load};

/// The most logged pairs that get an interval, because all of them are in memory.
const MAX_LOGGED_PAIRS: usize = 200_000;

/// A challenger against the version that served when the latest table was added.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct StoredComparison {
    /// The digest of the champion's file.
    champion: Digest,
    /// The number of values that both have forecast.
    values: u64,
    metrics: BTreeMap<String, MetricComparison>,
    notes: Vec<Note>,
}

impl StoredComparison {
    /// Compares a champion and a challenger on decoded rows, whose values are in `column`. Blocks.
    pub(super) fn compute(
        versions: [(&Version, &LoadedModel); 2],
        rows: &mut ChunkSpool,
        column: Option<&str>,
    ) -> Result<Self, Problem> {
        let mut copy = ChunkSpool::within(SPOOL_BYTES);
        for chunk in rows.chunks() {
            copy.push(chunk?).map_err(internal_error)?;
        }
        let [champion, challenger] = versions;
        let contenders =
            [(champion, rows), (challenger, &mut copy)].map(|((version, predictor), rows)| Contender {
                name: &version.name,
                predictor,
                batches: Box::new(rows.chunks().map(|chunk| chunk.map_err(PredictError::from))),
                notes: &[],
                training_notes: Some(&[]),
                is_training_data: false,
            });
        let compared = comparison::compare(contenders, column, None)?;
        let ModelComparison { rows, mut metrics, notes, .. } =
            ModelComparison::of(compared, &PredictOptions::default())?;
        // A `promote` step decides by the interval.
        if notes.iter().any(|note| note.code == UNUSABLE_LABELS) {
            metrics.values_mut().for_each(|metric| metric.interval = None);
        }
        Ok(Self { champion: champion.0.digest, values: rows, metrics, notes })
    }
}

/// The two versions of a comparison, if both are forecasters.
pub(super) struct Forecasters([Version; 2]);

impl Forecasters {
    pub(super) async fn find(
        ledger: &UserLedger,
        key: &Key,
        [champion, challenger]: [String; 2],
    ) -> Result<Option<Self>, Problem> {
        let Some(champion) = Version::find(ledger, key, champion).await? else { return Ok(None) };
        Ok(Version::find(ledger, key, challenger).await?.map(|challenger| Self([champion, challenger])))
    }

    /// Returns their comparison on actual values, which has no outcomes if there is none.
    pub(super) async fn on_actuals(
        &self,
        ledger: &UserLedger,
        key: &Key,
    ) -> Result<VersionComparison, Problem> {
        let [champion, challenger] = &self.0;
        let scores = ActualScores::load(&ledger.cx, key).await?;
        let errors = scores.versions.into_iter().rfind(|errors| errors.digest == challenger.digest);
        let stored =
            errors.and_then(|errors| errors.comparison).filter(|stored| stored.champion == champion.digest);
        let message = "no table of actual values has completed a step that both versions forecast: add one with \
                       `dml deployment outcomes` while the champion serves";
        let StoredComparison { values, metrics, notes, .. } = stored.unwrap_or_else(|| StoredComparison {
            champion: champion.digest,
            values: 0,
            metrics: BTreeMap::new(),
            notes: vec![Note::warning("not-compared", message)],
        });
        let owner = if key.owner() == ledger.own() { String::new() } else { format!("{}:", key.owner()) };
        Ok(VersionComparison {
            champion: format!("{owner}{}", champion.name),
            challenger: format!("{owner}{}", challenger.name),
            pairs: values,
            outcomes: values,
            failures: 0,
            disagreement: None,
            mean_absolute_difference: None,
            metrics,
            notes,
        })
    }

    pub(super) async fn logged_panel(&self, ledger: &UserLedger) -> Result<LoggedPanel, Problem> {
        let champion = load(&ledger.cx, self.0[0].blob).await?;
        let ForecastSummary { series, time, time_of_day, .. } =
            champion.forecast_summary().ok_or_else(|| Problem::internal("a forecaster has no summary"))?;
        Ok(LoggedPanel::new(time, time_of_day.as_ref(), series))
    }
}

/// The logged pairs that have an outcome, by a hash of their IDs. The log of a shadow lacks their series and times.
#[derive(Clone)]
pub(super) struct LoggedPanel {
    /// The columns of the log with the time and, if that is separate, with the time of day.
    times: Vec<String>,
    series: Vec<String>,
    pairs: BTreeMap<u64, LoggedPair>,
    /// Set if there are too many pairs, if an ID stands for several forecasts, or if the log lacks one of the columns.
    is_unusable: bool,
}

#[derive(Clone, Copy)]
struct LoggedPair {
    forecasts: [f64; 2],
    actual: f64,
    /// The series, and the time with the time of day.
    place: Option<(usize, [i64; 2])>,
}

impl LoggedPanel {
    fn new(time: &String, time_of_day: Option<&String>, series: &[String]) -> Self {
        let logged = |name: &String| format!("{INPUT}{name}");
        Self {
            times: [time].into_iter().chain(time_of_day).map(logged).collect(),
            series: series.iter().map(logged).collect(),
            pairs: BTreeMap::new(),
            is_unusable: false,
        }
    }

    pub(super) fn record(&mut self, id: &str, forecasts: [f64; 2], actual: f64) {
        self.is_unusable |= self.pairs.len() == MAX_LOGGED_PAIRS;
        if !self.is_unusable {
            self.pairs.insert(request_ids::key(id)[0], LoggedPair { forecasts, actual, place: None });
        }
    }

    /// Finds the series and the time of each pair in the log. Of repeated queries, one counts.
    pub(super) async fn compare(
        self,
        log: &DeploymentLog,
        range: Selection,
    ) -> Result<PanelComparison, Problem> {
        let mut queries = log.read(LogPart::Predictions, range).await?;
        queries.retain_columns(|name| name == ID || name.starts_with(INPUT));
        let mut panel = self;
        while let Some(rows) = queries.next_batch().await? {
            let locate = move || {
                panel.locate(&rows);
                panel
            };
            panel = spawn_blocking(locate).await.map_err(internal_error)?;
        }
        spawn_blocking(move || panel.into_comparison()).await.map_err(internal_error)
    }

    fn locate(&mut self, rows: &RecordBatch) {
        let view = |name: &String| ColumnView::new(rows.column_by_name(name)?.as_ref());
        let views = |names: &[String]| names.iter().map(view).collect::<Option<Vec<_>>>();
        let views = views(&self.times).zip(views(&self.series));
        let ids = strings(rows, ID);
        for row in 0..rows.num_rows() {
            let Some(pair) = text(ids, row).and_then(|id| self.pairs.get_mut(&request_ids::key(id)[0]))
            else {
                continue;
            };
            let Some((times, series)) = &views else {
                self.is_unusable = true;
                return;
            };
            let number = |view: &ColumnView| to_number(view.cell(row));
            let series = series.iter().fold(0, |hash, view| rng::draw(hash, number(view) as u64));
            let place = (series as usize, [number(&times[0]), times.get(1).map_or(0, number)]);
            self.is_unusable |= pair.place.replace(place).is_some_and(|earlier| earlier != place);
        }
    }

    fn into_comparison(self) -> PanelComparison {
        let pairs = self.pairs.into_values().filter(|_| !self.is_unusable);
        let by_place = BTreeMap::from_iter(pairs.filter_map(|pair| Some((pair.place?, pair))));
        let series_count = BTreeSet::from_iter(by_place.keys().map(|(series, _)| *series)).len();
        let times = Vec::from_iter(BTreeSet::from_iter(by_place.keys().map(|(_, time)| *time)));
        let value =
            |((series, time), LoggedPair { forecasts, actual, .. }): ((usize, [i64; 2]), _)| PanelValue {
                series,
                time: times.partition_point(|earlier| *earlier < time) as i64,
                forecasts,
                actual,
            };
        let values = Vec::from_iter(by_place.into_iter().map(value));
        // So few series are no sample of others, but all that the deployment is asked about.
        let is_few = (1..MIN_PANEL[0]).contains(&series_count);
        let mut metrics = if is_few { step_differences(&values) } else { panel_differences(&values) };
        metrics.retain(|_, metric| metric.interval.is_some());
        let message = format!(
            "the errors of a series or of a step are correlated, so a verdict needs outcomes for 2 steps, a log with the \
             columns of the series and the time, and at most {MAX_LOGGED_PAIRS} IDs that each stand for one forecast; or add actual values without IDs"
        );
        PanelComparison {
            note: metrics.is_empty().then(|| Note::info("correlated-errors", message)),
            metrics,
        }
    }
}

/// The metrics of a [`LoggedPanel`] that have an interval, or else the reason that none has.
pub(super) struct PanelComparison {
    pub(super) metrics: BTreeMap<String, PairedDifference>,
    pub(super) note: Option<Note>,
}

/// Returns a number that identifies a value, and that orders dates and times.
fn to_number(cell: Cell) -> i64 {
    match cell {
        Cell::Integer(number) | Cell::DateTime(number) => number,
        Cell::Date(days) => i64::from(days) * DAY_MS,
        Cell::Boolean(flag) => flag.into(),
        Cell::Float(number) => number as i64,
        Cell::Text(text) => request_ids::key(text)[0] as i64,
        Cell::Missing => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{ArrayRef, Int64Array, StringArray};

    use super::*;

    /// Compares four days of hourly forecasts, which are off by the hour and by 0, on a log without the `excluded` column.
    fn compare(series: i64, excluded: &str) -> PanelComparison {
        let mut panel =
            LoggedPanel::new(&"day".into(), Some(&"hour".into()), &["shop".into(), "till".into()]);
        let rows = 0..series * 96;
        for row in rows.clone() {
            panel.record(&row.to_string(), [(row % 24) as f64, 0.0], 0.0);
        }
        let ids: ArrayRef = Arc::new(StringArray::from_iter_values(rows.clone().map(|row| row.to_string())));
        let mut columns = vec![(ID.to_string(), ids)];
        for (name, every, count) in [("hour", 1, 24), ("day", 24, 4), ("shop", 96, 4), ("till", 384, 2)] {
            let values = Int64Array::from_iter_values(rows.clone().map(|row| row / every % count));
            if name != excluded {
                columns.push((format!("{INPUT}{name}"), Arc::new(values)));
            }
        }
        panel.locate(&RecordBatch::try_from_iter(columns).unwrap());
        panel.into_comparison()
    }

    #[test]
    fn logged_forecasts_are_placed_by_all_columns_of_their_series_and_time() {
        assert!((compare(8, "").metrics["mae"].difference + 11.5).abs() < 1e-9);
        for excluded in ["hour", "till"] {
            let compared = compare(8, excluded);
            assert!(compared.metrics.is_empty() && compared.note.is_some(), "{excluded}");
        }
    }

    #[test]
    fn logged_forecasts_of_one_or_two_series_have_an_interval() {
        for series in [1, 2] {
            let [low, high] = compare(series, "").metrics["mae"].interval.unwrap();
            assert!(low <= -11.5 + 1e-9 && high < 0.0, "{low} {high}");
        }
    }
}
