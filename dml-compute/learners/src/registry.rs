//! The registry of algorithms. A [`Learner`] has its own types for states, partial results and models.
//! [`AnyLearner`] erases them to postcard bytes, so that all jobs are run, stored and transferred the same
//! way.

use std::{any::Any, collections::BTreeMap, sync::Arc};

use dml_core::{Params, Plan, Recipe, Task, Value, sort::SharedSort};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

pub use crate::interface::algorithm_error::AlgorithmError;
#[doc(hidden)]
pub use crate::interface::algorithm_error::{closest_match, did_you_mean};
use crate::{
    Algorithm, Fit, FitMemory, FitSize, Learner, Param, ParamError, Predict, Reduced, SearchDomain, Shape,
    SizeError, TrainingSize, WorkError, interface::explain::background, knn, linear_models, naive_bayes,
    neural_network, text, trees,
};

/// A type-erased [`Learner::State`].
pub type AnyState = Arc<dyn Any + Send + Sync>;

/// A type-erased [`Learner`]. All values are bytes, except for the state of a fit that is running locally.
pub trait AnyLearner: Send + Sync {
    /// Returns the algorithm's name, tasks, hyperparameters and properties.
    fn kind(&self) -> Algorithm;

    /// See [`Learner::optional_params`].
    fn optional_params(&self) -> &'static [&'static str] {
        &[]
    }

    /// See [`Learner::normalize_params`].
    fn normalize_params(&self, _task: Task, params: Params) -> Result<Params, ParamError> {
        Ok(params)
    }

    /// See [`Learner::supports_weights`].
    fn supports_weights(&self) -> bool {
        false
    }

    /// See [`Learner::default_space`].
    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        Vec::new()
    }

    /// See [`Learner::size_defaults`].
    fn size_defaults(&self, _params: &Params, _shape: &Shape) -> Params {
        Params::default()
    }

    /// Partitions a fit on a table of this shape into rounds and work units.
    fn plan(&self, params: &Params, shape: &Shape) -> Plan;

    /// Estimates the memory of a fit. See [`Learner::memory`].
    fn memory(&self, _params: &Params, size: &FitSize) -> FitMemory {
        FitMemory::streaming(size)
    }

    /// Checks the algorithm's limits on the size of the training set. See [`Learner::check_size`].
    fn check_size(&self, _params: &Params, _size: &TrainingSize) -> Result<(), SizeError> {
        Ok(())
    }

    /// Estimates the work to predict one row. See [`Learner::prediction_cost`].
    fn prediction_cost(&self, _rows: u64, _width: usize) -> u64 {
        0
    }

    /// Deserializes a state, or returns the initial state if `bytes` is `None`.
    fn state(&self, fit: &Fit, bytes: Option<&[u8]>) -> Result<AnyState, WorkError>;

    /// Serializes a state.
    fn state_bytes(&self, state: &AnyState) -> Result<Vec<u8>, WorkError>;

    /// Runs one work unit and returns its partial result.
    fn unit(&self, fit: &Fit, round: u32, index: u32, state: &AnyState) -> Result<Vec<u8>, WorkError>;

    /// Reduces the partial results of all units of a round, given in index order.
    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        state: AnyState,
        partials: &[&[u8]],
    ) -> Result<Reduced<AnyState, Vec<u8>>, WorkError>;

    /// Returns the model that stopping at this state would produce. See [`Learner::so_far`].
    fn so_far(&self, fit: &Fit, state: AnyState) -> Result<Option<Vec<u8>>, WorkError>;

    /// Returns `true` if a fit has a usable model after every round. See [`Learner::is_gradual`].
    fn is_gradual(&self) -> bool;

    /// Deserializes a model produced by a reduce step.
    fn load(&self, model: &[u8]) -> Result<Box<dyn AnyModel>, WorkError>;
}

/// A type-erased model that is loaded for prediction.
pub trait AnyModel: Predict {
    /// Returns the model's fitted parameters as JSON.
    fn json(&self) -> Result<Box<RawValue>, WorkError>;
}

/// The algorithms that can be trained, by name.
#[derive(Clone)]
pub struct Registry {
    learners: BTreeMap<&'static str, Arc<dyn AnyLearner>>,
}

