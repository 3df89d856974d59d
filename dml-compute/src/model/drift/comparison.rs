//! Tests samples of queries against a baseline.

use dml_core::{ColumnType, serving::BinCounts};
use serde::{Deserialize, Serialize};

use super::{Baseline, Distribution, bins::Bins, order::Trend, shares};

/// The least number of queries in a window, if there are that many.
pub const WINDOW_QUERIES: u64 = 1000;

/// The conventional indices from which drift is moderate and significant.
pub(super) const MODERATE: f64 = 0.1;
pub(super) const SIGNIFICANT: f64 = 0.25;

/// A bound on the probability that any column exceeds its noise by chance. The true probability is several times lower.
const FALSE_ALARM_BOUND: f64 = 0.05;

/// The number of steps between the training rows and new rows, among which the best fitting mixture is chosen.
const MIXTURE_STEPS: u32 = 10;

/// The histograms of a weighted random sample of queries.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Sample {
    /// The number of queries, whether or not they were drawn.
    pub queries: u64,
    /// The sum of the weights in each bin.
    pub counts: BinCounts,
    squared_weights: f64,
    /// The order in which each feature's values arrived.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(super) trends: Vec<Trend>,
}

impl Sample {
    /// Creates a sample in which each of `queries` had a chance of one in `weight` to be counted.
    pub fn new(queries: u64, drawn: &BinCounts, weight: u64) -> Self {
        let scale = |counts: &Vec<u64>| -> Vec<u64> { counts.iter().map(|count| count * weight).collect() };
        Self {
            queries,
            counts: BinCounts::new(drawn.columns().iter().map(scale).collect()),
            squared_weights: (drawn.rows() * weight) as f64 * weight as f64,
            trends: Vec::new(),
        }
    }

    /// Weights an unweighted sample, as [`Self::new`] does.
    #[must_use]
    pub fn weighted(self, queries: u64, weight: u64) -> Self {
        let weighted = Self::new(queries, &self.counts, weight);
        Self { trends: self.trends, ..weighted }
    }

    /// Adds a sample with the same bins.
    pub fn merge(&mut self, other: Self) {
        self.queries += other.queries;
        self.squared_weights += other.squared_weights;
        self.counts.merge(other.counts);
        self.trends.resize(self.trends.len().max(other.trends.len()), Trend::default());
        for (trend, later) in self.trends.iter_mut().zip(other.trends) {
            trend.append(later);
        }
    }

    /// Returns an empty sample that links the order of the next queries to the last of these.
    #[must_use]
    pub fn continuation(&self) -> Self {
        Self { trends: self.trends.iter().map(|trend| trend.continuation()).collect(), ..Self::default() }
    }

    pub(super) fn sum<'a>(samples: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut sum = Self::default();
        samples.into_iter().for_each(|sample| sum.merge(sample.clone()));
        sum
    }

    /// Returns the shortest prefix of `samples` that has this many queries, or else all of them.
    pub(super) fn prefix(samples: &[Self], queries: u64) -> &[Self] {
        let mut total = 0;
        let last = samples.iter().position(|sample| {
            total += sample.queries;
            total >= queries
        });
        last.map_or(samples, |last| &samples[..=last])
    }

    /// Returns `true` if a feature differs between two samples by more than chance.
    pub(super) fn differs_from(&self, other: &Self, feature: usize) -> bool {
        let counts = [self, other].map(|sample| sample.counts.columns().get(1 + feature));
        let [Some(own), Some(others)] = counts else { return false };
        let sizes = SampleSizes(self.effective_rows(), other.effective_rows());
        let [own, others] = [shares(own), shares(others)];
        sizes.index(&own, &others) > sizes.noise(&own, &others, 1)
    }

    /// Returns the size of an unweighted sample that is as precise (Kish 1965, "Survey Sampling").
    pub(super) fn effective_rows(&self) -> f64 {
        let weights = self.counts.rows() as f64;
        (weights * weights / self.squared_weights.max(1.0)).max(1.0)
    }
}

/// The drift of one column.
#[derive(Debug)]
#[non_exhaustive]
pub struct ColumnTest<'a> {
    /// The column.
    pub column: &'a Distribution,
    /// The population stability index.
    pub psi: f64,
    /// The largest index that chance explains.
    pub noise: f64,
    /// The reason why the column raises no alarm, whatever its index.
    pub exemption: Option<&'static str>,
    /// The expected share of each bin.
    pub expected: Vec<f64>,
    /// The observed share of each bin.
    pub observed: Vec<f64>,
}

impl ColumnTest<'_> {
    pub(super) fn differs(&self) -> bool {
        self.psi > self.noise && self.exemption.is_none()
    }

    /// Returns `true` if the drift is both large and beyond chance.
    pub fn is_alarm(&self) -> bool {
        self.differs() && self.psi >= SIGNIFICANT
    }
}

/// The drift of all columns.
#[derive(Debug)]
#[non_exhaustive]
pub struct Comparison<'a> {
    /// The number of queries.
    pub queries: u64,
    /// The prediction, followed by the probabilities.
    pub outputs: Vec<ColumnTest<'a>>,
    /// The features, most important first.
    pub features: Vec<ColumnTest<'a>>,
}

/// The effective numbers of rows behind two histograms.
struct SampleSizes(f64, f64);

