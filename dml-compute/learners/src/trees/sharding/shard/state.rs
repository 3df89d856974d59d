//! The working data of one shard of a boosting fit.
//!
//! Between rounds, a worker caches a shard's [`ShardState`]: its rows' raw scores, their positions in the
//! growing trees and the histograms of open nodes. All of that is a function of the job state and the rows,
//! so a worker that lacks it recomputes it and sends the same report.

use std::{borrow::Cow, collections::BTreeMap, ops::Range};

use super::{MAX_CACHED_CELLS, RoundContext, ShardedIteration, SplitGuess};
use crate::{
    WorkError,
    trees::{
        binning::binned::BinnedTable,
        boosting::{
            boost::{sample_rows, split_rules, tree_seed},
            boosting_stats::{BoostingStats, Targets},
            early_stopping::ValidationSet,
            objective::{GradientBounds, SoftmaxNormalizer},
            row_sampling::RowSampler,
            score_update::{add_stored_trees, add_tree_scores, recompute_scores},
            softmax::class_probabilities,
        },
        growth::grow::GrownTree,
        histograms::histogram::Histogram,
        interrupt::Interrupt,
        sharding::distributed::DistributedTree,
    },
};

/// The working data of a shard, which a worker caches between rounds.
pub(crate) struct ShardState<S> {
    /// The raw score of each row and output in row-major order, excluding the trees under construction.
    pub(super) scores: Vec<f64>,
    /// The sample weight of each row. Empty if the fit is not weighted.
    pub(super) weights: Vec<f64>,
    /// The sampler, if the fit has one, and the multiplicities that it drew last. They are empty before the first draw.
    sampler: Option<RowSampler>,
    multiplicities: Vec<u8>,
    /// The number of trees that `scores` includes.
    pub(super) trees: usize,
    /// If an iteration has several groups: its index, and each row's normalizer from before its first tree.
    normalizers: Option<(u64, Vec<SoftmaxNormalizer>)>,
    pub(super) growing: Vec<ShardTree<S>>,
    /// A partition buffer with one slot per row of the table.
    pub(super) buffer: Vec<u32>,
}

/// A shard's rows in one tree under construction.
pub(super) struct ShardTree<S> {
    pub(super) stats: S,
    /// The tree's training rows, grouped by node.
    pub(super) rows: Vec<u32>,
    /// The range of `rows` of each candidate node.
    ranges: Vec<Range<usize>>,
    /// The path of each node in `ranges`. It identifies the node, because a worker of another version may
    /// have expanded the candidates in a different order.
    paths: Vec<u64>,
    /// The cached histograms of nodes that may be split.
    pub(super) histograms: BTreeMap<usize, Histogram>,
    /// The guesses of the last round by node, each with the histogram of its smaller side.
    pub(super) guessed: BTreeMap<usize, (SplitGuess, Histogram)>,
}

impl<S: BoostingStats> ShardState<S> {
    /// Returns the approximate memory usage.
    pub(crate) fn bytes(&self) -> usize {
        let growing = |growing: &ShardTree<S>| {
            let guessed = growing.guessed.values().map(|(_, histogram)| histogram);
            let histograms = growing.histograms.values().chain(guessed).map(Histogram::size).sum::<usize>();
            growing.rows.len() * 4 + (growing.stats.words().len() + histograms) * 8
        };
        (self.scores.len() + self.weights.len()) * 8
            + self.buffer.len() * 4
            + self.sampler.as_ref().map_or(0, |sampler| sampler.bytes() + self.multiplicities.len())
            + self.normalizers.as_ref().map_or(0, |(_, rows)| size_of_val(&rows[..]))
            + self.growing.iter().map(growing).sum::<usize>()
    }

