//! The validation error of gradient boosting on a table, as a function of its hyperparameters.

use std::{collections::BTreeMap, error::Error, fs::File, path::Path};

use dml::{
    Digest, Registry,
    compute::{
        Engine, MemoryInputs,
        engine::check_problem,
        search::History,
        table::{Limits, read_table},
    },
    core::{Dimension, JobSpec, Params, Plan, Recipe, Space, Task, TrainingSpec, Validation, Value, Work},
};

use super::study;

/// Returns the search space, which must match the one in `rival.py`.
pub(crate) fn dimensions() -> BTreeMap<String, Dimension> {
    let dimensions = [
        ("learning_rate", Dimension::Log(0.01, 0.5)),
        ("max_leaves", Dimension::LogInt(4, 128)),
        ("min_samples_leaf", Dimension::LogInt(1, 100)),
        ("l2_regularization", Dimension::Log(0.001, 100.0)),
        ("max_features", Dimension::Uniform(0.3, 1.0)),
    ];
    dimensions.map(|(name, dimension)| (name.to_string(), dimension)).into()
}

/// A prepared table on which each trial fits and evaluates a model.
pub(crate) struct BoostingObjective {
    engine: Engine,
    inputs: MemoryInputs,
    training: TrainingSpec,
    prepared: Digest,
}

impl BoostingObjective {
    pub(crate) fn read(csv: &Path, target: &str) -> Result<Self, Box<dyn Error>> {
        let (batches, columns) = read_table(File::open(csv)?, Limits::default())?;
        let mut inputs = MemoryInputs::default();
        let dataset = inputs.put_table(&batches, columns);
        let engine = Engine::new(Registry::default());
        let problem = check_problem(&dataset, Task::Regression, target, None)?;
        let training = TrainingSpec {
            problem,
            models: Vec::new(),
            validation: Validation::Holdout(0.25),
            seed: 0,
            prepare: engine.plan_prepare(&dataset),
            evaluate: engine.plan_evaluate(&dataset),
            ensemble: None,
            metric: None,
        };
        let split = training.validation_splits()[0];
        let profile = engine.prepare(&training.problem, &Recipe::default(), split, &inputs)?;
        let prepared = inputs.put(profile);
        Ok(Self { engine, inputs, training, prepared })
    }

    /// Returns the root mean squared error of one trial with these hyperparameters.
    pub(crate) fn error(&self, params: &Params) -> Result<f64, Box<dyn Error>> {
        let mut fixed = Recipe::default().apply(params);
        fixed.0.insert("n_estimators".into(), Value::Int(50));
        let space = Space { kind: "gradient_boosting".into(), fixed, dimensions: BTreeMap::new() };
        let single_unit = Plan { rounds: 1, units: 1, fold: true };
        let study = study(self.training.clone(), space, 1, single_unit);
        let work = Work::Search { study, prepared: vec![self.prepared] };
        let job = JobSpec { parent: None, role: "bench".into(), work, plan: single_unit };
        let history = History::from_bytes(&self.engine.run(&job, &self.inputs)?)?;
        let trial = history.trials.first().ok_or("the study ran no trial")?;
        trial.score.ok_or_else(|| trial.error.clone().unwrap_or_default().into())
    }
}
