//! One member's rows and their raw scores.
//!
//! A shard that fits in memory is one *segment*. A larger one has many, of which it reads one at a time from disk. If the
//! fit samples its rows, the trees grow on a copy of the sample. That is read in every round of a tree and the other rows
//! only once per period, so the copy gets the memory first. The segments of a sparse table are compressed.

use crate::{
    WorkError,
    interface::host::Hosting,
    trees::{
        Tree, TreeEnsemble,
        binning::binned::{BinnedTable, FEATURE_GROUP, chunks::BinnedChunks, subset::gather},
        boosting::{
            boost::{gather_scores, needed_rows},
            boosting_stats::Targets,
            early_stopping::ValidationSet,
            gradient_boosting::BoostingContext,
            row_sampling::RowSampler,
            score_update::{add_stored_trees, recompute_scores},
        },
        interrupt::Interrupt,
        spill::{Place, Spill, SpillReader, Stored},
    },
};

/// The segment in use may take the memory for rows divided by this. As much again is left for its serialized form.
const SEGMENT_DIVISOR: u64 = 6;

/// The memory that a fit needs for each row of its table, in bytes.
#[derive(Clone, Copy)]
pub(super) struct RowBytes {
    /// For its bins, in all layouts.
    bins: f64,
    outputs: f64,
    /// The share of the rows that is copied, if the fit samples them.
    sample_share: Option<f64>,
}

impl RowBytes {
    /// Returns the bytes of a dense table.
    pub(super) fn new(context: BoostingContext) -> Self {
        let BoostingContext { bins, objective, .. } = context;
        Self {
            bins: 2.0 * bins.width().next_multiple_of(FEATURE_GROUP) as f64,
            outputs: objective.outputs as f64,
            sample_share: objective.sampling.map(|plan| plan.max_copied_share),
        }
    }

    fn of_table(context: BoostingContext, table: &BinnedTable) -> Self {
        match table.is_compressed() {
            true => Self { bins: table.bytes() as f64 / table.rows().max(1) as f64, ..Self::new(context) },
            false => Self::new(context),
        }
    }

    /// Returns the bytes of the bins; a target, an index, a group key and a weight; two flags; and the raw scores.
    fn stored(self) -> f64 {
        self.bins + 34.0 + 8.0 * self.outputs
    }

    /// Adds, for a row on which trees grow, a derivative and a probability per output and a place in three lists of rows.
    fn growing(self) -> f64 {
        self.stored() + 16.0 * self.outputs + 12.0
    }

    /// Returns the bytes without those of the sample.
    fn own(self) -> f64 {
        if self.sample_share.is_some() { self.stored() } else { self.growing() }
    }

    pub(super) fn total(self) -> f64 {
        self.own() + self.sample_share.unwrap_or(0.0) * self.growing()
    }

    /// Returns the number of chunks of `chunk_rows` rows that a segment may have if the shard exceeds `memory`.
    fn segment_chunks(self, memory: u64, chunk_rows: f64) -> usize {
        (((memory / SEGMENT_DIVISOR) as f64 / (chunk_rows * self.total())) as usize).max(1)
    }
}

/// Returns the mean number of training rows in a chunk.
pub(super) fn chunk_rows(context: BoostingContext) -> f64 {
    let rows = context.fit.rows;
    context.objective.rows as f64 * rows.row_share() / rows.chunks().max(1) as f64
}

/// Returns the number of chunks that a worker may bin before it knows its shard.
pub(super) fn loose_chunks(context: BoostingContext, hosting: Hosting) -> usize {
    hosting
        .row_memory
        .map_or(usize::MAX, |memory| RowBytes::new(context).segment_chunks(memory, chunk_rows(context)))
}

/// The data of a segment that iterations do not change.
pub(super) struct SegmentRows {
    pub(super) table: BinnedTable,
    /// Empty if the fit is not weighted.
    weights: Vec<f64>,
    pub(super) validation: Option<ValidationSet>,
    /// Empty unless the segment is a sample.
    pub(super) multiplicities: Vec<u8>,
}

