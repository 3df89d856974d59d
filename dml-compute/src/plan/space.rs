//! The search spaces of a study, as a request states them.

use std::{collections::BTreeMap, str::FromStr};

use dml_core::{Dimension, Params, Space, Value};
use serde::{Deserialize, Serialize};

use super::{Range, SearchDomain};

/// An algorithm and its search space.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
