//! Algorithm metadata and hyperparameter validation.

use dml_core::{Params, Task, Value};
use serde::Serialize;

/// An algorithm, as listed by `GET /v1/kinds`.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Kind"))]
pub struct Algorithm {
    /// Name used to select the algorithm, such as `random_forest`.
    pub name: &'static str,
    /// Short description.
    pub about: &'static str,
    /// Supported tasks.
    pub tasks: Vec<Task>,
    /// Hyperparameters, most important first.
    pub params: Vec<Param>,
    /// True if it is trained when a request names no algorithms.
    pub default: bool,
    /// True if one fit can be distributed over several workers.
    pub parallel: bool,
    /// True if results are bit-identical on every CPU.
    pub deterministic: bool,
    /// Supported export formats.
    pub exportable: Vec<&'static str>,
    /// Feature encoding that the algorithm requires.
    #[serde(skip)]
    pub encoding: Encoding,
}

/// The encoding of a table as a learner's feature matrix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Numeric features are mean-imputed and standardized; categorical features are one-hot encoded. For
    /// linear models.
    Dense,
    /// Numeric features are unscaled and must be non-negative, with missing values as 0; categorical features
    /// are one-hot encoded. For count-based algorithms.
    Counts,
    /// One column per feature: numeric features are unchanged, categories become ordinal codes sorted by mean
    /// target, and missing values are NaN. For trees.
    Codes,
}

/// A hyperparameter of an algorithm.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Param {
    /// Name, matching scikit-learn's where there is an equivalent.
    pub name: &'static str,
    /// Short description.
    pub about: &'static str,
    /// Allowed values.
    #[serde(flatten)]
    pub domain: Domain,
}

/// The type, default and allowed values of a hyperparameter.
#[derive(Debug, Clone, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum Domain {
    /// A finite number in an inclusive range.
    Float {
        /// Default value.
        default: f64,
        /// Minimum value.
        min: f64,
        /// Maximum value.
        max: f64,
    },
    /// An integer in an inclusive range.
    Int {
        /// Default value.
        default: i64,
        /// Minimum value.
        min: i64,
        /// Maximum value.
        max: i64,
    },
    /// A boolean.
    Bool {
        /// Default value.
        default: bool,
    },
    /// One of a list of strings.
    Choice {
        /// Default value.
        default: &'static str,
        /// Allowed values.
        choices: &'static [&'static str],
    },
}

/// A hyperparameter validation error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParamError {
    /// The algorithm has no hyperparameter of this name.
    #[error("{kind} has no hyperparameter '{name}'; available: {known}")]
    Unknown {
        /// Algorithm name.
        kind: &'static str,
        /// The rejected input.
        name: String,
        /// Comma-separated names of the valid hyperparameters.
        known: String,
    },
    /// The value has the wrong type or is out of range.
    #[error("{name} of {kind} must be {wanted}, not {given}")]
    Value {
        /// Algorithm name.
        kind: &'static str,
        /// Hyperparameter name.
        name: &'static str,
        /// Allowed values.
        wanted: String,
        /// The rejected input.
        given: String,
    },
    /// The value contradicts another hyperparameter, the task or the dataset.
    #[error("{kind}: {why}")]
    Conflict {
        /// Algorithm name.
        kind: &'static str,
        /// The contradiction and its remedy.
        why: String,
    },
}

impl Param {
    /// Returns the `class_weight` hyperparameter shared by classifiers.
    pub fn class_weight() -> Self {
        Self {
            name: "class_weight",
            about: "Class weighting: none weights all rows equally; balanced weights classes inversely to their frequency.",
            domain: Domain::Choice { default: "none", choices: &["none", "balanced"] },
        }
    }

    /// Returns true if `name` refers to this hyperparameter.
    pub fn matches(&self, name: &str) -> bool {
        self.prefix().map_or(name == self.name, |prefix| name.starts_with(prefix))
    }

    /// Returns the start of the name, with its dot, if the hyperparameter is given once per column or class.
    fn prefix(&self) -> Option<&'static str> {
        let prefix = self.name.strip_suffix("COLUMN").or(self.name.strip_suffix("CLASS"));
        prefix.filter(|prefix| prefix.ends_with('.'))
    }
}

impl Domain {
    fn default(&self) -> Value {
        match *self {
            Self::Float { default, .. } => Value::Float(default),
            Self::Int { default, .. } => Value::Int(default),
            Self::Bool { default } => Value::Bool(default),
            Self::Choice { default, .. } => Value::Text(default.into()),
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Float { min, max, .. } => format!("a number from {min} to {max}"),
            Self::Int { min, max, .. } => format!("an integer from {min} to {max}"),
            Self::Bool { .. } => "true or false".into(),
            Self::Choice { choices, .. } => format!("one of {}", choices.join(", ")),
        }
    }

    /// Converts the value to this domain's type, or returns `None` if it is not allowed.
    fn accept(&self, value: &Value) -> Option<Value> {
        match (self, value) {
            (Self::Float { min, max, .. }, Value::Float(v)) => {
                (min..=max).contains(&v).then_some(Value::Float(*v))
            }
            (Self::Float { min, max, .. }, Value::Int(v)) => {
                let v = *v as f64;
                (*min..=*max).contains(&v).then_some(Value::Float(v))
            }
            (Self::Int { min, max, .. }, Value::Int(v)) => (min..=max).contains(&v).then_some(Value::Int(*v)),
            (Self::Bool { .. }, Value::Bool(v)) => Some(Value::Bool(*v)),
            (Self::Choice { choices, .. }, Value::Text(v)) => {
                choices.contains(&v.as_str()).then(|| value.clone())
            }
            _ => None,
        }
    }
}

impl Algorithm {
    /// Describes a deterministic algorithm on dense features, which has no hyperparameters and is trained only on request.
    pub fn new(name: &'static str, about: &'static str, tasks: impl IntoIterator<Item = Task>) -> Self {
        Self {
            name,
            about,
            tasks: tasks.into_iter().collect(),
            params: Vec::new(),
            default: false,
            parallel: false,
            deterministic: true,
            exportable: vec!["native", "json"],
            encoding: Encoding::Dense,
        }
    }

    /// Validates hyperparameters, fills in defaults and normalizes types, so that equivalent hyperparameters
    /// have equal digests.
    pub fn check(&self, given: &Params) -> Result<Params, ParamError> {
        if let Some(name) = given.0.keys().find(|name| self.params.iter().all(|param| !param.matches(name))) {
            let known = match self.params.as_slice() {
                [] => "none".into(),
                params => params.iter().map(|param| param.name).collect::<Vec<_>>().join(", "),
            };
            return Err(ParamError::Unknown { kind: self.name, name: name.clone(), known });
        }
        let mut complete = Params::default();
        for param in &self.params {
            if param.prefix().is_none() {
                complete.0.insert(param.name.into(), param.domain.default());
            }
            for (name, value) in given.0.iter().filter(|(name, _)| param.matches(name)) {
                let value = param.domain.accept(value).ok_or_else(|| ParamError::Value {
                    kind: self.name,
                    name: param.name,
                    wanted: param.domain.describe(),
                    given: value.to_string(),
                })?;
                complete.0.insert(name.clone(), value);
            }
        }
        Ok(complete)
    }
}