impl Default for Registry {
    /// Creates a registry of the built-in algorithms.
    fn default() -> Self {
        let mut registry = Self::empty();
        let built_in: [Arc<dyn AnyLearner>; 23] = [
            Arc::new(ErasedLearner(linear_models::linear::Linear)),
            Arc::new(ErasedLearner(linear_models::ridge::Ridge)),
            Arc::new(ErasedLearner(linear_models::lasso::Lasso)),
            Arc::new(ErasedLearner(linear_models::elastic_net::ElasticNet)),
            Arc::new(ErasedLearner(linear_models::glm::GLM)),
            Arc::new(ErasedLearner(linear_models::linear_svr::LINEAR_SVR)),
            Arc::new(ErasedLearner(linear_models::ridge_classifier::RidgeClassifier)),
            Arc::new(ErasedLearner(linear_models::linear_svm::LINEAR_SVM)),
            Arc::new(ErasedLearner(naive_bayes::bernoulli_nb::BernoulliNb)),
            Arc::new(ErasedLearner(naive_bayes::multinomial_nb::MultinomialNb)),
            Arc::new(ErasedLearner(linear_models::sgd_classifier::SGD_CLASSIFIER)),
            Arc::new(ErasedLearner(linear_models::sgd_regressor::SGD_REGRESSOR)),
            Arc::new(ErasedLearner(knn::knn_classifier::KnnClassifier)),
            Arc::new(ErasedLearner(knn::knn_regressor::KnnRegressor)),
            Arc::new(ErasedLearner(linear_models::logistic::LOGISTIC)),
            Arc::new(ErasedLearner(naive_bayes::gaussian_nb::GaussianNb)),
            Arc::new(ErasedLearner(linear_models::linfa_linear::LinfaLinear)),
            Arc::new(ErasedLearner(neural_network::NeuralNetwork)),
            Arc::new(ErasedLearner(text::TextLinear)),
            Arc::new(ErasedLearner(trees::decision_tree::DecisionTree)),
            Arc::new(ErasedLearner(trees::random_forest::RANDOM_FOREST)),
            Arc::new(ErasedLearner(trees::extra_trees::EXTRA_TREES)),
            Arc::new(ErasedLearner(trees::gradient_boosting::GradientBoosting)),
        ];
        registry.learners.extend(built_in.into_iter().map(|learner| (learner.kind().name, learner)));
        registry
    }
}

impl Registry {
    /// Creates a registry without the built-in algorithms.
    pub fn empty() -> Self {
        Self { learners: BTreeMap::new() }
    }

    /// Returns the algorithms whose fits can be stopped early. See [`Learner::is_gradual`].
    pub fn incremental_algorithms(&self) -> Vec<Algorithm> {
        self.learners.values().filter(|learner| learner.is_gradual()).map(|learner| learner.kind()).collect()
    }

    /// Registers a custom algorithm. Fails if its name is taken.
    pub fn add(&mut self, learner: impl Learner) -> Result<(), AlgorithmError> {
        let name = learner.kind().name;
        if self.learners.contains_key(name) {
            return Err(AlgorithmError::Taken(name));
        }
        self.learners.insert(name, Arc::new(ErasedLearner(learner)));
        Ok(())
    }

    /// Returns the learner with this name.
    pub fn get(&self, name: &str) -> Result<&dyn AnyLearner, AlgorithmError> {
        let unknown = || AlgorithmError::Unknown {
            name: name.into(),
            known: join_names(self.algorithms().iter()),
            near: closest_match(name, self.learners.keys().copied()).map(Into::into),
        };
        self.learners.get(name).map(Arc::as_ref).ok_or_else(unknown)
    }

    /// Returns all algorithms, sorted by name with the default ones first.
    pub fn algorithms(&self) -> Vec<Algorithm> {
        let mut kinds: Vec<Algorithm> = self.learners.values().map(|learner| learner.kind()).collect();
        kinds.shared_sort_by_key(|kind| !kind.default);
        kinds
    }

    /// Returns the algorithms that are trained when a request names none.
    pub fn defaults(&self, task: Task) -> Vec<Algorithm> {
        self.algorithms().into_iter().filter(|kind| kind.default && kind.tasks.contains(&task)).collect()
    }

