//! Accumulates joined rows into each version's metrics, in all and per period.

use std::collections::BTreeMap;

use arrow_array::{
    cast::AsArray,
    types::{Int64Type, TimestampMillisecondType},
};
use dml_compute::metrics::{LiveTally, Metrics, Report};
use dml_core::{Note, Recipe};
use dml_net_protocol::{
    format::counted,
    literal,
    view::{Lineage, PeriodQuality, QualityView, VersionQuality},
};
use dml_net_worker::{serving::request_ids::canonical, streams::DROPPED_COLUMN};

use super::join::{JoinedBatch, Outputs, Side};
use crate::registry::contract::Contract;

/// The most probabilities that are kept for exact ranking metrics. Each is kept twice, in 16 bytes.
const MAX_EXACT_SCORES: usize = 1_000_000;

/// The statistics of one stream of predictions.
#[derive(Default)]
pub(super) struct QualityTally {
    pub(super) versions: BTreeMap<String, VersionTally>,
    dropped: u64,
    is_quantized: bool,
}

#[derive(Default)]
pub(super) struct VersionTally {
    /// `None` for a purged version, until its first row shows it.
    is_classifier: Option<bool>,
    /// The index of each label. The model's classes come first, and of two the positive one is the second.
    labels: BTreeMap<String, u32>,
    expected: BTreeMap<String, f64>,
    first_ms: Option<i64>,
    total: LiveTally,
    /// The number of predictions and their statistics, by the start of the period.
    periods: BTreeMap<i64, (u64, LiveTally)>,
    /// The number of rows whose outcome or prediction does not suit the version's task.
    unusable: u64,
    /// The current row's probabilities, by index.
    probabilities: Vec<f64>,
}

impl QualityTally {
    /// Adds rows whose versions are all in [`Self::versions`].
    pub(super) fn record(&mut self, batch: &JoinedBatch, period_ms: i64) {
        let outputs = batch.side(Side::Own);
        let times = batch.rows.column(0).as_primitive::<TimestampMillisecondType>();
        for (row, time_ms) in times.values().iter().copied().enumerate() {
            let Some(version) = self.versions.get_mut(outputs.model(row)) else { continue };
            version.first_ms = Some(version.first_ms.map_or(time_ms, |first| first.min(time_ms)));
            let period = time_ms - time_ms.rem_euclid(period_ms);
            version.periods.entry(period).or_default().0 += 1;
            if let Some(outcome) = batch.outcome(row)
                && version.record(period, &outputs, row, outcome).is_none()
            {
                version.unusable += 1;
            }
        }
        if let Some(dropped) = batch.rows.column_by_name(DROPPED_COLUMN) {
            self.dropped += dropped.as_primitive::<Int64Type>().values().iter().sum::<i64>() as u64;
        }
        self.is_quantized |=
            self.versions.values().map(|version| version.total.exact_scores()).sum::<usize>()
                > MAX_EXACT_SCORES;
        if self.is_quantized {
            self.versions.values_mut().for_each(VersionTally::quantize);
        }
    }

    /// Adds the versions to a report.
    pub(super) fn finish(self, is_shadow: bool, report: &mut QualityView) {
        report.dropped += self.dropped;
        let note = Note::info(
            "approximate-ranking",
            "ROC AUC and average precision are approximate, because there are more than a million probabilities; a shorter time gives exact ones",
        );
        if self.is_quantized && !report.notes.contains(&note) {
            report.notes.push(note);
        }
        let mut versions = Vec::from_iter(self.versions);
        versions.sort_by_key(|(_, version)| version.first_ms);
        for (model, version) in versions {
            if version.unusable > 0 {
                let rows = counted(version.unusable, "row");
                let message = format!(
                    "the metrics of {model} leave out {rows} whose prediction or outcome does not suit its task"
                );
                report.notes.push(Note::warning("unusable-outcomes", message));
            }
            report.versions.push(version.into_view(model, is_shadow));
        }
    }
}

impl VersionTally {
    pub(super) fn new(contract: Option<Contract>, lineage: Option<Lineage>) -> Self {
        let Some((contract, lineage)) = contract.zip(lineage) else { return Self::default() };
        let positive = Recipe::from_params(&lineage.params).and_then(|recipe| recipe.positive);
        let report = lineage.metrics.and_then(|metrics| serde_json::from_value::<Report>(metrics).ok());
        let metrics_of = |report: Report| {
            BTreeMap::from_iter(report.metric_names().map(|name| (name.to_string(), report.values[name])))
        };
        let expected = report.map(metrics_of).unwrap_or_default();
        let mut version = Self { is_classifier: Some(contract.is_classifier), expected, ..Self::default() };
        let mut classes = contract.classes;
        classes.sort_by_key(|class| Some(class) == positive.as_ref());
        for class in &classes {
            version.index(canonical(class));
        }
        version
    }

    fn index(&mut self, label: &str) -> u32 {
        if let Some(index) = self.labels.get(label) {
            return *index;
        }
        let index = self.labels.len() as u32;
        self.labels.insert(label.into(), index);
        index
    }

    /// Returns `None` if the row cannot be evaluated.
    fn record(&mut self, period: i64, outputs: &Outputs<'_>, row: usize, outcome: &str) -> Option<()> {
        let has_classes = || outputs.probabilities(row).next().is_some() || outputs.value(row).is_none();
        if !*self.is_classifier.get_or_insert_with(has_classes) {
            let value = outputs.value(row)?;
            let truth = outcome.parse::<f64>().ok().filter(|truth| truth.is_finite())?;
            self.total.record_value(value, truth);
            self.periods.get_mut(&period)?.1.record_value(value, truth);
            return Some(());
        }
        self.probabilities.clear();
        for (class, probability) in outputs.probabilities(row) {
            let index = self.index(class) as usize;
            self.probabilities.resize(self.probabilities.len().max(index + 1), 0.0);
            self.probabilities[index] = probability;
        }
        let predicted = self.index(&outputs.label(row)?);
        let truth = self.index(outcome);
        self.total.record_class(predicted, truth, &self.probabilities);
        self.periods.get_mut(&period)?.1.record_class(predicted, truth, &self.probabilities);
        Some(())
    }

    fn quantize(&mut self) {
        self.total.quantize();
        for (_, tally) in self.periods.values_mut() {
            // A histogram for every class and period would take gigabytes.
            if self.probabilities.len() > 2 {
                tally.omit_rankings();
            }
            tally.quantize();
        }
    }

    fn into_view(self, model: String, shadow: bool) -> VersionQuality {
        let predictions = self.periods.values().map(|(predictions, _)| *predictions).sum::<u64>();
        let periods = self.periods.into_iter().map(|(start_ms, (predictions, tally))| {
            let Metrics { rows: outcomes, values: metrics, interval: intervals, .. } = tally.into_metrics();
            literal!(PeriodQuality { start_ms: start_ms as u64, predictions, outcomes, metrics, intervals })
        });
        let Metrics { rows: outcomes, values: metrics, interval: intervals, .. } = self.total.into_metrics();
        literal!(VersionQuality {
            model,
            shadow,
            predictions,
            outcomes,
            metrics,
            intervals,
            expected: self.expected,
            periods: periods.collect()
        })
    }
}
