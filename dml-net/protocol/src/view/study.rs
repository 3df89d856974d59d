//! Request and response types for studies.

use std::{collections::BTreeMap, fmt, ops::Deref, str::FromStr};

use dml_compute::search::Trial;
use dml_core::{Digest, Dimension, Params, Space, Strategy, Task, Threshold, Value, training::State};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{NewValidation, Note, recipe::first_version};
use crate::Literal;

/// A request to create a study, which is a hyperparameter search.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewStudy {
    /// Regression or classification. Inferred from the target's type by default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub task: Option<Task>,
    /// The dataset ID or name, or a versioned file as `file:NAME[@VERSION]`.
    pub dataset: String,
    /// The target column.
    pub target: String,
    /// The algorithms and their search spaces. Defaults to gradient boosting.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub models: Vec<NewSpace>,
    /// The feature columns. Defaults to all columns except the target, `group` and `weight`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub features: Option<Vec<String>>,
    /// The group column. Rows with the same value in it (such as a patient ID) stay on one side of the train/test
    /// split.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<String>,
    /// The search strategy. Defaults to `tpe`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub strategy: Option<Strategy>,
    /// The number of trials. Defaults to 50, or to all combinations for `grid`. Capped at the size of the search
    /// space.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub trials: Option<u32>,
    /// The metric that ranks the trials. Defaults to log loss or RMSE.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub metric: Option<String>,
    /// The validation method. Defaults to cross-validation for a small table, and otherwise to a 20% holdout.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub validation: Option<NewValidation>,
    /// For `tpe`, the number of trials that are sampled together and can run in parallel. Defaults to 4. With
    /// smaller batches, each trial benefits from more earlier results.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub batch: Option<u32>,
    /// For `halving`, the reduction factor: one in this many trials is promoted. Defaults to 4.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub reduction: Option<u32>,
    /// The number of top trials to train and keep as models. Defaults to 1.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub keep: Option<u32>,
    /// The random seed. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub seed: Option<u64>,
    /// The scheduling priority. Higher values run first. Defaults to 0.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub priority: Option<i32>,
    /// The name of the study and of the training of its best trials. Derived from the dataset and the target by
    /// default.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub name: Option<String>,
}

impl NewStudy {
    /// Creates a request to tune gradient boosting, with all columns except `target` as features. `dataset` is an
    /// ID or a name.
    pub fn new(dataset: impl Into<String>, target: impl Into<String>) -> Self {
        Self {
            task: None,
            dataset: dataset.into(),
            target: target.into(),
            models: Vec::new(),
            features: None,
            group: None,
            strategy: None,
            trials: None,
            metric: None,
            validation: None,
            batch: None,
            reduction: None,
            keep: None,
            seed: None,
            priority: None,
            name: None,
        }
    }
}

/// An algorithm and its search space.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewSpace {
    /// The algorithm, as listed by `GET /v1/kinds`.
    pub kind: String,
    /// The fixed hyperparameters.
    #[serde(default)]
    pub params: Params,
    /// The hyperparameters to search, each with a list of values or a range. Defaults to the algorithm's default
    /// search space.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub space: BTreeMap<String, SearchDomain>,
}

impl From<&Space> for NewSpace {
    fn from(space: &Space) -> Self {
        let range = |low, high, log| SearchDomain::Range(Range { low, high, log });
        let to_domain = |dimension: &Dimension| match *dimension {
            Dimension::Values(ref values) => SearchDomain::Values(values.clone()),
            Dimension::Uniform(low, high) => range(low, high, false),
            Dimension::Log(low, high) => range(low, high, true),
            Dimension::Int(low, high) => range(low as f64, high as f64, false),
            Dimension::LogInt(low, high) => range(low as f64, high as f64, true),
        };
        let dimensions = space.dimensions.iter();
        Self {
            kind: space.kind.clone(),
            params: space.fixed.clone(),
            space: dimensions.map(|(name, dimension)| (name.clone(), to_domain(dimension))).collect(),
        }
    }
}

impl NewSpace {
    /// Adds a fixed or searched hyperparameter. Returns false, without changing anything, if it is already present.
    #[must_use]
    pub fn name(&mut self, param: &str, setting: ParamSetting) -> bool {
        if self.params.0.contains_key(param) || self.space.contains_key(param) {
            return false;
        }
        match setting {
            ParamSetting::Fixed(value) => drop(self.params.0.insert(param.into(), value)),
            ParamSetting::Sought(domain) => drop(self.space.insert(param.into(), domain)),
        }
        true
    }
}