    /// Checks that the algorithm supports the task and that `params` are valid, and returns them with
    /// defaults filled in. A [`Recipe`] among them is kept. [`Registry::complete`] also adapts the defaults to the
    /// size of the table.
    pub fn check(&self, kind: &str, task: Task, params: &Params) -> Result<Params, AlgorithmError> {
        let learner = self.get(kind)?;
        let kind = learner.kind();
        if !kind.tasks.contains(&task) {
            let task_name = match task {
                Task::Regression => "regression",
                Task::Classification => "classification",
            };
            let known = join_names(self.algorithms().iter().filter(|kind| kind.tasks.contains(&task)));
            return Err(AlgorithmError::Task { kind: kind.name, task: task_name, known });
        }
        let is_given = |name: &String| params.0.contains_key(name);
        let recipe = Recipe::from_params(params);
        // Without a recipe, no name is exempt from the check.
        let mut params = match recipe.provenance().has_recipe {
            true => recipe.apply(&kind.check(&params.hyperparameters())?),
            false => kind.check(params)?,
        };
        params.0.retain(|name, _| is_given(name) || !learner.optional_params().contains(&name.as_str()));
        let weight = Param::class_weight().name;
        if task == Task::Regression && params.0.get(weight) == Some(&Value::Text("balanced".into())) {
            let wanted = "none for regression".into();
            let given = "balanced".into();
            return Err(ParamError::Value { kind: kind.name, name: weight, wanted, given }.into());
        }
        Ok(learner.normalize_params(task, params)?)
    }

    /// Does the same as [`Registry::check`], with the defaults for a table of this shape.
    ///
    /// Hyperparameters that are already complete, such as those of an earlier training, get no more defaults.
    /// Repeating a training therefore gives the same ID.
    pub fn complete(
        &self,
        kind: &str,
        task: Task,
        given: &Params,
        shape: &Shape,
    ) -> Result<Params, AlgorithmError> {
        let mut params = self.check(kind, task, given)?;
        if params.0.len() > given.0.len() {
            let defaults = self.get(kind)?.size_defaults(&params, shape);
            params.0.extend(defaults.0.into_iter().filter(|(name, _)| !given.0.contains_key(name)));
        }
        Ok(params)
    }
}

fn join_names<'a>(kinds: impl Iterator<Item = &'a Algorithm>) -> String {
    kinds.map(|kind| kind.name).collect::<Vec<_>>().join(", ")
}

/// Adapts a [`Learner`] to [`AnyLearner`].
struct ErasedLearner<L>(L);

fn wrong_state_type() -> WorkError {
    WorkError::Corrupt { what: "the state of a fit", why: "it belongs to another algorithm".into() }
}

/// Borrows a type-erased state as that of `L`.
fn downcast_state<L: Learner>(state: &AnyState) -> Result<&L::State, WorkError> {
    state.downcast_ref().ok_or_else(wrong_state_type)
}

/// Takes ownership of a type-erased state as that of `L`, cloning it if it is shared.
fn into_state<L: Learner>(state: AnyState) -> Result<L::State, WorkError> {
    state.downcast().map(Arc::unwrap_or_clone).map_err(|_| wrong_state_type())
}

impl<L: Learner> AnyLearner for ErasedLearner<L> {
    fn kind(&self) -> Algorithm {
        self.0.kind()
    }

