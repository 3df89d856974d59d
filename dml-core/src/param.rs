//! Hyperparameters, sorted by name so that equal sets have equal digests.

use alloc::{
    collections::BTreeMap,
    string::{String, ToString},
};
use core::fmt;

use serde::{Deserialize, Serialize};

/// The value of a hyperparameter.
#[derive(Debug, Clone, PartialEq, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(untagged)]
pub enum Value {
    /// `true` or `false`.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// A finite floating-point number.
    Float(f64),
    /// A string that selects one of several choices.
    Text(String),
}

impl Value {
    /// Parses `text` as the first type that fits: boolean, integer, float or string. Returns `None` for a non-finite
    /// number.
    pub fn parse(text: &str) -> Option<Self> {
        match (text.parse(), text.parse(), text.parse::<f64>()) {
            (Ok(flag), _, _) => Some(Self::Bool(flag)),
            (_, Ok(integer), _) => Some(Self::Int(integer)),
            (_, _, Ok(number)) => number.is_finite().then_some(Self::Float(number)),
            (_, _, Err(_)) => Some(Self::Text(text.into())),
        }
    }
}

macro_rules! value_from {
    ($variant:ident: $($source:ty),*) => {$(
        impl From<$source> for Value {
            fn from(value: $source) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}
value_from!(Bool: bool);
value_from!(Int: i8, i16, i32, i64, u8, u16, u32);
value_from!(Float: f32, f64);
value_from!(Text: &str, String);

impl From<u64> for Value {
    /// Converts an integer. One above `i64::MAX` becomes a string, so that it stays exact.
    fn from(value: u64) -> Self {
        i64::try_from(value).map_or_else(|_| Self::Text(value.to_string()), Self::Int)
    }
}

impl From<usize> for Value {
    fn from(value: usize) -> Self {
        Self::from(value as u64)
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bool(v) => v.fmt(f),
            Self::Int(v) => v.fmt(f),
            Self::Float(v) => v.fmt(f),
            Self::Text(v) => v.fmt(f),
        }
    }
}

/// Hyperparameters by name. In a validated job, defaults are filled in and each value has the type that the algorithm
/// declares.
#[derive(Debug, Clone, Default, PartialEq, PartialOrd, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct Params(pub BTreeMap<String, Value>);

impl Params {
    pub(crate) const EMPTY: &Self = &Self(BTreeMap::new());

    /// Returns the numeric hyperparameter `name`, or NaN if it is missing, which cannot happen in a validated job.
    pub fn float(&self, name: &str) -> f64 {
        match self.0.get(name) {
            Some(Value::Float(v)) => *v,
            Some(Value::Int(v)) => *v as f64,
            Some(Value::Bool(_) | Value::Text(_)) | None => f64::NAN,
        }
    }

    /// Returns the integer hyperparameter `name`, or 0 if it is missing, which cannot happen in a validated job.
    pub fn int(&self, name: &str) -> i64 {
        match self.0.get(name) {
            Some(Value::Int(v)) => *v,
            Some(Value::Bool(_) | Value::Float(_) | Value::Text(_)) | None => 0,
        }
    }

    /// Returns the boolean hyperparameter `name`, or `false` if it is missing.
    pub fn bool(&self, name: &str) -> bool {
        matches!(self.0.get(name), Some(Value::Bool(true)))
    }

    /// Returns the string hyperparameter `name`, or an empty string if it is missing.
    pub fn text(&self, name: &str) -> &str {
        match self.0.get(name) {
            Some(Value::Text(v)) => v,
            Some(Value::Bool(_) | Value::Int(_) | Value::Float(_)) | None => "",
        }
    }
}
