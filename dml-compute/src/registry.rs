//! The kinds of models by name. A [`Learner`]'s states, partials and models are its own types; behind [`AnyLearner`] they
//! are bytes (postcard), so that jobs of any kind are computed, stored and sent alike.

use std::{any::Any, collections::BTreeMap, sync::Arc};

use dml_core::{Params, Plan, Task, Value};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::value::RawValue;

use crate::{
    algorithm::{Algorithm, Param, ParamError},
    error::WorkError,
    learner::{Fit, Learner, Predict, Reduced, Shape},
    learners,
};

/// A [`Learner::State`], as its learner has it.
pub type AnyState = Arc<dyn Any + Send + Sync>;

/// A learner whose values are bytes, but for the state of a fit that goes on here.
pub trait AnyLearner: Send + Sync {
    /// Its name, tasks, parameters and properties.
    fn kind(&self) -> Algorithm;

    /// How a fit on such a table is cut.
    fn plan(&self, params: &Params, shape: &Shape) -> Plan;

    /// The state that these bytes are; without bytes that with which the first round begins.
    fn state(&self, fit: &Fit, bytes: Option<&[u8]>) -> Result<AnyState, WorkError>;

    /// The bytes of a state.
    fn state_bytes(&self, state: &AnyState) -> Result<Vec<u8>, WorkError>;

    /// One unit of a round.
    fn unit(&self, fit: &Fit, round: u32, index: u32, state: &AnyState) -> Result<Vec<u8>, WorkError>;

    /// The end of a round: the partials of all its units, in index order.
    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        state: AnyState,
        partials: &[&[u8]],
    ) -> Result<Reduced<AnyState, Vec<u8>>, WorkError>;

    /// The model if the fit ended with this state: see [`Learner::so_far`].
    fn so_far(&self, fit: &Fit, state: AnyState) -> Result<Option<Vec<u8>>, WorkError>;

    /// Whether a fit has a model after each round: see [`Learner::is_gradual`].
    fn is_gradual(&self) -> bool;

    /// The model that a fold gave.
    fn load(&self, model: &[u8]) -> Result<Box<dyn AnyModel>, WorkError>;
}

/// A model that is ready to predict.
pub trait AnyModel: Predict {
    /// All that it consists of, to be read.
    fn json(&self) -> Result<Box<RawValue>, WorkError>;
}

/// Why a kind or its parameters were refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AlgorithmError {
    /// There is no such kind.
    #[error("unknown kind '{name}'; there are {known}{}", did_you_mean(near))]
    Unknown {
        /// What was written.
        name: String,
        /// What there is.
        known: String,
        /// What may have been meant.
        near: Option<String>,
    },
    /// The kind cannot do the task.
    #[error("{kind} does no {task}; kinds that do are {known}")]
    Task {
        /// The kind.
        kind: &'static str,
        /// The task.
        task: &'static str,
        /// What there is for it.
        known: String,
    },
    /// A parameter is at fault.
    #[error(transparent)]
    Param(#[from] ParamError),
    /// A kind of this name is there already.
    #[error("there is a kind '{0}' already")]
    Taken(&'static str),
}

impl AlgorithmError {
    /// The stable word for it in answers of the API.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unknown { .. } => "kind-unknown",
            Self::Task { .. } => "kind-task",
            Self::Param(ParamError::Unknown { .. }) => "param-unknown",
            Self::Param(ParamError::Value { .. }) => "param-value",
            Self::Taken(_) => "kind-taken",
        }
    }
}

/// The kinds that can be trained.
pub struct Registry {
    learners: BTreeMap<&'static str, Box<dyn AnyLearner>>,
}

