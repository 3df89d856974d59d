//! Scores for each segment of a table, and the search for the segments in which a model is worst.
//!
//! Rates have Wilson intervals, and means have those of Student's t. The bounds of RMSE are the roots of those of the mean
//! squared error. With sample weights, the effective sample size replaces the number of rows.

mod grouping;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, f64::consts::SQRT_2};

use dml_core::{Note, sort::SharedSort};
use serde::{Deserialize, Serialize};

pub(crate) use self::grouping::SegmentTally;
use super::{Weight, interval::t_quantile, wilson};

/// With fewer effective rows, a mean has no interval, because its errors may be skewed.
const MIN_INTERVAL_ROWS: f64 = 10.0;
/// A segment is tested only if it and the other rows each have this many effective rows.
const MIN_TESTED_ROWS: f64 = 30.0;
/// The probability that noise names any segment, at most.
const FALSE_ALARM_RATE: f64 = 0.01;
/// In a large table, even differences that do not matter are significant.
const MIN_LOSS_RATIO: f64 = 1.25;
const MAX_WEAK_SEGMENTS: usize = 5;

/// A model's scores by segment.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct SegmentScores {
    /// The number of scored rows.
    pub rows: u64,
    /// The scores by the requested column, if there is one.
    pub breakdown: Option<Breakdown>,
    /// Up to five segments of the features in which the model is clearly worse than elsewhere, the clearest first.
    pub worst: Vec<WeakSegment>,
    /// The number of segments that were tested for that.
    pub examined: u64,
    /// Notes and warnings. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

/// The scores for each value, range or period of one column.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Breakdown {
    /// The column.
    pub column: String,
    /// The class to which the bias and the error rates refer, if there are two.
    pub positive: Option<String>,
    /// The nominal coverage of the prediction intervals, if the model has any.
    pub coverage: Option<f64>,
    /// The column that weights the scores, if any.
    pub weight: Option<String>,
    /// The segments in the order of their values, followed by `(other)` and `(missing)` if those have rows.
    pub segments: Vec<Segment>,
}

/// The scores on some rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Segment {
    /// The value, range or period.
    pub label: String,
    /// The number of scored rows.
    pub rows: u64,
    /// Those that are defined of `rmse`, `mae`, `accuracy`, `bias`, `false_positive_rate`, `false_negative_rate` and
    /// `coverage`. The bias is the mean prediction, or probability of the positive class, minus the mean target.
    pub metrics: BTreeMap<String, f64>,
    /// The 95% confidence interval of each metric that has enough rows.
    pub intervals: BTreeMap<String, [f64; 2]>,
}

/// A segment in which a model is clearly worse than in the other rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WeakSegment {
    /// The column.
    pub column: String,
    /// The value, range or period.
    pub label: String,
    /// The number of scored rows.
    pub rows: u64,
    /// The mean absolute error of a regression, or the share of wrong labels.
    pub error: f64,
    /// The same for all other rows.
    pub error_elsewhere: f64,
}

/// The result of predicting one row.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Outcome {
    /// `error` is the prediction minus the target.
    Value { error: f64, is_covered: Option<bool> },
    /// One of two classes. `probability` is that of the positive one.
    Binary { is_right: bool, is_positive: bool, probability: f64 },
    /// One of more classes, or a class that the model does not know.
    Class { is_right: bool },
}

/// Weighted sums of one value for each row.
#[derive(Debug, Clone, Copy, Default)]
struct Mean {
    weight: Weight,
    sum: f64,
    squares: f64,
}

impl Mean {
    fn record(&mut self, value: f64, weight: Weight) {
        let sum = value * weight.sum as f64;
        self.add(Self { weight, sum, squares: sum * value });
    }

    fn add(&mut self, other: Self) {
        self.weight.add(other.weight);
        self.sum += other.sum;
        self.squares += other.squares;
    }

    fn value(self) -> Option<f64> {
        Some(self.sum / self.weight.sum as f64).filter(|mean| mean.is_finite())
    }

    /// Returns the sample variance of the values.
    fn variance(self) -> f64 {
        let total = self.weight.sum as f64;
        let rows = self.weight.effective_rows();
        let mean = self.sum / total;
        (self.squares / total - mean * mean).max(0.0) * rows / (rows - 1.0)
    }

    fn interval(self) -> Option<[f64; 2]> {
        let mean = self.value()?;
        let rows = Some(self.weight.effective_rows()).filter(|rows| *rows >= MIN_INTERVAL_ROWS)?;
        let half = t_quantile(rows - 1.0) * (self.variance() / rows).sqrt();
        (half > 0.0 && half.is_finite()).then_some([mean - half, mean + half])
    }

    /// Returns the interval for values that are 0 or 1.
    fn rate_interval(self) -> Option<[f64; 2]> {
        Some(wilson(self.value()?.clamp(0.0, 1.0), self.weight.effective_rows()))
    }
}

/// The sufficient statistics of a segment. Those that do not apply to the task stay empty.
#[derive(Debug, Clone, Default)]
struct Sums {
    /// The absolute error, or 1 for a wrong label. Every row has it.
    loss: Mean,
    squared_error: Mean,
    bias: Mean,
    covered: Mean,
    /// The wrong labels among the negative rows, and among the positive ones.
    wrong: [Mean; 2],
}

