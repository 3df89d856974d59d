//! Recognizes a part of a sorted table, which is a biased sample of rows that need not have drifted.

use serde::{Deserialize, Serialize};

use super::{Baseline, ColumnTest, Comparison, Sample, WINDOW_QUERIES, bins::Values, comparison::MODERATE};

/// The least number of steps in the sorted direction for each one against it. Concurrent requests overtake each other.
const STEPS_PER_REVERSAL: u64 = 10;

/// The least numbers of queries and of steps that show an order. A constant column may be a broken input.
const MIN_QUERIES: u64 = 100;
const MIN_STEPS: u64 = 2;

/// The largest share of values unlike any in the baseline that the end of a sorted table explains.
const MAX_NOVEL_SHARE: f64 = 0.1;

/// The signs of the differences between a feature's consecutive values.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Trend {
    /// The numbers of rises and of falls.
    steps: [u64; 2],
    /// The first value and the last, which link consecutive requests.
    #[serde(skip)]
    ends: Option<[f64; 2]>,
}

impl Trend {
    pub(super) fn of(values: &Values) -> Self {
        // Six bytes fit a float exactly, in the order of their strings.
        let prefix = |text: &str| {
            text.bytes().chain([0; 6]).take(6).fold(0.0, |key, byte| 256.0 * key + f64::from(byte))
        };
        let strings = values.strings().iter().flatten().map(|text| prefix(text));
        let mut trend = Self::default();
        for key in values.numbers().iter().flatten().copied().chain(strings) {
            trend.append(Self { steps: [0; 2], ends: Some([key; 2]) });
        }
        trend
    }

    pub(super) fn append(&mut self, later: Self) {
        self.steps[0] += later.steps[0];
        self.steps[1] += later.steps[1];
        let Some(([first, previous], [next, last])) = self.ends.zip(later.ends) else {
            self.ends = self.ends.or(later.ends);
            return;
        };
        self.steps[0] += u64::from(next > previous);
        self.steps[1] += u64::from(next < previous);
        self.ends = Some([first, last]);
    }
}

impl ColumnTest<'_> {
    /// Returns the expected and the observed share of each bin.
    fn bins(&self) -> impl Iterator<Item = (f64, f64)> {
        self.expected.iter().copied().zip(self.observed.iter().copied())
    }

    fn has_novel_values(&self) -> bool {
        let novel = self.bins().filter(|(expected, _)| *expected == 0.0);
        novel.map(|(_, observed)| observed).sum::<f64>() > MAX_NOVEL_SHARE
    }

    /// Returns `true` if the values cover only some of the bins, but those in their expected proportions.
    fn is_slice(&self) -> bool {
        let mut covered: Vec<(f64, f64)> = self.bins().filter(|(a, b)| a * b > 0.0).collect();
        covered.sort_by(|a, b| (b.1 / b.0).total_cmp(&(a.1 / a.0)));
        // The bins at both ends of a slice are only partly covered.
        covered.truncate(covered.len().saturating_sub(2));
        let expected: f64 = covered.iter().map(|bin| bin.0).sum();
        let observed: f64 = covered.iter().map(|bin| bin.1).sum();
        let conditional = covered.iter().map(|bin| (bin.0 / expected, bin.1 / observed));
        let psi: f64 = conditional.map(|(a, b)| (a - b) * libm::log(a / b)).sum();
        self.psi > self.noise.max(MODERATE) && psi < self.noise.max(MODERATE) && !self.has_novel_values()
    }
}

impl Baseline {
    /// Tests the latest window of `samples`, newest first. Defers alarms while a sorted table arrives that began within
    /// the first `fresh` samples. Any column may depend on the sorted one, so only novel values count until then.
    #[doc(hidden)]
    pub fn compare_arriving(&self, samples: Vec<Sample>, fresh: usize) -> Comparison<'_> {
        let is_partial = (0..self.features.len())
            .any(|feature| (0..2).any(|direction| self.is_sorted_by(&samples, fresh, feature, direction)));
        let mut comparison = self.compare_latest(samples);
        for test in comparison.features.iter_mut().chain(&mut comparison.outputs) {
            if is_partial && test.differs() && !test.has_novel_values() {
                test.exemption = Some("only part of a sorted table has arrived");
            }
        }
        comparison
    }

    fn is_sorted_by(&self, samples: &[Sample], fresh: usize, feature: usize, direction: usize) -> bool {
        let steps = |sample: &Sample| sample.trends.get(feature).map_or([0; 2], |trend| trend.steps);
        let is_sorted = |steps: &[u64; 2]| STEPS_PER_REVERSAL * steps[1 - direction] <= steps[direction];
        let run: Vec<u64> =
            samples.iter().map(steps).take_while(is_sorted).map(|steps| steps[direction]).collect();
        if run.len() > fresh || run.iter().sum::<u64>() < MIN_STEPS {
            return false;
        }
        let mut window = Sample::default();
        for sample in &samples[..run.len()] {
            if window.queries < WINDOW_QUERIES {
                window.merge(sample.clone());
            }
        }
        window.queries >= MIN_QUERIES
            && self.compare(&window).features.get(feature).is_some_and(ColumnTest::is_slice)
    }
}
