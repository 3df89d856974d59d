//! A fit whose caller sees every iteration, and decides how many the model keeps.

use super::{
    BinnedChunks, BoostingContext, BoostingObjective, BoostingPartial, GradientBoosting, WholeTable, bins,
    iterations,
};
use crate::{
    Fit, Learner, WorkError,
    trees::{Tree, TreeEnsemble},
};

/// Receives the base score with only the latest iteration's trees, and whether that iteration is the last. Returns the
/// number of iterations to keep, which ends the fit.
type Watch<'a> = &'a mut dyn FnMut(&TreeEnsemble, bool) -> Result<Option<usize>, WorkError>;

/// Runs a fit that is planned as one work unit. Returns the number of iterations that are kept, and the partial result
/// of a fit with that many.
#[doc(hidden)]
pub fn run_watched(fit: &Fit, watch: Watch<'_>) -> Result<(usize, Vec<u8>), WorkError> {
    let state = GradientBoosting.start(fit)?;
    let objective = BoostingObjective::new(fit)?;
    let trees_per_iteration = objective.trees_per_iteration().max(1);
    let mut seen = 0;
    let mut kept = None;
    let mut is_stopped = |trees: &[Tree]| -> Result<bool, WorkError> {
        let step = state.ensemble.clone().with_trees(trees[seen..].to_vec())?;
        seen = trees.len();
        kept = watch(&step, (seen / trees_per_iteration) as u64 == iterations(fit.params))?;
        Ok(kept.is_some())
    };
    let context = BoostingContext { fit, bins: &*bins(fit)?, objective: &objective };
    let mut table = WholeTable::load(context, BinnedChunks::default())?;
    let mut boosted = table.boost(context, &state, context.iterations_of(0), &mut is_stopped)?;
    let kept = kept.unwrap_or(usize::MAX).min(seen / trees_per_iteration).max(1);
    boosted.trees.truncate(kept * trees_per_iteration);
    boosted.losses.truncate(kept + 1);
    let partial = postcard::to_allocvec(&BoostingPartial::Growth(boosted)).expect("trees are plain data");
    Ok((kept, partial))
}