impl Sums {
    fn record(&mut self, outcome: Outcome, weight: Weight) {
        match outcome {
            Outcome::Value { error, is_covered } => {
                self.loss.record(error.abs(), weight);
                self.squared_error.record(error * error, weight);
                self.bias.record(error, weight);
                if let Some(is_covered) = is_covered {
                    self.covered.record(f64::from(is_covered), weight);
                }
            }
            Outcome::Binary { is_right, is_positive, probability } => {
                self.loss.record(f64::from(!is_right), weight);
                self.bias.record(probability - f64::from(is_positive), weight);
                self.wrong[usize::from(is_positive)].record(f64::from(!is_right), weight);
            }
            Outcome::Class { is_right } => self.loss.record(f64::from(!is_right), weight),
        }
    }

    fn add(&mut self, other: &Self) {
        self.loss.add(other.loss);
        self.squared_error.add(other.squared_error);
        self.bias.add(other.bias);
        self.covered.add(other.covered);
        self.wrong[0].add(other.wrong[0]);
        self.wrong[1].add(other.wrong[1]);
    }

    fn rows(&self) -> u64 {
        self.loss.weight.rows
    }

    fn to_segment(&self, label: String) -> Segment {
        let mut segment =
            Segment { label, rows: self.rows(), metrics: BTreeMap::new(), intervals: BTreeMap::new() };
        let mut insert = |name: &str, value: Option<f64>, interval: Option<[f64; 2]>| {
            segment.metrics.extend(value.map(|value| (name.to_string(), value)));
            segment.intervals.extend(interval.map(|interval| (name.to_string(), interval)));
        };
        let Self { loss, squared_error, bias, covered, wrong: [negatives, positives] } = *self;
        if squared_error.weight.rows > 0 {
            let root = |square: f64| square.max(0.0).sqrt();
            insert(
                "rmse",
                squared_error.value().map(root),
                squared_error.interval().map(|bounds| bounds.map(root)),
            );
            insert("mae", loss.value(), loss.interval().map(|[low, high]| [low.max(0.0), high]));
        } else {
            let interval = loss.rate_interval().map(|[low, high]| [1.0 - high, 1.0 - low]);
            insert("accuracy", loss.value().map(|wrong| 1.0 - wrong), interval);
        }
        insert("bias", bias.value(), bias.interval());
        for (name, rate) in
            [("false_positive_rate", negatives), ("false_negative_rate", positives), ("coverage", covered)]
        {
            insert(name, rate.value(), rate.rate_interval());
        }
        segment
    }
}

impl SegmentTally {
    /// Returns the scores of each segment.
    pub(crate) fn scores(self) -> Vec<Segment> {
        self.groups().into_iter().map(|(label, sums)| sums.to_segment(label)).collect()
    }
}

/// Returns the segments of these columns in which the loss is clearly higher than in the other rows, and the number of
/// tests. The level of each one-sided test is divided by that number (Dunn 1961, "Multiple comparisons among means").
pub(crate) fn weak_segments(columns: Vec<(String, SegmentTally)>) -> (Vec<WeakSegment>, u64) {
    let mut tested: Vec<(f64, WeakSegment)> = Vec::new();
    for (column, tally) in columns {
        let groups = tally.groups();
        for (at, (label, sums)) in groups.iter().enumerate() {
            let mut rest = Mean::default();
            for (_, other) in groups[..at].iter().chain(&groups[at + 1..]) {
                rest.add(other.loss);
            }
            let Some(z) = excess_loss(sums.loss, rest) else { continue };
            let segment = WeakSegment {
                column: column.clone(),
                label: label.clone(),
                rows: sums.rows(),
                error: sums.loss.value().unwrap_or_default(),
                error_elsewhere: rest.value().unwrap_or_default(),
            };
            tested.push((z, segment));
        }
    }
    let examined = tested.len() as u64;
    tested.retain(|(z, segment)| {
        let p_value = libm::erfc(*z / SQRT_2) / 2.0;
        p_value * (examined as f64) < FALSE_ALARM_RATE
            && segment.error >= MIN_LOSS_RATIO * segment.error_elsewhere
    });
    tested.shared_sort_by(|a, b| b.0.total_cmp(&a.0));
    (tested.into_iter().take(MAX_WEAK_SEGMENTS).map(|(_, segment)| segment).collect(), examined)
}

/// Returns the difference of two mean losses in standard errors, or `None` if either has too few rows.
fn excess_loss(own: Mean, rest: Mean) -> Option<f64> {
    if own.weight.effective_rows().min(rest.weight.effective_rows()) < MIN_TESTED_ROWS {
        return None;
    }
    let mut all = own;
    all.add(rest);
    // Losses are skewed: rows that happen to lack the large ones have a low mean, and also too low a variance.
    let squared_error = |part: Mean| part.variance().max(all.variance()) / part.weight.effective_rows();
    let z = (own.value()? - rest.value()?) / (squared_error(own) + squared_error(rest)).sqrt();
    Some(if z.is_finite() { z } else { 0.0 })
}