impl SegmentRows {
    pub(super) fn targets(&self) -> Targets<'_> {
        Targets { y: &self.table.y, weights: &self.weights, multiplicities: &self.multiplicities }
    }
}

impl Spill for SegmentRows {
    fn write(&self, to: &mut Vec<u8>) {
        self.table.write(to);
        self.weights.write(to);
        self.validation.write(to);
        self.multiplicities.write(to);
    }

    fn read(from: &mut SpillReader) -> Self {
        Self {
            table: from.read(),
            weights: from.read(),
            validation: from.read(),
            multiplicities: from.read(),
        }
    }
}

impl Spill for ValidationSet {
    fn write(&self, to: &mut Vec<u8>) {
        self.is_held_out.write(to);
    }

    fn read(from: &mut SpillReader) -> Self {
        Self { is_held_out: from.read() }
    }
}

/// Rows that are in memory together.
pub(super) struct Segment {
    pub(super) rows: Stored<SegmentRows>,
    /// The raw score of each row and output, in row-major order.
    pub(super) scores: Stored<Vec<f64>>,
    /// The number of trees that `scores` includes.
    trees: usize,
}

impl Segment {
    /// Adds the trees that the raw scores lack, and calls `visit` with the rows and the new scores. `trees` are all trees of
    /// the fit so far.
    pub(super) fn advance<R>(
        &mut self,
        context: BoostingContext,
        trees: &[Tree],
        visit: impl FnOnce(&SegmentRows, &[f64]) -> Result<R, WorkError>,
    ) -> Result<R, WorkError> {
        let rows = self.rows.load()?;
        let missing = &trees[self.trees..];
        if missing.is_empty() {
            return visit(&rows, &self.scores.load()?);
        }
        self.trees = trees.len();
        let interrupt = Interrupt::new(context.fit.rows);
        let columns = (context.objective.outputs, 0);
        self.scores.update(|scores| {
            add_stored_trees(scores, columns, context.bins, &rows.table, missing, &interrupt)?;
            visit(&rows, scores)
        })
    }
}

/// A member's rows. After an error, only [`Self::into_chunks`] may be called.
pub(super) struct Shard {
    /// The chunks, in ascending order.
    pub(super) chunks: Vec<usize>,
    segments: Vec<Segment>,
    /// The rows of the current period, if the fit samples them.
    sample: Option<Vec<Segment>>,
    /// The bytes for the sample, unless the whole shard fits in memory.
    sample_memory: Option<f64>,
    /// True if any row is held out for early stopping, and if any is not.
    pub(super) has_sides: [bool; 2],
}

impl Shard {
    /// Reads `chunks`, apart from those in `ready`, and computes their raw scores.
    pub(super) fn load(
        context: BoostingContext,
        hosting: Hosting,
        ensemble: &TreeEnsemble,
        chunks: Vec<usize>,
        mut ready: BinnedChunks,
    ) -> Result<Self, WorkError> {
        let BoostingContext { fit, bins, objective } = context;
        let dense = RowBytes::new(context);
        let rows = chunks.len() as f64 * chunk_rows(context);
        let memory = hosting.row_memory.filter(|&memory| rows * dense.total() > memory as f64);
        let segment_chunks =
            memory.map_or(chunks.len().max(1), |memory| dense.segment_chunks(memory, chunk_rows(context)));
        let mut budget = None;
        let mut segments = Vec::new();
        let mut has_sides = [false; 2];
        for part in chunks.chunks(segment_chunks) {
            let table = BinnedTable::read_chunks(fit.rows, bins, part, &mut ready)?;
            let scores = recompute_scores(ensemble, bins, &table, fit.rows, part.iter().copied())?;
            let weights = objective.row_weights(fit, &table.row_ids)?;
            let validation = ValidationSet::new(fit, &table)?;
            if let Some(ValidationSet { is_held_out }) = &validation {
                has_sides[0] |= is_held_out.contains(&true);
                has_sides[1] |= is_held_out.contains(&false);
            }
            let table = table.compressed_if_sparse();
            let bytes = RowBytes::of_table(context, &table);
            budget = budget.or(memory.map(|memory| Budget::new(memory, rows, bytes)));
            let free = budget.as_mut().map(|budget| &mut budget.segments);
            let place = place(hosting, free, table.rows() as f64 * bytes.own());
            segments.push(Segment {
                rows: Stored::new(
                    SegmentRows { table, weights, validation, multiplicities: Vec::new() },
                    &place,
                )?,
                scores: Stored::new(scores, &place)?,
                trees: ensemble.trees().len(),
            });
        }
        let sample_memory = budget.map(|budget| budget.sample);
        Ok(Self { chunks, segments, sample: None, sample_memory, has_sides })
    }

