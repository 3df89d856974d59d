//! The boosting loop of one member of a group. It mirrors [`Booster`](crate::trees::boosting::boost::Booster), with sums
//! over all members where that has sums over its table.

use std::{
    ops::Range,
    time::{Duration, Instant},
};

use dml_core::rng;

use super::{
    exchange::Group,
    grower::{GroupGrower, SegmentDerivatives},
    shard::{SegmentRows, Shard},
};
use crate::{
    WorkError,
    trees::{
        Tree,
        boosting::{
            boost::{max_leaf_magnitude, sample_rows},
            boosting_stats::BoostingStats,
            early_stopping::{ValidationLoss, should_stop},
            gradient_boosting::{BoostedTrees, BoostingContext, BoostingState},
            objective::{GradientBounds, StatsLayout},
            row_sampling::RowSampler,
        },
        histograms::stats::GradientStats,
        interrupt::Interrupt,
        spill::Stored,
    },
};

/// Runs whole periods in step with the other members. Also returns the time since all of them were ready.
pub(super) fn boost(
    context: BoostingContext,
    shard: &mut Shard,
    group: Group,
    state: &BoostingState,
    iterations: Range<u64>,
) -> Result<(BoostedTrees, Duration), WorkError> {
    let mut booster = GroupBooster {
        context,
        shard,
        group,
        interrupt: Interrupt::new(context.fit.rows),
        trees: state.ensemble.trees().to_vec(),
        losses: state.losses.clone(),
        bounds: state.bounds.clone(),
        validates: false,
    };
    booster.begin(state)?;
    let started = Instant::now();
    booster.run(state, iterations)?;

    let stopped = booster.is_done();
    let GroupBooster { mut trees, losses, bounds, .. } = booster;
    let trees = trees.split_off(state.ensemble.trees().len());
    Ok((BoostedTrees { trees, losses, bounds, stopped }, started.elapsed()))
}

struct GroupBooster<'a, 'g> {
    context: BoostingContext<'a>,
    shard: &'a mut Shard,
    group: Group<'g>,
    interrupt: Interrupt<'a>,
    /// All trees of the fit so far.
    trees: Vec<Tree>,
    losses: Vec<f64>,
    /// The derivative bounds for the next iteration.
    bounds: Vec<GradientBounds>,
    /// True if early stopping has both training and validation rows.
    validates: bool,
}

impl GroupBooster<'_, '_> {
    /// Agrees with the other members on what one worker would find out from its table.
    fn begin(&mut self, state: &BoostingState) -> Result<(), WorkError> {
        let objective = self.context.objective;
        let sides = self.group.all_gather(self.shard.has_sides)?;
        self.validates = (0..2).all(|side| sides.iter().any(|has_sides| has_sides[side]));
        if state.starts_from_trend() {
            let own = self.visit(|rows, scores| Ok(objective.max_derivatives(&rows.table.y, scores)))?;
            let all = self.group.all_gather(own)?.into_iter().flatten();
            self.bounds =
                objective.next_bounds(&[all.fold(GradientBounds::default(), GradientBounds::max)], 0.0);
        }
        if self.losses.is_empty() {
            self.record_loss()?;
        }
        Ok(())
    }

    fn run(&mut self, state: &BoostingState, iterations: Range<u64>) -> Result<(), WorkError> {
        let BoostingContext { fit, bins, objective } = self.context;
        let mut sampler = RowSampler::new(fit, bins, objective, &state.ensemble)?;
        for iteration in iterations {
            if self.is_done() {
                break;
            }
            if let Some(sampler) = sampler.as_mut().filter(|sampler| iteration % sampler.plan.period == 0) {
                sampler.add_trees(&self.trees[sampler.trees..], bins, objective, &self.interrupt)?;
                self.shard.draw_sample(self.context, sampler, &self.trees)?;
            }
            match objective.layout() {
                StatsLayout::Residuals => self.iterate::<GradientStats<2>>(iteration)?,
                StatsLayout::Packed => self.iterate::<GradientStats<3>>(iteration)?,
                StatsLayout::Wide => self.iterate::<GradientStats<3, true>>(iteration)?,
            }
            self.record_loss()?;
        }
        Ok(())
    }

