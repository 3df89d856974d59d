//! Whole iterations on a table that is in one worker's memory.

use std::{
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

use dml_core::Digest;

use super::{BoostedTrees, BoostingContext, BoostingState, bins_key, iterations, take_cached};
use crate::{
    Fit, WorkError,
    trees::{
        Tree, TreeEnsemble,
        binning::binned::{BinnedTable, chunks::BinnedChunks},
        boosting::{
            boost::{Booster, BoosterOutput, StopCallback},
            row_sampling::RowSampler,
            score_update::recompute_scores,
        },
        interrupt::Interrupt,
    },
};

/// Raw scores that are shared with the cache. The first to take them may modify them.
type SharedScores = Arc<Mutex<Option<Vec<f64>>>>;

/// All training rows of a fit. It keeps the table and the latest raw scores even if the cache evicts them.
pub(crate) struct WholeTable {
    pub(crate) table: Arc<BinnedTable>,
    scores: Option<(Digest, SharedScores)>,
}

impl WholeTable {
    pub(crate) fn load(context: BoostingContext, ready: BinnedChunks) -> Result<Self, WorkError> {
        Ok(Self { table: BinnedTable::load_with(context.fit, context.bins, ready)?, scores: None })
    }

    /// Runs whole periods. `is_stopped` gets their trees after each iteration, and may end the fit.
    pub(crate) fn boost(
        &mut self,
        context: BoostingContext,
        state: &BoostingState,
        range: Range<u64>,
        is_stopped: StopCallback,
    ) -> Result<BoostedTrees, WorkError> {
        let BoostingContext { fit, bins, objective } = context;
        let key = scores_key(fit, &state.ensemble)?;
        let held = self.scores.take().filter(|(held, _)| *held == key);
        let held = held.and_then(|(_, scores)| scores.lock().unwrap_or_else(PoisonError::into_inner).take());
        let scores = match take_cached::<Vec<f64>>(fit, key).or(held) {
            Some(scores) if scores.len() == self.table.rows() * objective.outputs => scores,
            _ => recompute_scores(&state.ensemble, bins, &self.table, fit.rows, 0..fit.rows.chunks())?,
        };
        let is_last = range.end >= iterations(fit.params);
        let (boosted, scores) = boost_table(context, &self.table, scores, state, range, is_stopped)?;

        // The scores left the cache above and return only now, so a cancelled round leaves none behind.
        if !boosted.stopped && !is_last {
            let key = extend_key(fit, key, &boosted.trees)?;
            let bytes = size_of_val(&scores[..]);
            let scores = Arc::new(Mutex::new(Some(scores)));
            fit.rows.keep(key, bytes, scores.clone());
            self.scores = Some((key, scores));
        }
        Ok(boosted)
    }
}

/// Runs iterations on a table whose raw `scores` include the trees of `state`. Also returns the new scores.
pub(crate) fn boost_table(
    context: BoostingContext,
    table: &BinnedTable,
    scores: Vec<f64>,
    state: &BoostingState,
    range: Range<u64>,
    is_stopped: StopCallback,
) -> Result<(BoostedTrees, Vec<f64>), WorkError> {
    let BoostingContext { fit, bins, objective } = context;
    let bounds = match state.starts_from_trend() {
        true => objective.next_bounds(&[objective.max_derivatives(&table.y, &scores)], 0.0),
        false => state.bounds.clone(),
    };
    let mut booster = Booster::new(fit, bins, table, objective, bounds, scores, state.losses.clone())?;
    match RowSampler::new(fit, bins, objective, &state.ensemble)? {
        Some(mut sampler) => {
            sampler.add_trees(state.ensemble.trees(), bins, objective, &Interrupt::new(fit.rows))?;
            booster.run_sampled(sampler, range, is_stopped)?
        }
        None => booster.run(range, is_stopped)?,
    };
    let stopped = booster.is_done();
    let BoosterOutput { trees, losses, raw_scores, bounds } = booster.finish();
    Ok((BoostedTrees { trees, losses, bounds, stopped }, raw_scores))
}

/// Returns the cache key of the raw scores, which depend only on the ensemble and the binned rows.
pub(super) fn scores_key(fit: &Fit, ensemble: &TreeEnsemble) -> Result<Digest, WorkError> {
    let without_trees = Digest::of_value(&("scores", bins_key(fit), ensemble.base(), ensemble.trend()));
    extend_key(fit, without_trees, ensemble.trees())
}

/// Returns the cache key of the raw scores under `key` plus `trees`. Hashing one tree at a time avoids
/// serializing the whole ensemble.
fn extend_key(fit: &Fit, key: Digest, trees: &[Tree]) -> Result<Digest, WorkError> {
    trees.iter().try_fold(key, |key, tree| {
        fit.check_interrupt()?;
        Ok(Digest::of(&postcard::to_extend(tree, key.as_bytes().to_vec()).expect("a tree is plain data")))
    })
}
