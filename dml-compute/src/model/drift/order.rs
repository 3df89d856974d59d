//! The order in which a feature's values arrive.

use serde::{Deserialize, Serialize};

use super::bins::Values;

/// The least number of steps in the sorted direction for each one against it. Concurrent requests overtake each other.
const STEPS_PER_REVERSAL: u64 = 10;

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

    /// Returns a trend without steps that starts at this one's last value.
    pub(super) fn continuation(self) -> Self {
        Self { steps: [0; 2], ends: self.ends.map(|[_, last]| [last; 2]) }
    }

    pub(super) fn changes(self) -> u64 {
        self.steps[0] + self.steps[1]
    }

    pub(super) fn is_monotonic(self) -> bool {
        let [rises, falls] = self.steps;
        STEPS_PER_REVERSAL * rises.min(falls) <= rises.max(falls)
    }
}