/// A hyperparameter's setting in a search, parsed from `A..B`, `log:A..B`, `A,B,C` or a single fixed value.
#[derive(Debug, Clone, PartialEq)]
pub enum ParamSetting {
    /// A fixed value.
    Fixed(Value),
    /// A domain to search.
    Sought(SearchDomain),
}

impl FromStr for ParamSetting {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (log, range) = text.strip_prefix("log:").map_or((false, text), |range| (true, range));
        if let Some((low, high)) = range.split_once("..") {
            let bound = |text: &str| {
                text.trim_matches([' ', '=']).parse::<f64>().ok().filter(|bound| bound.is_finite())
            };
            let (Some(low), Some(high)) = (bound(low), bound(high)) else {
                return Err(format!("'{range}' is not a valid range: use two numbers, such as 0.01..0.3"));
            };
            return Ok(Self::Sought(SearchDomain::Range(Range { low, high, log })));
        }
        if log {
            return Err(format!("'{text}' is not a valid range: use log:A..B, such as log:0.01..0.3"));
        }
        let values = text.split(',').map(str::trim).map(|value| match value {
            "" => Err("a value is missing: use A..B, log:A..B, A,B,C or a single value".into()),
            value => Value::parse(value).ok_or_else(|| format!("{value} is not a finite number")),
        });
        let mut values = values.collect::<Result<Vec<_>, String>>()?;
        Ok(if values.len() == 1 {
            Self::Fixed(values.remove(0))
        } else {
            Self::Sought(SearchDomain::Values(values))
        })
    }
}

/// The values that a search can choose for a hyperparameter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "Sought")]
pub enum SearchDomain {
    /// A list of values.
    Values(Vec<Value>),
    /// A numeric range. Only integers are sampled for an integer hyperparameter.
    Range(Range),
}

impl fmt::Display for SearchDomain {
    /// Formats the domain in the syntax that [`ParamSetting`] parses.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Values(values) => {
                let values: Vec<String> = values.iter().map(ToString::to_string).collect();
                f.write_str(&values.join(","))
            }
            Self::Range(Range { low, high, log }) => {
                write!(f, "{}{low}..{high}", if *log { "log:" } else { "" })
            }
        }
    }
}

/// An inclusive numeric range.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Range {
    /// The lower bound.
    pub low: f64,
    /// The upper bound.
    pub high: f64,
    /// If true, values are sampled log-uniformly, and both bounds must be positive.
    #[serde(default)]
    pub log: bool,
}

/// A study.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct StudyView {
    /// The ID, which is the digest of the request.
    pub id: Digest,
    /// The most recently assigned name.
    pub name: Option<String>,
    /// Queued, running, succeeded, failed or cancelled.
    pub state: State,
    /// The completed fraction, from 0 to 1.
    pub progress: f64,
    /// Regression or classification.
    pub task: Task,
    /// The dataset ID.
    pub dataset: Digest,
    /// The target column.
    pub target: String,
    /// The feature columns.
    pub features: Vec<String>,
    /// The group column. Rows with the same value in it (such as a patient ID) stay on one side of the train/test
    /// split.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub group: Option<String>,
    /// The algorithms in the search.
    pub kinds: Vec<String>,
    /// The search space of each algorithm.
    pub models: Vec<NewSpace>,
    /// The search strategy.
    pub strategy: Strategy,
    /// The metric that ranks the trials.
    pub metric: String,
    /// The validation method.
    pub validation: NewValidation,
    /// The random seed.
    pub seed: u64,
    /// The scheduling priority. Higher values run first.
    pub priority: i32,
    /// The creation time, in milliseconds since the Unix epoch.
    pub created_ms: u64,
    /// The total number of trials.
    pub trials: u32,
    /// For `tpe`, the number of trials that are sampled together.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub batch: Option<u32>,
    /// For `halving`, the reduction factor: one in this many trials is promoted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub reduction: Option<u32>,
    /// The number of top trials to keep as models.
    pub keep: u32,
    /// The number of completed trials, including failed ones.
    pub done: u32,
    /// The number of failed trials.
    pub failed: u32,
    /// The total number of training rounds in all trials so far.
    pub rounds: u64,
    /// The best trials so far, best first. The list is final once the study has succeeded. Their scores selected the
    /// winner, so they tend to be optimistic.
    pub leaders: Vec<Trial>,
    /// Hyperparameter importance: each hyperparameter's share of the variation in scores, from 0 to 1. Omits those
    /// for which it cannot be estimated.
    pub importance: BTreeMap<String, f64>,
    /// The ID of the training of the best trials, which starts when the study ends. Null if all trials failed or
    /// the training was deleted.
    pub training: Option<Digest>,
    /// The error message, if it failed.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub error: Option<String>,
}

