//! Finds the extreme of a function over a search space.

use dml_core::{Dimension, Params, Space, Task, Value};

use crate::{engine::Engine, learner::Shape};

impl Engine {
    /// Returns the highest `score` found in a search space, by setting each dimension in turn to its best extreme.
    /// This is the maximum if the score is monotonic in each numeric hyperparameter.
    pub(super) fn maximize(
        &self,
        space: &Space,
        task: Task,
        shape: &Shape,
        mut score: impl FnMut(&Params) -> f64,
    ) -> f64 {
        let mut score = |params: &Params| {
            self.registry.complete(&space.kind, task, params, shape).map_or(0.0, |all| score(&all))
        };
        let mut best = space.fixed.clone();
        best.0.extend(
            space.dimensions.iter().filter_map(|(name, range)| Some((name.clone(), extremes(range).pop()?))),
        );
        let mut highest = score(&best);
        for (name, dimension) in &space.dimensions {
            for value in extremes(dimension) {
                let mut params = best.clone();
                params.0.insert(name.clone(), value);
                let found = score(&params);
                if found > highest {
                    highest = found;
                    best = params;
                }
            }
        }
        highest
    }
}

/// Returns the bounds of a range, or all listed values.
fn extremes(dimension: &Dimension) -> Vec<Value> {
    match *dimension {
        Dimension::Values(ref values) => values.clone(),
        Dimension::Uniform(low, high) | Dimension::Log(low, high) => {
            vec![Value::Float(low), Value::Float(high)]
        }
        Dimension::Int(low, high) | Dimension::LogInt(low, high) => vec![Value::Int(low), Value::Int(high)],
    }
}
