//! Groups of nearly equal texts, which stay on one side of a split.
//!
//! A text's *key* is the smallest hash of its runs of three words, so two texts have the same key with the probability of their
//! resemblance (Broder 1997, "On the resemblance and containment of documents"). The survey merges the keys of the similar texts that
//! this misses.

use std::collections::{BTreeMap, BTreeSet};

use dml_core::{Params, rng};
use serde::{Deserialize, Serialize};

use crate::preprocess::features::words::words;

const SHINGLE_WORDS: usize = 3;

/// Only this many words of a text are compared.
const MAX_WORDS: usize = 256;

/// The groups of one text column.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct TextGroups {
    pub(crate) column: String,
    /// The keys that belong to the group of another key.
    pub(crate) merged: BTreeMap<u32, u32>,
    /// The keys of texts so frequent that new rows will have them too, in the table or in a class. They form no group.
    pub(crate) frequent: BTreeSet<u32>,
}

impl TextGroups {
    /// Returns the groups that [`Self::store`] added to `params`.
    pub(super) fn from_params(params: &Params) -> Option<Self> {
        serde_json::from_str(params.text_groups()?).ok()
    }

    /// Adds the groups to the hyperparameters of a fit, so that its model records which rows it can be evaluated on.
    pub(crate) fn store(&self, params: &mut Params) {
        params.add_text_groups(&serde_json::to_string(self).expect("groups are plain data"));
    }

    /// Returns the split key of a text's group, if it has one.
    pub(super) fn group(&self, text: &str) -> Option<u64> {
        let key = text_key(&shingles(text)).filter(|key| !self.frequent.contains(key))?;
        Some(rng::draw(0, self.merged.get(&key).copied().unwrap_or(key).into()))
    }
}

/// Returns the hash of each run of words. A shorter text is one run, and one without words has none.
pub(crate) fn shingles(text: &str) -> Vec<u64> {
    let combine = |hash: u64, next: u64| rng::draw(hash, next);
    let hashes = words(text).take(MAX_WORDS).map(|word| word.bytes().map(u64::from).fold(0, combine));
    let hashes = Vec::from_iter(hashes);
    let runs = hashes.windows(hashes.len().clamp(1, SHINGLE_WORDS));
    runs.map(|run| run.iter().copied().fold(0, combine)).collect()
}

pub(crate) fn text_key(shingles: &[u64]) -> Option<u32> {
    // The high bits of a minimum are mostly 0.
    shingles.iter().min().map(|hash| *hash as u32)
}