impl StudyView {
    /// Returns a request that recreates this study on `dataset`.
    pub fn to_request(&self, dataset: impl Into<String>) -> NewStudy {
        NewStudy {
            task: Some(self.task),
            models: self.models.clone(),
            features: Some(self.features.clone()),
            group: self.group.clone(),
            strategy: Some(self.strategy),
            trials: Some(self.trials),
            metric: Some(self.metric.clone()),
            validation: Some(self.validation),
            batch: self.batch,
            reduction: self.reduction,
            keep: Some(self.keep),
            seed: Some(self.seed),
            priority: Some(self.priority),
            name: self.name.clone(),
            ..NewStudy::new(dataset, self.target.as_str())
        }
    }

    #[doc(hidden)]
    #[deprecated(note = "renamed to `to_request`")]
    pub fn asked(&self, dataset: impl Into<String>) -> NewStudy {
        self.to_request(dataset)
    }
}

/// A study with its recipe, its score on reserved rows, and notes.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, Literal)]
#[schemars(rename = "StudyView")]
#[non_exhaustive]
pub struct StudyDetails {
    /// The study.
    #[serde(flatten)]
    pub study: StudyView,
    /// The version of the training procedure.
    #[serde(default = "first_version")]
    pub recipe: u32,
    /// The column of sample weights.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub weight: Option<String>,
    /// The column that orders the rows in time.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub time: Option<String>,
    /// The positive class of a binary target.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub positive: Option<String>,
    /// The decision threshold as it was requested.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub threshold: Option<Threshold>,
    /// True if 20% of the rows are reserved for `test_score`. No trial is trained or validated on them.
    #[serde(default)]
    pub nested: bool,
    /// The metric of the best model on the reserved rows. Unlike the scores of the trials, it is not biased by the
    /// search. Present once `training` has succeeded, if the study is `nested`.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub test_score: Option<f64>,
    /// Notes on the columns, with warnings first. Absent if there are none.
    #[serde(skip_serializing_if = "Vec::is_empty", default)]
    pub notes: Vec<Note>,
}

impl Deref for StudyDetails {
    type Target = StudyView;

    fn deref(&self) -> &StudyView {
        &self.study
    }
}

/// All trials of a study.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct TrialsView {
    /// The study ID.
    pub study: Digest,
    /// The metric that ranks the trials.
    pub metric: String,
    /// The trials so far, best first.
    pub items: Vec<Trial>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ranges_lists_and_single_values() {
        let parse = |text: &str| text.parse::<ParamSetting>().unwrap();
        let range = |low, high, log| ParamSetting::Sought(SearchDomain::Range(Range { low, high, log }));
        assert_eq!(parse("0.1..0.5"), range(0.1, 0.5, false));
        assert_eq!(parse(" log:1e-3..1 "), range(1e-3, 1.0, true));
        assert_eq!(parse("-2..=3"), range(-2.0, 3.0, false));
        assert_eq!(parse("15"), ParamSetting::Fixed(Value::Int(15)));
        let list =
            ParamSetting::Sought(SearchDomain::Values(vec![Value::Int(15), Value::Text("sqrt".into())]));
        assert_eq!(parse("15, sqrt"), list);
        for text in ["0.1..0.5", "log:0.001..1", "-2..3", "15,sqrt"] {
            let ParamSetting::Sought(domain) = parse(text) else { panic!("{text} is not a search domain") };
            assert_eq!(domain.to_string(), text);
        }
        for (text, expected) in [
            ("", "missing"),
            ("1,,2", "missing"),
            ("a..b", "'a..b'"),
            ("1..inf", "'1..inf'"),
            ("log:1", "log:A..B"),
            ("1,inf", "finite"),
        ] {
            let error = text.parse::<ParamSetting>().unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn duplicate_hyperparameter_is_rejected() {
        let mut space = NewSpace::default();
        assert!(space.name("alpha", ParamSetting::Fixed(Value::Int(1))));
        assert!(
            !space.name(
                "alpha",
                ParamSetting::Sought(SearchDomain::Values(vec![Value::Int(1), Value::Int(2)]))
            )
        );
        assert_eq!((space.params.0.len(), space.space.len()), (1, 0));
    }
}