    pub(super) fn new(
        context: &RoundContext,
        table: &BinnedTable,
        chunks: Range<usize>,
    ) -> Result<Self, WorkError> {
        let RoundContext { fit, bins, objective, ensemble, .. } = *context;
        let sampler = RowSampler::new(fit, bins, objective, ensemble)?;
        // A sample is drawn from the scores of an earlier iteration, so its trees are left to `catch_up`.
        let (scores, trees) = match sampler {
            Some(_) => (ensemble.base().repeat(table.rows()), 0),
            None => (recompute_scores(ensemble, bins, table, fit.rows, chunks)?, ensemble.trees().len()),
        };
        let weights = context.objective.row_weights(context.fit, &table.row_ids)?;
        Ok(Self {
            scores,
            weights,
            sampler,
            multiplicities: Vec::new(),
            trees,
            normalizers: None,
            growing: Vec::new(),
            buffer: vec![0; table.rows()],
        })
    }

    /// Brings the raw scores up to date with the job state, and discards growing trees that no longer match
    /// it. Another worker may have run this shard in the rounds in between.
    ///
    /// A group reads only its own classes' scores and the normalizers, so the trees of its iteration's earlier groups
    /// may stay missing until the iteration ends.
    pub(super) fn catch_up(
        &mut self,
        context: &RoundContext,
        table: &BinnedTable,
        iteration: &ShardedIteration,
    ) -> Result<(), WorkError> {
        let trees = context.ensemble.trees().len();
        let ShardedIteration { previous, current, .. } = iteration;
        self.renew_sample(context, table)?;
        let is_one_behind =
            !previous.is_empty() && self.trees + previous.len() == iteration.finished_trees(context);
        if is_one_behind && self.is_prefix_of(previous) {
            // Exactly one group behind, with partitions that can be reused.
            self.add_previous_trees(context, table, iteration)?;
        } else if self.trees < trees {
            // Further behind, or without usable partitions: add the missing trees in order, which gives
            // bit-identical scores.
            let RoundContext { bins, objective, ensemble, ref interrupt, .. } = *context;
            let columns = (objective.outputs, self.trees % objective.outputs);
            let missing = &ensemble.trees()[self.trees..];
            add_stored_trees(&mut self.scores, columns, bins, table, missing, interrupt)?;
            self.growing.clear();
        } else if iteration.is_new() || !self.is_prefix_of(current) {
            self.growing.clear();
        }
        self.trees = self.trees.max(trees);
        Ok(())
    }

    /// Unless the shard has the sample of the current period, advances the raw scores to its start and draws it.
    fn renew_sample(&mut self, context: &RoundContext, table: &BinnedTable) -> Result<(), WorkError> {
        let RoundContext { bins, objective, ensemble, ref interrupt, .. } = *context;
        let Some(sampler) = &mut self.sampler else { return Ok(()) };
        let iteration = context.iteration();
        let start = (iteration - iteration % sampler.plan.period) as usize * objective.trees_per_iteration();
        if sampler.trees == start && self.multiplicities.len() == table.rows() {
            return Ok(());
        }
        self.growing.clear();
        let columns = (objective.outputs, self.trees % objective.outputs);
        add_stored_trees(
            &mut self.scores,
            columns,
            bins,
            table,
            &ensemble.trees()[self.trees..start],
            interrupt,
        )?;
        self.trees = start;
        sampler.add_trees(&ensemble.trees()[sampler.trees..start], bins, objective, interrupt)?;
        self.multiplicities = sampler.draw(objective, table, &self.weights, &self.scores, interrupt)?;
        Ok(())
    }

    /// Returns true if the shard's nodes are a prefix of those of `trees`, so that partitioning can resume
    /// where it stopped.
    fn is_prefix_of(&self, trees: &[DistributedTree]) -> bool {
        let is_prefix = |(growing, tree): (&ShardTree<S>, &DistributedTree)| {
            tree.nodes.iter().take(growing.paths.len()).map(|node| &node.path).eq(&growing.paths)
        };
        self.growing.len() == trees.len() && self.growing.iter().zip(trees).all(is_prefix)
    }

