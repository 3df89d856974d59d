//! Numbers the labels in a prediction log by their meaning, so that `1`, `true` and `yes` are one class.

use std::collections::BTreeMap;

use dml_compute::metrics::matching_class;
use dml_net_worker::serving::request_ids::canonical;

use super::log_outputs::Outputs;

/// The least number of outcomes outside the most frequent class. Fewer suggest that only one class is reported.
const MIN_OTHER_OUTCOMES: u64 = 5;

#[derive(Default)]
pub(super) struct ClassIndex {
    /// The classes against which spellings are matched.
    classes: Vec<String>,
    indices: BTreeMap<String, u32>,
    count: u32,
    /// The number of outcomes of each class.
    outcomes: BTreeMap<u32, u64>,
}

impl ClassIndex {
    /// Of two classes, the positive one becomes the second.
    pub(super) fn new(classes: &[String], positive: Option<&str>) -> Self {
        let mut classes = Vec::from_iter(classes.iter().map(|class| canonical(class).to_string()));
        classes.sort_by_key(|class| Some(class.as_str()) == positive);
        Self { count: classes.len() as u32, classes, ..Self::default() }
    }

    /// Returns the number of classes so far.
    pub(super) fn count(&self) -> u32 {
        self.count
    }

    /// Returns the index of a label. A new one gets the next.
    pub(super) fn index(&mut self, label: &str) -> u32 {
        if let Some(index) = self.indices.get(label) {
            return *index;
        }
        let index = matching_class(label, &self.classes).map_or(self.count, |class| class as u32);
        self.count = self.count.max(index + 1);
        self.indices.insert(label.into(), index);
        index
    }

    /// Returns a row's probabilities by the indices of their classes.
    pub(super) fn probabilities(&mut self, outputs: &Outputs<'_>, row: usize) -> Vec<f64> {
        let mut probabilities = Vec::new();
        for (class, probability) in outputs.probabilities(row) {
            let index = self.index(class) as usize;
            probabilities.resize(probabilities.len().max(index + 1), 0.0);
            probabilities[index] = probability;
        }
        probabilities
    }

    pub(super) fn count_outcome(&mut self, class: u32) {
        *self.outcomes.entry(class).or_default() += 1;
    }

    /// Returns `true` if there are outcomes, and all but a few have the same class.
    pub(super) fn has_one_class(&self) -> bool {
        let total: u64 = self.outcomes.values().sum();
        self.outcomes.values().max().is_some_and(|most| total - most < MIN_OTHER_OUTCOMES)
    }
}
