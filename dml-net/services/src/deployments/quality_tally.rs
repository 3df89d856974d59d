//! Accumulates joined rows into each version's metrics, in all and per period.

use std::collections::BTreeMap;

use arrow_array::{cast::AsArray, types::Int64Type};
use dml_compute::metrics::{LiveTally, Metrics, ModelObjective, Report};
use dml_core::{Metric, Note, Recipe, recipe::Gaps};
use dml_net_protocol::{
    format::counted,
    view::{Lineage, PeriodQuality, QualityView, VersionQuality},
};
use dml_net_worker::streams::DROPPED_COLUMN;

use super::{
    DAY_MS, HOUR_MS,
    class_index::ClassIndex,
    decay::{self, Estimates, MIN_OUTCOMES},
    log_outputs::{Outputs, Side},
    outcome_index::{JoinedBatch, times},
    positive_class,
};
use crate::registry::contract::Contract;

/// The most probabilities that are kept for exact ranking metrics. Each is kept twice, in 16 bytes.
const MAX_EXACT_SCORES: usize = 1_000_000;

/// The time that a version's recent quality covers, if that has enough outcomes.
const RECENT_MS: i64 = 7 * DAY_MS;

/// The size beyond which a window does not grow for a rare class.
const MAX_WINDOW_ROWS: u64 = 100_000;

/// The statistics of one stream of predictions.
#[derive(Default)]
pub(super) struct QualityTally {
    pub(super) versions: BTreeMap<String, VersionTally>,
    /// The number of outcomes by their delay, which is rounded down to a second, a minute or an hour.
    delays: BTreeMap<i64, u64>,
    dropped: u64,
    is_quantized: bool,
}

#[derive(Default)]
pub(super) struct VersionTally {
    /// `None` for a purged version, until its first row shows it.
    is_classifier: Option<bool>,
    classes: ClassIndex,
    /// Set for a version with two classes.
    positive: Option<String>,
    pub(super) objective: ModelObjective,
    expected: Estimates,
    /// Set if the training weighted its rows or added zeros, so that its metrics are not comparable with live ones.
    has_incomparable_metrics: bool,
    first_ms: Option<i64>,
    total: LiveTally,
    /// The number of predictions and their statistics, by the start of the period.
    periods: BTreeMap<i64, (u64, LiveTally)>,
    /// The number of rows whose outcome or prediction does not suit the version's task.
    unusable: u64,
    /// The number of rows whose outcome is neither of two classes.
    strays: u64,
    ambiguous: u64,
    has_many_scores: bool,
}