    /// Adds the previous group's trees to the raw scores, reusing the shard's row partitions.
    fn add_previous_trees(
        &mut self,
        context: &RoundContext,
        table: &BinnedTable,
        iteration: &ShardedIteration,
    ) -> Result<(), WorkError> {
        let trees = context.ensemble.trees().iter().chain(iteration.finished.iter()).skip(self.trees);
        let outputs = context.objective.outputs;
        let growing = std::mem::take(&mut self.growing);
        for ((mut growing, candidates), tree) in growing.into_iter().zip(&iteration.previous).zip(trees) {
            growing.sync_with(candidates, context, table, &mut self.buffer)?;
            let leaves = candidates.leaves.iter().map(|&index| growing.ranges[index as usize].clone());
            let leaves = leaves.collect();
            let grown = GrownTree { tree: tree.clone(), rows: growing.rows, leaves };
            let column = (outputs, self.trees % outputs);
            add_tree_scores(&mut self.scores, column, context.bins, table, &[grown], &context.interrupt)?;
            self.trees += 1;
        }
        Ok(())
    }

    /// Samples the rows and computes the derivatives for the trees of these outputs. Returns the largest
    /// derivatives of each.
    pub(super) fn start_group(
        &mut self,
        context: &RoundContext,
        table: &BinnedTable,
        outputs: Range<usize>,
        validation: Option<&ValidationSet>,
    ) -> Result<Vec<GradientBounds>, WorkError> {
        let objective = context.objective;
        let rows = sample_rows(context.fit, table, validation, &self.multiplicities, context.seed());
        let mut predicted = None;
        if outputs.len() == objective.trees_per_iteration() {
            predicted = objective.predictions(&self.scores, &context.interrupt)?;
        } else if self.normalizers.as_ref().is_none_or(|(iteration, _)| *iteration != context.iteration()) {
            // This is the shard's first group of the iteration, so the scores include none of the iteration's trees.
            let normalizers = objective.normalizers(&self.scores, &context.interrupt)?;
            self.normalizers = Some((context.iteration(), normalizers));
        }
        let predicted = predicted.as_deref().unwrap_or(&self.scores);
        // Each shard takes an equal share of the L2 penalty, which the shortlist bounds rely on.
        let l2 = objective.l2 / f64::from(context.fit.plan.units);
        let targets = Targets { y: &table.y, weights: &self.weights, multiplicities: &self.multiplicities };
        let start_tree = |(k, rows): (usize, Vec<u32>)| {
            context.interrupt.check()?;
            let (stats, observed) = match &self.normalizers {
                None => S::compute(objective, k, context.bounds[k], targets, predicted),
                Some((_, normalizers)) => {
                    let probabilities = class_probabilities(normalizers, &self.scores, k);
                    S::compute_with(objective, k, context.bounds[k], targets, |row| probabilities[row])
                }
            };
            let stats =
                stats.configured(l2, 1.0, split_rules(context.fit, objective, tree_seed(context.seed(), k)));
            let ranges = std::iter::once(0..rows.len()).collect();
            Ok((
                ShardTree {
                    stats,
                    rows,
                    ranges,
                    paths: Vec::new(),
                    histograms: BTreeMap::new(),
                    guessed: BTreeMap::new(),
                },
                observed,
            ))
        };
        let trees = outputs.clone().zip(std::iter::repeat_n(rows, outputs.len())).map(start_tree);
        let (growing, observed) = trees.collect::<Result<_, WorkError>>()?;
        self.growing = growing;
        Ok(observed)
    }
}

