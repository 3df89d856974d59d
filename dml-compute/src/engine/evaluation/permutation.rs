//! Measures permutation importance by shuffling each feature within the test rows of a chunk.
//!
//! Test rows are sampled by row number; see [`super::budget`]. They are permuted within their chunk,
//! so the result does not depend on how chunks are assigned to units. If a table with many chunks is sorted by
//! a feature, that feature's importance is underestimated.

use std::ops::Range;

use dml_core::rng;
use ndarray::Array2;

use super::{class_sample::ClassSample, evaluate::ChunkScorer};
use crate::{
    engine::UnitRows,
    error::WorkError,
    metrics::{PermutationTally, SelectionLoss},
};

/// A shuffle of fewer rows leaves too many in place, so they take their values from the whole chunk instead.
const MIN_SHUFFLED_ROWS: usize = 20;

/// Samples test rows and permutes their features.
pub(crate) struct Permuter {
    pub(crate) seed: u64,
    pub(crate) sample: ClassSample,
    pub(crate) loss: SelectionLoss,
}

impl Permuter {
    /// Permutes each feature in turn and records the losses. If several units share the chunk, each takes some
    /// of the features.
    pub(crate) fn record(
        &self,
        scorer: &ChunkScorer,
        unit: &UnitRows,
        tally: &mut PermutationTally,
    ) -> Result<(), WorkError> {
        let chunk = scorer.chunk;
        let chosen = self.sample.rows(chunk, 0..chunk.truth.len(), self.seed);
        if chosen.is_empty() {
            return Ok(());
        }
        // The sample of a large or wide table is a single batch per chunk, which is encoded once for all features.
        let only_batch = (chosen.len() <= scorer.batch_rows()).then(|| scorer.encode(&chosen));
        let loss = |modify: &(dyn Fn(Range<usize>, &mut Array2<f64>) + Sync)| {
            let encode = |batch: Range<usize>| {
                let mut x = only_batch.clone().unwrap_or_else(|| scorer.encode(&chosen[batch.clone()]));
                modify(batch, &mut x);
                x
            };
            let mut sum = 0.0;
            scorer.score_encoded(&chosen, encode, |rows, scores, truth| {
                for (at, row) in rows.iter().enumerate() {
                    sum += self.sample.weight(chunk, *row) * self.loss.of_row(&scores, at, truth[at]);
                }
            })?;
            Ok::<_, WorkError>(sum)
        };
        let (rows, baseline) = if unit.has_task(0) { (chosen.len(), loss(&|_, _| ())?) } else { (0, 0.0) };
        tally.weight += chosen[..rows].iter().map(|row| self.sample.weight(chunk, *row)).sum::<f64>();
        let is_small = chosen.len() < MIN_SHUFFLED_ROWS;
        // The values of a stratified sample are not distributed like those of the table.
        let draws_from_chunk = is_small || self.sample.is_stratified();
        let mut losses = Vec::new();
        let mut end = 0;
        let (pipeline, columns) = scorer.features();
        for (feature, values) in columns.iter().enumerate() {
            let first_column = end;
            let width = pipeline.feature_width(feature);
            end += width;
            let Some(values) = values else {
                losses.push(baseline);
                continue;
            };
            if !unit.has_task(feature + 1) {
                losses.push(0.0);
                continue;
            }
            let seed = rng::draw(rng::draw(self.seed, feature as u64), chunk.index as u64);
            let donors: Vec<usize> = if draws_from_chunk {
                (0..chosen.len() as u64)
                    .map(|at| rng::permute(seed, at, chunk.truth.len() as u64) as usize)
                    .collect()
            } else {
                shuffled(seed, chosen.len()).into_iter().map(|at| chosen[at]).collect()
            };
            losses.push(loss(&|rows, x| {
                // Encoding needs the rows in ascending order.
                let mut moves: Vec<(usize, usize)> = donors[rows].iter().copied().zip(0..).collect();
                moves.sort_unstable();
                let (from, to): (Vec<usize>, Vec<usize>) = moves.into_iter().unzip();
                let mut cells = vec![0.0; from.len() * width];
                pipeline.write_feature(feature, values, &from, &[], &mut cells);
                for (column, cells) in (first_column..).zip(cells.chunks(from.len())) {
                    to.iter().zip(cells).for_each(|(row, cell)| x[[*row, column]] = *cell);
                }
                pipeline.regenerate(x);
            })?);
        }
        tally.record(rows as u64, baseline, losses);
        Ok(())
    }
}

/// Returns a seeded permutation of `0..n` (Fisher-Yates shuffle; Durstenfeld 1964).
pub(crate) fn shuffled(seed: u64, n: usize) -> Vec<usize> {
    let mut order: Vec<usize> = (0..n).collect();
    for last in (1..n).rev() {
        order.swap(last, rng::below(seed, last as u64, last as u64 + 1) as usize);
    }
    order
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permutations_are_uniform() {
        let mut seen = std::collections::BTreeMap::new();
        (0..6000).for_each(|seed| *seen.entry(shuffled(seed, 3)).or_insert(0) += 1);
        assert_eq!(seen.len(), 6);
        assert!(seen.values().all(|n: &i32| (n - 1000).abs() < 130), "{seen:?}");
    }
}