impl SampleSizes {
    /// Returns the population stability index between two lists of shares.
    fn index(&self, expected: &[f64], observed: &[f64]) -> f64 {
        // Half a row of the smaller sample keeps the term of an empty bin within what chance could give.
        let smoothing = 0.5 / self.0.min(self.1);
        let term = |(a, b): (&f64, &f64)| (a - b) * libm::log((a + smoothing) / (b + smoothing));
        expected.iter().zip(observed).map(term).sum()
    }

    /// Returns the largest index that chance explains, in one of `columns` simultaneous tests.
    ///
    /// Without drift, the index is a chi-squared variable times 1/n + 1/m (Yurdakul and Naranjo 2020). Its quantile is
    /// bounded as in Laurent and Massart 2000, with a Bonferroni correction.
    fn noise(&self, expected: &[f64], observed: &[f64], columns: usize) -> f64 {
        let used_bins = expected.iter().zip(observed).filter(|(a, b)| **a + **b > 0.0).count();
        let degrees = (used_bins.max(2) - 1) as f64;
        let exponent = libm::log(columns as f64 / FALSE_ALARM_BOUND);
        let quantile = degrees + 2.0 * (degrees * exponent).sqrt() + 2.0 * exponent;
        quantile * (1.0 / self.0 + 1.0 / self.1)
    }
}

impl Distribution {
    /// Tests the counts of `rows` effective rows, as one of `columns` simultaneous tests.
    pub(super) fn test(&self, counts: &[u64], rows: f64, columns: usize) -> ColumnTest<'_> {
        let held_out = self.held_out.as_ref().unwrap_or(&self.counts);
        let baseline_rows = held_out.iter().sum::<u64>().min(self.counts.iter().sum()).max(1) as f64;
        let sizes = SampleSizes(rows, baseline_rows);
        let mut observed = shares(counts);
        let index = |expected: &[f64]| sizes.index(expected, &observed);

        // Queries may be new rows, training rows or both, and none of that is drift.
        let trained = shares(&self.counts);
        let new = shares(held_out);
        let mut expected = new.clone();
        let mut psi = index(&expected);
        for step in (1..=MIXTURE_STEPS).filter(|_| self.held_out.is_some()) {
            let part = f64::from(step) / f64::from(MIXTURE_STEPS);
            let mixture: Vec<f64> =
                trained.iter().zip(&new).map(|(a, b)| part * a + (1.0 - part) * b).collect();
            let candidate = index(&mixture);
            if candidate < psi {
                psi = candidate;
                expected = mixture;
            }
        }
        // Release 0.2.0 divided times into deciles, of which only the share of missing values is comparable.
        if matches!(self.bins, Bins::Ranges(_))
            && (self.is_time_column || matches!(self.r#type, ColumnType::Date | ColumnType::DateTime))
            && let Some((a, b)) = expected.last().zip(observed.last())
        {
            psi = sizes.index(&[*a, 1.0 - a], &[*b, 1.0 - b]);
        }

        let noise = sizes.noise(&expected, &observed, columns);
        // The correction amplifies noise, so it only measures a difference that the raw counts have established.
        if psi > noise && matches!(self.bins, Bins::ManyCategories { .. }) {
            self.bins.correct_false_positives(&mut expected);
            self.bins.correct_false_positives(&mut observed);
            psi = sizes.index(&expected, &observed);
        }
        ColumnTest { column: self, psi, noise, exemption: None, expected, observed }
    }
}

impl Baseline {
    /// Tests a sample whose counts come from [`Self::tally`].
    #[doc(hidden)]
    pub fn compare(&self, sample: &Sample) -> Comparison<'_> {
        let counts = sample.counts.columns();
        let columns = self.columns().chain(&self.probabilities).zip(counts);
        let mut tests = columns.map(|(column, own)| column.test(own, sample.effective_rows(), counts.len()));
        let mut outputs = Vec::from_iter(tests.next());
        let features: Vec<_> = tests.by_ref().take(self.features.len()).collect();
        outputs.extend(tests);
        // Outputs also move with a trend in time, and a refitted model's differ from those of its validation models.
        if !self.is_truncated && !features.iter().any(ColumnTest::differs) {
            for output in outputs.iter_mut().filter(|output| output.differs() && output.psi >= MODERATE) {
                output.exemption = Some("no feature has changed");
            }
        }
        Comparison { queries: sample.queries, outputs, features }
    }

    /// Tests the latest window of `samples`, which are ordered newest first.
    ///
    /// Every part of a sorted table drifts, but the whole does not. The window therefore extends over the drifted
    /// windows before it, if they cancel its drift.
    #[doc(hidden)]
    pub fn compare_latest(&self, mut samples: &[Sample]) -> Comparison<'_> {
        let mut windows = std::iter::from_fn(|| {
            let window = Sample::prefix(samples, WINDOW_QUERIES);
            samples = &samples[window.len()..];
            (!window.is_empty()).then(|| Sample::sum(window))
        });
        let mut pool = windows.next().unwrap_or_default();
        let latest = self.compare(&pool);
        let drifted: Vec<bool> =
            latest.features.iter().map(|test| test.differs() && test.psi >= MODERATE).collect();
        let shares_drift = |other: &Comparison| {
            other.features.iter().zip(&drifted).any(|(test, has_drifted)| *has_drifted && test.differs())
        };
        for window in windows.take_while(|window| shares_drift(&self.compare(window))) {
            pool.merge(window);
            let pooled = self.compare(&pool);
            if !shares_drift(&pooled) && !pooled.features.iter().any(ColumnTest::is_alarm) {
                return pooled;
            }
        }
        latest
    }
}