impl Default for Registry {
    /// The kinds that come with DML.
    fn default() -> Self {
        let mut registry = Self::empty();
        let built_in: [Box<dyn AnyLearner>; 21] = [
            Box::new(ErasedLearner(learners::linear::Linear)),
            Box::new(ErasedLearner(learners::ridge::Ridge)),
            Box::new(ErasedLearner(learners::lasso::Lasso)),
            Box::new(ErasedLearner(learners::elastic_net::ElasticNet)),
            Box::new(ErasedLearner(learners::glm::GLM)),
            Box::new(ErasedLearner(learners::linear_svr::LINEAR_SVR)),
            Box::new(ErasedLearner(learners::ridge_classifier::RidgeClassifier)),
            Box::new(ErasedLearner(learners::linear_svm::LINEAR_SVM)),
            Box::new(ErasedLearner(learners::bernoulli_nb::BernoulliNb)),
            Box::new(ErasedLearner(learners::multinomial_nb::MultinomialNb)),
            Box::new(ErasedLearner(learners::sgd_classifier::SGD_CLASSIFIER)),
            Box::new(ErasedLearner(learners::sgd_regressor::SGD_REGRESSOR)),
            Box::new(ErasedLearner(learners::knn_classifier::KnnClassifier)),
            Box::new(ErasedLearner(learners::knn_regressor::KnnRegressor)),
            Box::new(ErasedLearner(learners::logistic::LOGISTIC)),
            Box::new(ErasedLearner(learners::gaussian_nb::GaussianNb)),
            Box::new(ErasedLearner(learners::linfa_linear::LinfaLinear)),
            Box::new(ErasedLearner(learners::decision_tree::DecisionTree)),
            Box::new(ErasedLearner(learners::random_forest::RANDOM_FOREST)),
            Box::new(ErasedLearner(learners::extra_trees::EXTRA_TREES)),
            Box::new(ErasedLearner(learners::gradient_boosting::GradientBoosting)),
        ];
        registry.learners.extend(built_in.into_iter().map(|learner| (learner.kind().name, learner)));
        registry
    }
}

impl Registry {
    /// No kinds at all: a start for those who want none but their own.
    pub fn empty() -> Self {
        Self { learners: BTreeMap::new() }
    }

    /// The kinds whose fits can be given up early: see [`Learner::is_gradual`].
    pub fn incremental_algorithms(&self) -> Vec<Algorithm> {
        self.learners.values().filter(|learner| learner.is_gradual()).map(|learner| learner.kind()).collect()
    }

    /// Adds a kind of one's own, whose name must be new.
    pub fn add(&mut self, learner: impl Learner) -> Result<(), AlgorithmError> {
        let name = learner.kind().name;
        if self.learners.contains_key(name) {
            return Err(AlgorithmError::Taken(name));
        }
        self.learners.insert(name, Box::new(ErasedLearner(learner)));
        Ok(())
    }

    /// The learner of that name.
    pub fn get(&self, name: &str) -> Result<&dyn AnyLearner, AlgorithmError> {
        let unknown = || AlgorithmError::Unknown {
            name: name.into(),
            known: list(self.algorithms().iter()),
            near: closest_match(name, self.learners.keys().copied()).map(Into::into),
        };
        self.learners.get(name).map(Box::as_ref).ok_or_else(unknown)
    }

    /// All kinds: those trained by default first, then by name.
    pub fn algorithms(&self) -> Vec<Algorithm> {
        let mut kinds: Vec<Algorithm> = self.learners.values().map(|learner| learner.kind()).collect();
        kinds.sort_by_key(|kind| !kind.default);
        kinds
    }

    /// The kinds that are trained when none is named.
    pub fn defaults(&self, task: Task) -> Vec<Algorithm> {
        self.algorithms().into_iter().filter(|kind| kind.default && kind.tasks.contains(&task)).collect()
    }

    /// The complete parameters of a kind, if it can do the task and they are valid.
    pub fn check(&self, kind: &str, task: Task, params: &Params) -> Result<Params, AlgorithmError> {
        let kind = self.get(kind)?.kind();
        if !kind.tasks.contains(&task) {
            let task_name = match task {
                Task::Regression => "regression",
                Task::Classification => "classification",
            };
            let known = list(self.algorithms().iter().filter(|kind| kind.tasks.contains(&task)));
            return Err(AlgorithmError::Task { kind: kind.name, task: task_name, known });
        }
        let params = kind.check(params)?;
        let weight = Param::class_weight().name;
        if task == Task::Regression && params.0.get(weight) == Some(&Value::Text("balanced".into())) {
            let (wanted, given) = ("none for a regression".into(), "balanced".into());
            return Err(ParamError::Value { kind: kind.name, name: weight, wanted, given }.into());
        }
        Ok(params)
    }
}