    /// Frees the shard, and returns those of the `wanted` chunks that it can copy without exceeding its memory.
    pub(super) fn into_chunks(mut self, wanted: &[usize]) -> BinnedChunks {
        self.sample = None;
        match &self.segments[..] {
            [Segment { rows: Stored::InMemory(rows), .. }] if !rows.table.is_compressed() => {
                BinnedChunks::of_table(&rows.table, wanted)
            }
            _ => BinnedChunks::default(),
        }
    }

    /// Returns the segments on which trees grow.
    pub(super) fn growing(&mut self) -> &mut [Segment] {
        self.sample.as_mut().unwrap_or(&mut self.segments)
    }

    /// Draws the sample of the period that follows `trees`, which `sampler` must have too.
    pub(super) fn draw_sample(
        &mut self,
        context: BoostingContext,
        sampler: &RowSampler,
        trees: &[Tree],
    ) -> Result<(), WorkError> {
        let interrupt = Interrupt::new(context.fit.rows);
        let outputs = context.objective.outputs;
        let sample = self.sample.insert(Vec::new());
        let hosting = context.fit.rows.hosting().expect("a shard has a host");
        let mut free = self.sample_memory;
        for segment in &mut self.segments {
            let copy = segment.advance(context, trees, |all, scores| {
                let drawn = sampler.draw(context.objective, &all.table, &all.weights, scores, &interrupt)?;
                let rows = needed_rows(&drawn, all.validation.as_ref());
                let table = match all.table.is_compressed() {
                    true => all.table.select_compressed(&rows),
                    false => all.table.select(&rows, &interrupt)?,
                };
                let Some(table) = table else { return Ok(None) };
                let copy = SegmentRows {
                    table,
                    weights: gather(&all.weights, &rows),
                    validation: all.validation.as_ref().map(|set| set.select(&rows)),
                    multiplicities: gather(&drawn, &rows),
                };
                Ok(Some((copy, gather_scores(scores, outputs, &rows))))
            })?;
            let Some((rows, scores)) = copy else { continue };
            let bytes = rows.table.rows() as f64 * RowBytes::of_table(context, &rows.table).growing();
            let place = place(hosting, free.as_mut(), bytes);
            let rows = Stored::new(rows, &place)?;
            sample.push(Segment { rows, scores: Stored::new(scores, &place)?, trees: trees.len() });
        }
        Ok(())
    }
}

/// The memory for a shard that exceeds it, in bytes.
#[derive(Clone, Copy)]
struct Budget {
    sample: f64,
    segments: f64,
}

impl Budget {
    /// Divides `memory` for a shard of `rows` rows, each of which takes `bytes`.
    fn new(memory: u64, rows: f64, bytes: RowBytes) -> Self {
        let free = (memory - 2 * (memory / SEGMENT_DIVISOR)) as f64;
        let sample = bytes.sample_share.map_or(0.0, |share| (share * rows * bytes.growing()).min(free));
        Self { sample, segments: free - sample }
    }
}

/// Takes `bytes` from what is `free`, and returns the place for them.
fn place(hosting: Hosting, free: Option<&mut f64>, bytes: f64) -> Place {
    let free = free?;
    *free -= bytes;
    if *free < 0.0 { hosting.host.spill_store() } else { None }
}