    fn optional_params(&self) -> &'static [&'static str] {
        self.0.optional_params()
    }

    fn normalize_params(&self, task: Task, params: Params) -> Result<Params, ParamError> {
        self.0.normalize_params(task, params)
    }

    fn supports_weights(&self) -> bool {
        self.0.supports_weights()
    }

    fn default_space(&self) -> Vec<(&'static str, SearchDomain)> {
        self.0.default_space()
    }

    fn size_defaults(&self, params: &Params, shape: &Shape) -> Params {
        self.0.size_defaults(params, shape)
    }

    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        self.0.plan(params, shape)
    }

    fn memory(&self, params: &Params, size: &FitSize) -> FitMemory {
        self.0.memory(params, size)
    }

    fn check_size(&self, params: &Params, size: &TrainingSize) -> Result<(), SizeError> {
        self.0.check_size(params, size)
    }

    fn prediction_cost(&self, rows: u64, width: usize) -> u64 {
        self.0.prediction_cost(rows, width)
    }

    fn state(&self, fit: &Fit, bytes: Option<&[u8]>) -> Result<AnyState, WorkError> {
        Ok(Arc::new(match bytes {
            None => self.0.start(fit)?,
            Some(bytes) => read::<L::State>("the state of a fit", bytes)?,
        }))
    }

    fn state_bytes(&self, state: &AnyState) -> Result<Vec<u8>, WorkError> {
        write(downcast_state::<L>(state)?)
    }

    fn unit(&self, fit: &Fit, round: u32, index: u32, state: &AnyState) -> Result<Vec<u8>, WorkError> {
        write(&self.0.unit(fit, round, index, downcast_state::<L>(state)?)?)
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        state: AnyState,
        partials: &[&[u8]],
    ) -> Result<Reduced<AnyState, Vec<u8>>, WorkError> {
        let state = into_state::<L>(state)?;
        let read_partial =
            |bytes: &&[u8]| fit.check_interrupt().and_then(|()| read("a partial result", bytes));
        let partials = partials.iter().map(read_partial).collect::<Result<_, _>>()?;
        Ok(match self.0.fold(fit, round, state, partials)? {
            Reduced::Next(state) => Reduced::Next(Arc::new(state)),
            Reduced::Done(model) => Reduced::Done(background::serialize_model(fit, model)?),
        })
    }

    fn so_far(&self, fit: &Fit, state: AnyState) -> Result<Option<Vec<u8>>, WorkError> {
        self.0.so_far(fit, into_state::<L>(state)?).as_ref().map(write).transpose()
    }

    fn is_gradual(&self) -> bool {
        self.0.is_gradual()
    }

    fn load(&self, model: &[u8]) -> Result<Box<dyn AnyModel>, WorkError> {
        let (fitted, _) = background::split(model);
        Ok(Box::new(read::<L::Model>("a model's fitted parameters", fitted)?))
    }
}

impl<M: Predict + Serialize> AnyModel for M {
    fn json(&self) -> Result<Box<RawValue>, WorkError> {
        let unreadable =
            |error: serde_json::Error| WorkError::Corrupt { what: "a model", why: error.to_string() };
        serde_json::value::to_raw_value(self).map_err(unreadable)
    }
}

fn unwritable(error: postcard::Error) -> WorkError {
    WorkError::Corrupt { what: "a result", why: error.to_string() }
}

fn write<T: Serialize>(value: &T) -> Result<Vec<u8>, WorkError> {
    postcard::to_allocvec(value).map_err(unwritable)
}

/// Deserializes a value, rejecting trailing bytes.
fn read<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, WorkError> {
    let (value, rest) = postcard::take_from_bytes(bytes)
        .map_err(|error| WorkError::Corrupt { what, why: error.to_string() })?;
    match rest.len() {
        0 => Ok(value),
        extra => Err(WorkError::Corrupt { what, why: format!("it has {extra} trailing bytes") }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_come_first_and_names_are_unique() {
        let mut registry = Registry::default();
        let kinds = registry.algorithms();
        assert!(kinds.is_sorted_by_key(|kind| (!kind.default, kind.name)));
        assert_eq!(kinds.len(), 23);
        assert_eq!(registry.add(linear_models::linear::Linear), Err(AlgorithmError::Taken("linear")));
        for task in [Task::Regression, Task::Classification] {
            assert!(registry.defaults(task).len() >= 4);
        }
    }

    #[test]
    fn invalid_name_task_or_hyperparameter_is_rejected() {
        let registry = Registry::default();
        let rejection = |kind, task, params: &Params| {
            registry.check(kind, task, params).map_err(|error| (error.code(), error.to_string())).unwrap_err()
        };
        let (code, text) = rejection("randomforest", Task::Regression, &Params::default());
        assert_eq!(code, "kind-unknown");
        assert!(
            text.starts_with("unknown algorithm 'randomforest'; available algorithms: decision_tree, "),
            "{text}"
        );
        assert!(text.ends_with(". Did you mean 'random_forest'?"), "{text}");
        assert!(rejection("xyz", Task::Regression, &Params::default()).1.ends_with("text_linear"));
        assert_eq!(rejection("logistic", Task::Regression, &Params::default()).0, "kind-task");
        let wrong = Params([("no_such".into(), dml_core::Value::Int(1))].into());
        assert_eq!(rejection("random_forest", Task::Regression, &wrong).0, "param-unknown");
    }
}