fn list<'a>(kinds: impl Iterator<Item = &'a Algorithm>) -> String {
    kinds.map(|kind| kind.name).collect::<Vec<_>>().join(", ")
}

/// A question to add to a message.
pub(crate) fn did_you_mean(near: &Option<String>) -> String {
    near.as_ref().map_or_else(String::new, |near| format!(". Did you mean '{near}'?"))
}

/// The candidate that is fewest edits away, letter case aside, if that is at most a third of the word's letters; else the
/// shortest that has the word in it, if that is more than two letters.
pub(crate) fn closest_match<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word: Vec<char> = word.chars().take(100).flat_map(char::to_lowercase).collect();
    let (within, part) = (word.len().div_ceil(3), word.iter().collect::<String>());
    let has = |candidate: &str| word.len() > 2 && candidate.to_lowercase().contains(&part);
    let likeness = |candidate: &'a str| match edits(&word, candidate) {
        distance if distance <= within => Some((false, distance, candidate)),
        distance => has(candidate).then_some((true, distance, candidate)),
    };
    candidates.take(10_000).filter_map(likeness).min().map(|(_, _, candidate)| candidate)
}

/// Returns the Levenshtein distance from the lowercase `word` to the first 100 characters of `other`, lowercased.
fn edits(word: &[char], other: &str) -> usize {
    let other: Vec<char> = other.chars().take(100).flat_map(char::to_lowercase).collect();
    strsim::generic_levenshtein(&word.to_vec(), &other)
}

/// A learner behind bytes.
struct ErasedLearner<L>(L);

fn foreign() -> WorkError {
    WorkError::Corrupt { what: "the state of a fit", why: "it is of another kind".into() }
}

/// The state of a learner `L`.
fn typed<L: Learner>(state: &AnyState) -> Result<&L::State, WorkError> {
    state.downcast_ref().ok_or_else(foreign)
}

/// The same to be changed.
fn owned<L: Learner>(state: AnyState) -> Result<L::State, WorkError> {
    state.downcast().map(Arc::unwrap_or_clone).map_err(|_| foreign())
}

impl<L: Learner> AnyLearner for ErasedLearner<L> {
    fn kind(&self) -> Algorithm {
        self.0.kind()
    }

    fn plan(&self, params: &Params, shape: &Shape) -> Plan {
        self.0.plan(params, shape)
    }

    fn state(&self, fit: &Fit, bytes: Option<&[u8]>) -> Result<AnyState, WorkError> {
        Ok(Arc::new(match bytes {
            None => self.0.start(fit)?,
            Some(bytes) => read::<L::State>("the state of a fit", bytes)?,
        }))
    }

    fn state_bytes(&self, state: &AnyState) -> Result<Vec<u8>, WorkError> {
        write(typed::<L>(state)?)
    }

    fn unit(&self, fit: &Fit, round: u32, index: u32, state: &AnyState) -> Result<Vec<u8>, WorkError> {
        write(&self.0.unit(fit, round, index, typed::<L>(state)?)?)
    }

    fn fold(
        &self,
        fit: &Fit,
        round: u32,
        state: AnyState,
        partials: &[&[u8]],
    ) -> Result<Reduced<AnyState, Vec<u8>>, WorkError> {
        let state = owned::<L>(state)?;
        let partials =
            partials.iter().map(|bytes| read("a part of a fit", bytes)).collect::<Result<_, _>>()?;
        Ok(match self.0.fold(fit, round, state, partials)? {
            Reduced::Next(state) => Reduced::Next(Arc::new(state)),
            Reduced::Done(model) => Reduced::Done(write(&model)?),
        })
    }

