//! The typed parameters of a workflow.

use alloc::{
    collections::BTreeMap,
    format,
    string::{String, ToString},
    vec::Vec,
};

use chrono::NaiveDate;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{expression::Type, nesting};

/// The maximum size as JSON of a run's parameters, and of its event.
pub const MAX_INPUT_BYTES: usize = 32 << 10;

/// The type of a parameter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum ParameterType {
    /// Any text.
    String,
    /// A 64-bit integer.
    Integer,
    /// A number.
    Float,
    /// `true` or `false`.
    Boolean,
    /// A date as `YYYY-MM-DD`.
    Date,
    /// A list of strings, numbers or booleans. As text, it is JSON or separated by commas.
    List,
}

impl ParameterType {
    /// Returns the name used in definitions.
    pub fn name(self) -> &'static str {
        match self {
            Self::String => "string",
            Self::Integer => "integer",
            Self::Float => "float",
            Self::Boolean => "boolean",
            Self::Date => "date",
            Self::List => "list",
        }
    }

    /// Returns the type that the parameter has in expressions.
    pub fn in_expressions(self) -> Type {
        match self {
            Self::String | Self::Date => Type::String,
            Self::Integer => Type::Integer,
            Self::Float => Type::Float,
            Self::Boolean => Type::Boolean,
            Self::List => Type::List(Type::Any.into()),
        }
    }

    /// Converts a value of this type, or its text.
    fn convert(self, value: &Value) -> Option<Value> {
        let parsed = value.as_str().and_then(|text| serde_json::from_str::<Value>(text).ok());
        let typed = parsed.as_ref().unwrap_or(value);
        match self {
            Self::String => value.as_str().map(Value::from),
            Self::Integer => typed.as_i64().map(Value::from),
            Self::Float => typed.as_f64().map(Value::from),
            Self::Boolean => typed.as_bool().map(Value::from),
            Self::Date => value.as_str()?.parse::<NaiveDate>().ok().map(|date| date.to_string().into()),
            Self::List if typed.is_array() => (nesting(typed) == 1).then(|| typed.clone()),
            Self::List => {
                Some(value.as_str()?.split(',').map(str::trim).filter(|item| !item.is_empty()).collect())
            }
        }
    }
}

/// The declaration of a parameter.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(rename = "WorkflowParameter"))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Parameter {
    /// The type.
    pub r#type: ParameterType,
    /// The value for runs that give none. Without it, the parameter is required.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<Value>,
    /// The help text.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The only values allowed, if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub choices: Vec<Value>,
}

/// The reason why a run's parameters are invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ParameterError(String);

impl Parameter {
    /// Checks a value for the parameter `name`, and converts it to the parameter's type.
    pub fn accept(&self, name: &str, value: &Value) -> Result<Value, ParameterError> {
        let invalid = |expected: String| {
            let shown: String = value.to_string().chars().take(80).collect();
            ParameterError(format!("the parameter '{name}' must be {expected}, not {shown}"))
        };
        let converted = self.r#type.convert(value).ok_or_else(|| {
            let form = if self.r#type == ParameterType::Date { " (YYYY-MM-DD)" } else { "" };
            invalid(format!("of type {}{form}", self.r#type.name()))
        })?;
        let is_chosen = |choice| self.r#type.convert(choice).as_ref() == Some(&converted);
        if !self.choices.is_empty() && !self.choices.iter().any(is_chosen) {
            return Err(invalid(format!("one of {}", Value::from(self.choices.clone()))));
        }
        Ok(converted)
    }
}

/// Returns the value of every declared parameter, from `given` or else from its default.
pub fn resolve_parameters(
    declared: &BTreeMap<String, Parameter>,
    given: &BTreeMap<String, Value>,
) -> Result<BTreeMap<String, Value>, ParameterError> {
    if serde_json::to_vec(given).is_ok_and(|json| json.len() > MAX_INPUT_BYTES) {
        return Err(ParameterError(format!(
            "the parameters may have at most {MAX_INPUT_BYTES} bytes as JSON"
        )));
    }
    if let Some(unknown) = given.keys().find(|name| !declared.contains_key(*name)) {
        let names: Vec<&str> = declared.keys().map(String::as_str).collect();
        let known = if names.is_empty() { "none".into() } else { names.join(", ") };
        return Err(ParameterError(format!("the workflow has no parameter '{unknown}'; it has {known}")));
    }
    let resolve = |(name, parameter): (&String, &Parameter)| {
        let value = given.get(name).or(parameter.default.as_ref());
        let value = value
            .ok_or_else(|| ParameterError(format!("the parameter '{name}' has no default: give a value")))?;
        Ok((name.clone(), parameter.accept(name, value)?))
    };
    declared.iter().map(resolve).collect()
}