    fn is_done(&self) -> bool {
        self.validates && should_stop(self.context.fit.params, &self.losses)
    }

    /// Calls `visit` with the rows and the current raw scores of each segment on which trees grow.
    fn visit<R>(
        &mut self,
        visit: impl Fn(&SegmentRows, &[f64]) -> Result<R, WorkError>,
    ) -> Result<Vec<R>, WorkError> {
        let segments = self.shard.growing().iter_mut();
        segments.map(|segment| segment.advance(self.context, &self.trees, &visit)).collect()
    }

    /// Grows the trees of one iteration.
    fn iterate<S: BoostingStats>(&mut self, iteration: u64) -> Result<(), WorkError> {
        let mut derivatives = self.derivatives::<S>(iteration)?;
        let before = self.trees.len();
        let mut observed = Vec::new();
        for output in 0..self.context.objective.trees_per_iteration() {
            let grower = GroupGrower {
                context: self.context,
                group: &mut self.group,
                segments: self.shard.growing(),
                derivatives: &mut derivatives,
                iteration,
                output,
            };
            let (tree, max_derivatives) = grower.grow::<S>(self.bounds[output])?;
            self.trees.push(tree);
            observed.push(max_derivatives);
        }
        self.bounds =
            self.context.objective.next_bounds(&observed, max_leaf_magnitude(&self.trees[before..]));
        Ok(())
    }

    /// Returns each segment's training rows and derivatives. All trees of an iteration use the scores from before it.
    fn derivatives<S: BoostingStats>(
        &mut self,
        iteration: u64,
    ) -> Result<Vec<SegmentDerivatives>, WorkError> {
        let Self { context, ref interrupt, ref trees, ref bounds, validates, .. } = *self;
        let BoostingContext { fit, objective, .. } = context;
        let seed = rng::draw(fit.seed, iteration);
        let mut all = Vec::new();
        for segment in self.shard.growing() {
            let place = segment.rows.place();
            all.push(segment.advance(context, trees, |rows, scores| {
                let validation = rows.validation.as_ref().filter(|_| validates);
                let training = sample_rows(fit, &rows.table, validation, &rows.multiplicities, seed);
                let probabilities = objective.predictions(scores, interrupt)?;
                let predicted = probabilities.as_deref().unwrap_or(scores);
                let mut outputs = Vec::new();
                for (output, &bounds) in bounds.iter().enumerate() {
                    interrupt.check()?;
                    let (mut stats, observed) =
                        S::compute(objective, output, bounds, rows.targets(), predicted);
                    outputs.push((Stored::new(stats.swap_words(Vec::new()), &place)?, observed));
                }
                Ok(SegmentDerivatives { rows: Stored::new(training, &place)?, outputs })
            })?);
        }
        Ok(all)
    }

    /// Records the mean validation loss, if there is a validation set.
    fn record_loss(&mut self) -> Result<(), WorkError> {
        if !self.validates {
            return Ok(());
        }
        let objective = self.context.objective;
        let interrupt = Interrupt::new(self.context.fit.rows);
        let bounds = self.bounds.clone();
        let own = self.visit(|rows, scores| match &rows.validation {
            Some(set) => set.loss(objective, rows.targets(), scores, &bounds, &interrupt),
            None => Ok(ValidationLoss::default()),
        })?;
        let total = sum_losses(self.group.all_gather(sum_losses(own))?);
        self.losses.push(total.mean(objective, &bounds));
        Ok(())
    }
}

fn sum_losses(losses: Vec<ValidationLoss>) -> ValidationLoss {
    let mut total = ValidationLoss::default();
    losses.iter().for_each(|loss| total.add(loss));
    total
}