    fn so_far(&self, fit: &Fit, state: AnyState) -> Result<Option<Vec<u8>>, WorkError> {
        self.0.so_far(fit, owned::<L>(state)?).as_ref().map(write).transpose()
    }

    fn is_gradual(&self) -> bool {
        self.0.is_gradual()
    }

    fn load(&self, model: &[u8]) -> Result<Box<dyn AnyModel>, WorkError> {
        Ok(Box::new(read::<L::Model>("the learner's part of a model", model)?))
    }
}

impl<M: Predict + Serialize> AnyModel for M {
    fn json(&self) -> Result<Box<RawValue>, WorkError> {
        let unreadable =
            |error: serde_json::Error| WorkError::Corrupt { what: "a model", why: error.to_string() };
        serde_json::value::to_raw_value(self).map_err(unreadable)
    }
}

fn write<T: Serialize>(value: &T) -> Result<Vec<u8>, WorkError> {
    let unwritable = |error: postcard::Error| WorkError::Corrupt { what: "a result", why: error.to_string() };
    postcard::to_allocvec(value).map_err(unwritable)
}

/// The value, and nothing after it.
fn read<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, WorkError> {
    let (value, rest) = postcard::take_from_bytes(bytes)
        .map_err(|error| WorkError::Corrupt { what, why: error.to_string() })?;
    match rest.len() {
        0 => Ok(value),
        extra => Err(WorkError::Corrupt { what, why: format!("{extra} bytes follow it") }),
    }
}

// Names from release 0.1.0, kept for compatibility.

#[doc(hidden)]
#[deprecated(note = "renamed to `AlgorithmError`")]
pub type KindError = AlgorithmError;

impl Registry {
    #[doc(hidden)]
    #[deprecated(note = "renamed to `algorithms`")]
    pub fn kinds(&self) -> Vec<Algorithm> {
        self.algorithms()
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `incremental_algorithms`")]
    pub fn gradual(&self) -> Vec<Algorithm> {
        self.incremental_algorithms()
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
        assert_eq!(kinds.len(), 21);
        assert_eq!(registry.add(learners::linear::Linear), Err(AlgorithmError::Taken("linear")));
        for task in [Task::Regression, Task::Classification] {
            assert!(registry.defaults(task).len() >= 4);
        }
    }

    #[test]
    fn a_wrong_name_task_or_parameter_is_told_of() {
        let registry = Registry::default();
        let refusal = |kind, task, params: &Params| {
            registry.check(kind, task, params).map_err(|error| (error.code(), error.to_string())).unwrap_err()
        };
        let (code, text) = refusal("randomforest", Task::Regression, &Params::default());
        assert_eq!(code, "kind-unknown");
        assert!(text.starts_with("unknown kind 'randomforest'; there are decision_tree, "), "{text}");
        assert!(text.ends_with(". Did you mean 'random_forest'?"), "{text}");
        assert!(refusal("xyz", Task::Regression, &Params::default()).1.ends_with("sgd_regressor"));
        assert_eq!(refusal("logistic", Task::Regression, &Params::default()).0, "kind-task");
        let wrong = Params([("no_such".into(), dml_core::Value::Int(1))].into());
        assert_eq!(refusal("random_forest", Task::Regression, &wrong).0, "param-unknown");
    }

    #[test]
    fn distances_are_those_of_the_textbook() {
        let distance = |a: &str, b| edits(&a.chars().collect::<Vec<_>>(), b);
        assert_eq!(distance("kitten", "sitting"), 3);
        assert_eq!((distance("", "abc"), distance("abc", ""), distance("abc", "ABC")), (3, 3, 0));
        assert_eq!(closest_match("speceis", ["sex", "species", "island"].into_iter()), Some("species"));
        assert_eq!(closest_match("q", ["sex"].into_iter()), None);
        let kinds = || Registry::default().learners.into_keys();
        assert_eq!(closest_match("forest", kinds()), Some("random_forest"));
        assert_eq!(closest_match("Boosting", kinds()), Some("gradient_boosting"));
        assert_eq!(closest_match("li", kinds()), None, "too little to tell by");
    }
}