impl<S: BoostingStats> ShardTree<S> {
    /// Partitions the rows for every node that was expanded since the last call, and builds the requested
    /// histograms.
    pub(super) fn sync_with(
        &mut self,
        tree: &DistributedTree,
        context: &RoundContext,
        table: &BinnedTable,
        buffer: &mut [u32],
    ) -> Result<(), WorkError> {
        let RoundContext { bins, ref interrupt, .. } = *context;
        let budget = MAX_CACHED_CELLS / context.schedule().group_trees();
        if tree.is_new() {
            self.histograms.insert(0, self.build_histogram(0, table, interrupt)?);
        }
        for (left, index) in tree.expansions_from(self.ranges.len()) {
            interrupt.check()?;
            let Some(split) = &tree.nodes[index].split else { continue };
            let range = self.ranges[index].clone();
            let middle = range.start + split.partition(&mut self.rows[range.clone()], bins, table, buffer);
            self.ranges.extend([range.start..middle, middle..range.end]);
            let parent = self.histograms.remove(&index);
            if let (Some(parent), Some((guess, reported))) = (&parent, self.guessed.remove(&index))
                && guess.is_confirmed::<S>(split, parent.feature(table, split.feature as usize))
            {
                self.histograms.extend((left..).zip(guess.children(parent, reported)));
                continue;
            }
            self.build_child_histograms(
                left,
                [left, left + 1].map(|child| tree.nodes[child].is_requested()),
                parent,
                table,
                interrupt,
            )?;
        }
        self.guessed.clear();
        self.paths = tree.nodes.iter().map(|node| node.path).collect();
        self.histograms.retain(|&index, _| {
            let node = &tree.nodes[index];
            node.is_requested() || node.gain().is_some() && node.left.is_none()
        });
        // Evict histograms until the rest fit the budget, except those that this round reports.
        let mut cached_cells = self.histograms.values().map(Histogram::size).sum::<usize>();
        self.histograms.retain(|&index, histogram| {
            let stays = cached_cells <= budget || tree.nodes[index].is_requested();
            cached_cells -= if stays { 0 } else { histogram.size() };
            stays
        });
        Ok(())
    }

    /// Builds the histogram of [`SplitGuess::side`].
    pub(super) fn guessed_side(
        &self,
        guess: &SplitGuess,
        context: &RoundContext,
        table: &BinnedTable,
        buffer: &mut [u32],
    ) -> Result<Histogram, WorkError> {
        // The guess may be wrong, so the node's own rows keep their order.
        let mut rows = self.rows[self.ranges[guess.node].clone()].to_vec();
        let middle = guess.split.partition(&mut rows, context.bins, table, buffer);
        let side = if guess.side == 0 { &rows[..middle] } else { &rows[middle..] };
        let histogram = Histogram::build(table, &self.stats, side, true, &context.interrupt);
        context.interrupt.check().map(|()| histogram)
    }

    /// Builds the histograms of those of two siblings that are requested. If the parent's histogram is
    /// cached, the larger child's is the parent's minus the smaller child's.
    fn build_child_histograms(
        &mut self,
        left: usize,
        requested: [bool; 2],
        parent: Option<Histogram>,
        table: &BinnedTable,
        interrupt: &Interrupt,
    ) -> Result<(), WorkError> {
        let small = usize::from(self.ranges[left].len() > self.ranges[left + 1].len());
        let large = 1 - small;
        match parent {
            Some(mut parent) if requested[large] => {
                let histogram = self.build_histogram(left + small, table, interrupt)?;
                parent.subtract(&histogram);
                self.histograms.insert(left + large, parent);
                if requested[small] {
                    self.histograms.insert(left + small, histogram);
                }
            }
            _ => {
                for child in (0..2).filter(|&child| requested[child]) {
                    let histogram = self.build_histogram(left + child, table, interrupt)?;
                    self.histograms.insert(left + child, histogram);
                }
            }
        }
        Ok(())
    }

    fn build_histogram(
        &self,
        index: usize,
        table: &BinnedTable,
        interrupt: &Interrupt,
    ) -> Result<Histogram, WorkError> {
        let histogram =
            Histogram::build(table, &self.stats, &self.rows[self.ranges[index].clone()], true, interrupt);
        interrupt.check().map(|()| histogram)
    }

    /// Returns a node's histogram from the cache, or builds it.
    pub(super) fn histogram(
        &self,
        index: usize,
        table: &BinnedTable,
        interrupt: &Interrupt,
    ) -> Result<Cow<'_, Histogram>, WorkError> {
        match self.histograms.get(&index) {
            Some(histogram) => Ok(Cow::Borrowed(histogram)),
            None => self.build_histogram(index, table, interrupt).map(Cow::Owned),
        }
    }
}
