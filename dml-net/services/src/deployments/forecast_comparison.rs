//! Compares two deployed forecasters, whose errors are correlated within a series and within a period.
//!
//! A table of actual values is not kept, so the comparison is made when one is added, and is stored with the challenger's errors.

use std::collections::BTreeMap;

use arrow_array::RecordBatch;
use dml_compute::{
    forecast::ForecastSummary,
    metrics::{PairedDifference, PanelValue, panel_differences},
    model::{
        PredictError,
        comparison::{self, Contender, UNUSABLE_LABELS},
    },
    table::{Cell, ChunkSink, ChunkSpool, ColumnView},
};
use dml_core::{Digest, Note, ledger::Key};
use dml_net_protocol::{
    literal,
    problem::Problem,
    view::{MetricComparison, ModelComparison, PredictOptions, VersionComparison},
};
use dml_net_worker::serving::{LoadedModel, log_columns::INPUT};
use serde::{Deserialize, Serialize};

use super::{actual_scores::ActualScores, actuals::Version, outcomes::SPOOL_BYTES};
use crate::{ledger::UserLedger, lookup::internal_error, models::model_loader::load};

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
        Ok(literal!(VersionComparison {
            champion: format!("{owner}{}", champion.name),
            challenger: format!("{owner}{}", challenger.name),
            pairs: values,
            outcomes: values,
            failures: 0,
            disagreement: None,
            mean_absolute_difference: None,
            metrics,
            notes,
        }))
    }

    pub(super) async fn logged_panel(&self, ledger: &UserLedger) -> Result<LoggedPanel, Problem> {
        let champion = load(&ledger.cx, self.0[0].blob).await?;
        let ForecastSummary { series, time, .. } =
            champion.forecast_summary().ok_or_else(|| Problem::internal("a forecaster has no summary"))?;
        let columns = [time].into_iter().chain(series).map(|name| format!("{INPUT}{name}")).collect();
        Ok(LoggedPanel { columns, values: BTreeMap::new() })
    }
}

/// The logged pairs that have an outcome, by series and time. Of repeated queries, the last counts.
#[derive(Default, Clone)]
pub(super) struct LoggedPanel {
    /// The columns of the log with the time, and then with the series.
    columns: Vec<String>,
    values: BTreeMap<(usize, i64), ([f64; 2], f64)>,
}

impl LoggedPanel {
    /// Adds a row of the log. A column that the log lacks makes all rows one series or one time, so there is no interval.
    pub(super) fn record(&mut self, rows: &RecordBatch, row: usize, forecasts: [f64; 2], actual: f64) {
        let number = |name: &String| {
            let cell = rows
                .column_by_name(name)
                .and_then(|values| Some(ColumnView::new(values.as_ref())?.cell(row)));
            match cell.unwrap_or(Cell::Missing) {
                Cell::Integer(number) | Cell::DateTime(number) => number,
                Cell::Date(days) => days.into(),
                Cell::Boolean(flag) => flag.into(),
                Cell::Float(number) => number as i64,
                Cell::Text(text) => {
                    text.bytes().fold(0, |hash, byte| dml_core::rng::draw(hash, byte.into())) as i64
                }
                Cell::Missing => 0,
            }
        };
        let series =
            self.columns[1..].iter().fold(0, |hash, name| dml_core::rng::draw(hash, number(name) as u64));
        self.values.insert((series as usize, number(&self.columns[0])), (forecasts, actual));
    }

    pub(super) fn differences(&self) -> BTreeMap<String, PairedDifference> {
        let values = self.values.iter();
        let values = values.map(|(&(series, time), &(forecasts, actual))| PanelValue {
            series,
            time,
            forecasts,
            actual,
        });
        panel_differences(&Vec::from_iter(values))
    }
}
