//! Keeps a fit or a search within a worker's memory: with rows on disk, or else with a plan of row shards.

use dml_core::{
    ModelSpec, Params, Plan, Recipe, StudySpec, TrainingSpec, Value, job::LearningProblem,
    resources::round_memory,
};

use super::{MemoryEstimator, TableBounds};

/// The maximum number of shards of a search, which is that of the `shards` hyperparameter.
const MAX_SHARDS: usize = 1024;

impl MemoryEstimator<'_> {
    /// Returns an estimator for workers on which boosting keeps as many rows on disk as it can.
    #[doc(hidden)]
    #[must_use]
    pub fn spilling(&self) -> Self {
        Self { spills: true, ..*self }
    }

    /// Returns the estimate for one fit job.
    pub(in crate::engine) fn fit_of(
        &self,
        problem: &LearningProblem,
        kind: &str,
        params: &Params,
        plan: Plan,
    ) -> u64 {
        let table = TableBounds::new(self.dataset, problem, Recipe::from_params(params).as_ref());
        self.fit_estimate(&table, kind, params, plan).peak as u64
    }

    /// Returns a plan with enough row shards that the fit needs at most `budget` bytes, or `None` if the
    /// algorithm cannot be sharded that far. The fitted model is bit-identical under either plan.
    ///
    /// The plan has the fewest shards that fit, but no fewer than the `shards` hyperparameter requests.
    pub fn sharded_plan(&self, training: &TrainingSpec, model: &ModelSpec, budget: u64) -> Option<Plan> {
        let Some(&Value::Int(requested)) = model.params.0.get("shards") else { return None };
        let learner = self.engine.registry.get(&model.kind).ok()?;
        let table = self.table(training);
        let mut params = model.params.clone();
        // Each shard adds a partial result to the reduce step, so the estimate is not monotonic.
        let mut plans = (requested..=requested.max(table.shape.chunks as i64)).map_while(|shards| {
            params.0.insert("shards".into(), Value::Int(shards));
            let checked = self.engine.registry.check(&model.kind, training.problem.task, &params);
            checked.ok().map(|params| learner.plan(&params, &table.shape))
        });
        plans.find(|plan| self.fit_estimate(&table, &model.kind, &model.params, *plan).peak as u64 <= budget)
    }

    /// Returns a training with sharded plans for the models that need more than `memory`, as far as that helps.
    #[doc(hidden)]
    pub fn shard_training(&self, training: &TrainingSpec, memory: u64) -> TrainingSpec {
        let budgets = match training.rules().adapts_to_memory {
            true => Vec::from_iter(budgets(memory)),
            // Before recipe 3 the plan is part of the ID, so these limits must not change.
            false => Vec::from([memory / 2, memory].map(|budget| budget / 9 * 8)),
        };
        let mut sharded = training.clone();
        for model in &mut sharded.models[..training.candidate_count()] {
            if round_memory(self.fit(training, model)) > memory {
                let plan = budgets.iter().find_map(|&budget| self.sharded_plan(training, model, budget));
                model.plan = plan.unwrap_or(model.plan);
            }
        }
        sharded
    }

    /// Returns the plan and the estimate of a sharded search job, if only sharding keeps the trials within `memory`.
    #[doc(hidden)]
    pub fn shard_search(&self, study: &StudySpec, memory: u64) -> Option<(Plan, u64)> {
        if round_memory(self.search(study)) <= memory {
            return None;
        }
        let most = self.dataset.chunks.len().min(MAX_SHARDS) as u32;
        // Each estimate explores the search spaces, so the steps grow with the count.
        let next = |&shards: &u32| (shards < most).then(|| most.min(shards + 1 + shards / 8));
        let counts = std::iter::successors(next(&1), next);
        let estimates = Vec::from_iter(counts.map(|shards| (shards, self.search_with(study, Some(shards)))));
        let &(units, bytes) =
            budgets(memory).find_map(|budget| estimates.iter().find(|(_, bytes)| *bytes <= budget))?;
        Some((Plan::sharded_search(units), bytes))
    }
}

/// Returns the limits to try for a shard's estimate, in order of preference.
///
/// Between rounds a shard stays in the cache, which gets only the memory that is not reserved, up to half of it. A shard
/// that is evicted must be rebuilt in every round. Rounding adds up to an eighth.
fn budgets(memory: u64) -> impl Iterator<Item = u64> {
    (8..=16).map(move |sixteenths| memory / 18 * sixteenths)
}