impl QualityTally {
    /// Adds rows whose versions are all in [`Self::versions`].
    pub(super) fn record(&mut self, batch: &JoinedBatch, period_ms: i64) {
        let outputs = batch.side(Side::Own);
        for (row, time_ms) in times(&batch.rows).iter().copied().enumerate() {
            let Some(version) = self.versions.get_mut(outputs.model(row)) else { continue };
            version.first_ms = Some(version.first_ms.map_or(time_ms, |first| first.min(time_ms)));
            let period = time_ms - time_ms.rem_euclid(period_ms);
            version.periods.entry(period).or_default().0 += 1;
            let Some((outcome, found)) = batch.outcome(row).zip(batch.matches[row]) else { continue };
            let unit = [HOUR_MS, 60_000].into_iter().find(|unit| found.delay_ms >= *unit).unwrap_or(1000);
            *self.delays.entry(found.delay_ms.max(0) / unit * unit).or_default() += 1;
            if version.positive.is_some() && version.classes.index(outcome) >= 2 {
                version.strays += 1;
            } else if version.record(period, &outputs, row, outcome).is_some() {
                version.ambiguous += u64::from(found.is_ambiguous);
            } else {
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

    /// Adds the versions to a report. Those that have served come first, and set its times.
    pub(super) fn finish(self, is_shadow: bool, report: &mut QualityView) {
        report.dropped += self.dropped;
        if !is_shadow {
            self.set_times(report);
        }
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
            report.notes.extend(version.warnings(&model, is_shadow));
            let mature_ms = report.mature_ms.unwrap_or(0) as i64;
            report.versions.push(version.into_view(model, is_shadow, mature_ms));
        }
    }

    fn set_times(&self, report: &mut QualityView) {
        let mut periods: BTreeMap<i64, [u64; 2]> = BTreeMap::new();
        for (start_ms, (predictions, tally)) in self.versions.values().flat_map(|version| &version.periods) {
            let counts = periods.entry(*start_ms).or_default();
            *counts = [counts[0] + predictions, counts[1] + tally.rows()];
        }
        report.mature_ms =
            decay::last_mature_period(&periods).map(|start_ms| start_ms as u64 + report.period_ms);
        let mut remaining = (self.delays.values().sum::<u64>() * 9).div_ceil(10);
        let delay = self.delays.iter().find(|(_, count)| {
            remaining = remaining.saturating_sub(**count);
            remaining == 0
        });
        report.outcome_delay_ms = delay.map(|(delay_ms, _)| *delay_ms as u64);
    }
}

impl VersionTally {
    pub(super) fn new(contract: Option<Contract>, lineage: Option<Lineage>) -> Self {
        let Some((contract, lineage)) = contract.zip(lineage) else { return Self::default() };
        let positive = positive_class::of(&contract, &lineage);
        let recipe = Recipe::from_params(&lineage.params);
        let report = lineage.metrics.and_then(|metrics| serde_json::from_value::<Report>(metrics).ok());
        let estimates = |report: Report| Estimates {
            values: report.metric_names().map(|name| (name.to_string(), report.values[name])).collect(),
            intervals: report.interval,
        };
        Self {
            is_classifier: Some(contract.is_classifier),
            classes: ClassIndex::new(&contract.classes, positive.as_deref()),
            positive,
            expected: report.map(estimates).unwrap_or_default(),
            has_incomparable_metrics: recipe.weight.is_some()
                || recipe.forecast.is_some_and(|options| options.gaps == Some(Gaps::Zero)),
            ..Self::default()
        }
    }

    /// Returns `None` if the row cannot be evaluated.
    fn record(&mut self, period: i64, outputs: &Outputs<'_>, row: usize, outcome: &str) -> Option<()> {
        let has_classes = || outputs.probabilities(row).next().is_some() || outputs.value(row).is_none();
        if !*self.is_classifier.get_or_insert_with(has_classes) {
            let value = outputs.value(row)?;
            let truth = outcome.parse::<f64>().ok().filter(|truth| truth.is_finite())?;
            self.total.record_value_for(&self.objective, value, truth);
            self.periods.get_mut(&period)?.1.record_value_for(&self.objective, value, truth);
            return Some(());
        }
        let probabilities = self.classes.probabilities(outputs, row);
        let predicted = self.classes.index(&outputs.label(row)?);
        let truth = self.classes.index(outcome);
        self.classes.count_outcome(truth);
        self.has_many_scores |= probabilities.len() > 2;
        self.total.record_class(predicted, truth, &probabilities);
        self.periods.get_mut(&period)?.1.record_class(predicted, truth, &probabilities);
        Some(())
    }

    fn quantize(&mut self) {
        self.total.quantize();
        for (_, tally) in self.periods.values_mut() {
            // A histogram for every class and period would take gigabytes.
            if self.has_many_scores {
                tally.omit_rankings();
            }
            tally.quantize();
        }
    }

    fn has_one_class(&self) -> bool {
        self.total.rows() >= MIN_OUTCOMES && self.classes.has_one_class()
    }

    fn warnings(&self, model: &str, is_shadow: bool) -> Vec<Note> {
        let mut notes = Vec::new();
        for (code, rows, reason) in [
            ("unusable-outcomes", self.unusable, "prediction or outcome does not suit its task"),
            ("unknown-class", self.strays, "outcome is neither of its classes"),
        ] {
            let message = format!("the metrics of {model} leave out {} whose {reason}", counted(rows, "row"));
            notes.extend((rows > 0).then(|| Note::warning(code, message)));
        }
        if self.has_one_class() && !is_shadow {
            let message = format!(
                "nearly all outcomes of {model} have the same class: if the other outcomes are implied, add them too"
            );
            notes.push(Note::warning("one-class-outcomes", message));
        }
        notes
    }

    /// The error rate is blind to a rare class, so a binary window grows until its log loss has an interval.
    fn is_enough(&self, tally: &LiveTally) -> bool {
        let is_testable = || {
            let Metrics { values, interval, .. } = tally.clone().into_metrics();
            values.contains_key(Metric::LogLoss.name()) == interval.contains_key(Metric::LogLoss.name())
        };
        tally.rows() >= MIN_OUTCOMES
            && (self.positive.is_none() || tally.rows() > MAX_WINDOW_ROWS || is_testable())
    }

    /// Merges periods, in the given order, until they cover [`RECENT_MS`] and have enough outcomes.
    fn window<'a>(
        &self,
        periods: impl Iterator<Item = (&'a i64, &'a (u64, LiveTally))>,
    ) -> Option<PeriodQuality> {
        let mut periods = periods.filter(|(_, (_, tally))| tally.rows() > 0);
        let (&anchor_ms, first) = periods.next()?;
        let mut start_ms = anchor_ms;
        let mut merged = first.clone();
        for (&time_ms, (predictions, tally)) in periods {
            if (time_ms - anchor_ms).abs() >= RECENT_MS && self.is_enough(&merged.1) {
                break;
            }
            start_ms = start_ms.min(time_ms);
            merged.0 += predictions;
            merged.1.merge(tally.clone());
        }
        Some(period_view((start_ms, merged)))
    }

    fn into_view(self, model: String, shadow: bool, mature_ms: i64) -> VersionQuality {
        let recent = self.window(self.periods.range(..mature_ms).rev());
        let earliest =
            recent.as_ref().and_then(|recent| self.window(self.periods.range(..recent.start_ms as i64)));
        let is_trusted = !shadow && !self.has_one_class() && self.ambiguous * 10 <= self.total.rows();
        let periods = Vec::from_iter(self.periods.into_iter().map(period_view));
        let mature = &periods[..periods.partition_point(|period| (period.start_ms as i64) < mature_ms)];
        let decay = recent.as_ref().filter(|_| is_trusted).and_then(|recent| {
            if !self.expected.values.is_empty() && !self.has_incomparable_metrics {
                return decay::detect(self.objective.metric(), &self.expected, recent, mature);
            }
            let earliest = earliest.filter(|earliest| earliest.outcomes >= MIN_OUTCOMES)?;
            decay::detect(
                self.objective.metric(),
                &Estimates { values: earliest.metrics, intervals: earliest.intervals },
                recent,
                mature,
            )
        });
        let Metrics { rows: outcomes, values: metrics, interval: intervals, .. } = self.total.into_metrics();
        VersionQuality {
            model,
            shadow,
            predictions: periods.iter().map(|period| period.predictions).sum(),
            outcomes,
            metrics,
            intervals,
            expected: self.expected.values,
            periods,
            positive: self.positive,
            ambiguous: self.ambiguous,
            recent,
            decay,
            steps: None,
        }
    }
}

fn period_view((start_ms, (predictions, tally)): (i64, (u64, LiveTally))) -> PeriodQuality {
    let Metrics { rows: outcomes, values: metrics, interval: intervals, .. } = tally.into_metrics();
    PeriodQuality { start_ms: start_ms as u64, predictions, outcomes, metrics, intervals }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recent_quality_reaches_back_until_a_rare_class_can_be_tested() {
        let mut day = LiveTally::default();
        (0..300).for_each(|row| day.record_class(0, u32::from(row < 3), &[0.99, 0.01]));
        let periods = (0..20).map(|at| (at * DAY_MS, (300, day.clone()))).collect();
        let version = VersionTally { positive: Some("fraud".into()), periods, ..VersionTally::default() };
        let recent = version.window(version.periods.iter().rev()).unwrap();
        assert!(recent.outcomes == 3000 && recent.intervals.contains_key("log_loss"), "{recent:?}");
    }

    #[test]
    fn outcomes_without_the_zeros_of_a_backtest_are_no_decay() {
        let has_decayed = |gaps| {
            let mut options = dml_core::ForecastOptions::new(1);
            options.gaps = Some(gaps);
            let mut recipe = Recipe::new(dml_core::Effort::Fast);
            recipe.time = Some("day".into());
            recipe.forecast = Some(options);
            let lineage = serde_json::json!({
                "kind": "forecaster", "task": "regression", "target": "units",
                "params": recipe.apply(&dml_core::Params::default()), "metrics": {"rows": 500, "rmse": 3.0}
            });
            let lineage = serde_json::from_value(lineage).unwrap();
            let mut day = LiveTally::default();
            (0..300).for_each(|row| day.record_value(0.0, f64::from(9 + row % 3)));
            let mut version = VersionTally::new(Some(Contract::default()), Some(lineage));
            version.periods = (0..20).map(|at| (at * DAY_MS, (300, day.clone()))).collect();
            version.into_view("units@1".into(), false, i64::MAX).decay.is_some()
        };
        assert_eq!([Gaps::Missing, Gaps::Zero].map(has_decayed), [true, false]);
    }
}
