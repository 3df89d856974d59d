//! One pass over rows, which sums the loss and its derivatives at a point.

use std::ops::Range;

use super::{ConvexObjective, LossDerivatives};
use crate::{
    Block, Fit, WorkError,
    interface::learner::{CHUNKS_PER_THREAD, map_ordered},
};

/// Maximum number of feature values in the blocks of a work unit. Plans aim for half of this, but cannot
/// foresee one-hot encoding. A larger unit encodes its rows again in every pass, one batch at a time.
pub(super) const MAX_BLOCK_CELLS: u64 = 1 << 24;

/// Number of sample rows per parallel batch.
const SAMPLE_ROWS: usize = 2048;

/// Some rows of a block.
pub(super) type BlockRows<'a> = (&'a Block, Range<usize>);

/// Returns all rows of a block.
pub(super) fn whole(block: &Block) -> BlockRows<'_> {
    (block, 0..block.y.len())
}

/// Splits the sample into batches.
pub(super) fn sample_batches(sample: &Block) -> Vec<BlockRows<'_>> {
    let rows = sample.y.len();
    (0..rows).step_by(SAMPLE_ROWS).map(|first| (sample, first..rows.min(first + SAMPLE_ROWS))).collect()
}

/// Returns `true` if the encoded rows of these chunks are small enough to keep in memory.
pub(super) fn fits_in_memory(fit: &Fit, chunks: Range<usize>) -> bool {
    let cells = |rows: u64| rows.saturating_mul(fit.rows.width() as u64);
    fit.rows.max_rows(chunks).is_none_or(|rows| cells(rows) <= MAX_BLOCK_CELLS)
}

/// A pass at one point. All methods that read the same chunks give bit-identical sums.
pub(super) struct Pass<'a> {
    pub(super) fit: &'a Fit<'a>,
    pub(super) objective: &'a ConvexObjective,
    pub(super) point: &'a [f64],
}

impl Pass<'_> {
    /// Sums over rows that are in memory.
    pub(super) fn over_batches(&self, batches: &[BlockRows]) -> Result<LossDerivatives, WorkError> {
        self.sum_batches(batches, || self.zero(), |sums, rows| self.add(sums, rows))
    }

    /// Sums over the sample. Its sample weights are ignored, because reading them would read every chunk.
    pub(super) fn over_sample(&self, batches: &[BlockRows]) -> Result<LossDerivatives, WorkError> {
        self.sum_batches(batches, || self.zero(), |sums, rows| self.add_unweighted(sums, rows))
    }

    /// Returns only the gradient of [`Pass::over_sample`].
    pub(super) fn gradient(&self, batches: &[BlockRows]) -> Result<Vec<f64>, WorkError> {
        let zero = || LossDerivatives::zero_gradient(self.point.len());
        Ok(self.sum_batches(batches, zero, |sums, rows| self.add_unweighted(sums, rows))?.gradient)
    }

    /// Sums over chunks, and caches their blocks for later passes.
    pub(super) fn over_blocks(&self, chunks: Range<usize>) -> Result<LossDerivatives, WorkError> {
        let mut sums = self.zero();
        let sum_block = |block: &Block| {
            let mut part = self.zero();
            self.add(&mut part, whole(block))?;
            Ok(part)
        };
        self.fit.map_blocks(chunks, sum_block, |part| sums.add(&part))?;
        Ok(sums)
    }

    /// Sums over chunks without building their blocks.
    pub(super) fn streaming(&self, chunks: Range<usize>) -> Result<LossDerivatives, WorkError> {
        let mut sums = self.zero();
        let add = |sums: &mut LossDerivatives, part: &Block| self.add(sums, whole(part));
        self.fit.accumulate_blocks(chunks, || self.zero(), add, |part| sums.add(&part))?;
        Ok(sums)
    }

    fn sum_batches(
        &self,
        batches: &[BlockRows],
        zero: impl Fn() -> LossDerivatives + Sync,
        add_rows: impl Fn(&mut LossDerivatives, BlockRows) -> Result<(), WorkError> + Sync,
    ) -> Result<LossDerivatives, WorkError> {
        let mut sums = zero();
        let sum_batch = |batch: usize| {
            let mut part = zero();
            add_rows(&mut part, batches[batch].clone())?;
            Ok(part)
        };
        let add = |part| {
            sums.add(&part);
            Ok(())
        };
        map_ordered(0..batches.len(), CHUNKS_PER_THREAD, || self.fit.check_interrupt(), sum_batch, add)?;
        Ok(sums)
    }

    fn zero(&self) -> LossDerivatives {
        LossDerivatives::zero(self.point.len(), self.objective)
    }

    fn add(&self, sums: &mut LossDerivatives, (block, rows): BlockRows) -> Result<(), WorkError> {
        let weights = self.fit.rows.weights(&block.rows[rows.clone()])?;
        sums.add_rows((block, rows), weights.as_deref(), self.point, self.objective, self.fit.interrupt())
    }

    fn add_unweighted(&self, sums: &mut LossDerivatives, rows: BlockRows) -> Result<(), WorkError> {
        sums.add_rows(rows, None, self.point, self.objective, self.fit.interrupt())
    }
}

#[cfg(test)]
mod tests {
    use dml_core::{Params, Plan, Task};

    use super::*;
    use crate::{
        Learner,
        linear_models::logistic::LOGISTIC,
        testing::{TestTable, block, rings},
    };

    #[test]
    fn streaming_gives_the_same_sums_as_whole_blocks() {
        let table = block(9000, rings);
        let rows = &TestTable::new(&table, 3, 3);
        let params = &LOGISTIC.kind().check(&Params::default()).unwrap();
        let fit =
            &Fit { task: Task::Classification, classes: 3, params, seed: 0, plan: Plan::sequential(2), rows };
        let point: Vec<f64> = (0..12).map(|weight| f64::from(weight) / 7.0).collect();
        let pass = Pass { fit, objective: &(LOGISTIC.objective)(fit), point: &point };
        let expected = pass.over_blocks(0..3).unwrap();
        assert_eq!(expected.rows, 9000);
        assert_eq!(pass.streaming(0..3).unwrap(), expected);
        assert_eq!(
            pass.over_batches(&[0..3000, 3000..6000, 6000..9000].map(|rows| (&table, rows))).unwrap(),
            expected
        );
    }
}
