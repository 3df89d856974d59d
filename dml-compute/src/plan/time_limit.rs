//! The time limit of a request, and its JSON form.

use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

const DAY: u64 = 86_400;
const MAX: Duration = Duration::from_secs(365 * DAY);
const EXPECTED: &str =
    "time_limit must be a number of seconds or a duration such as \"10m\", from 0 to 365 days";

/// The time after which the best training that has finished is delivered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TimeLimit(Duration);

impl TimeLimit {
    /// Creates a limit, which is at most 365 days.
    pub fn new(duration: Duration) -> Self {
        Self(duration.min(MAX))
    }

    /// Returns the limit as a duration.
    pub fn duration(self) -> Duration {
        self.0
    }
}

impl Serialize for TimeLimit {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_f64(self.0.as_secs_f64())
    }
}

impl<'de> Deserialize<'de> for TimeLimit {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let value = serde_json::Value::deserialize(deserializer)?;
        let seconds = value.as_f64().or_else(|| parse_seconds(value.as_str()?));
        let duration = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
        duration.filter(|duration| *duration <= MAX).map(Self).ok_or_else(|| D::Error::custom(EXPECTED))
    }
}

fn parse_seconds(text: &str) -> Option<f64> {
    let units = [('s', 1), ('m', 60), ('h', 3600), ('d', DAY)];
    let (count, seconds) =
        units.into_iter().find_map(|(unit, seconds)| Some((text.strip_suffix(unit)?, seconds)))?;
    Some(count.parse::<f64>().ok()? * seconds as f64)
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for TimeLimit {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        "TimeLimit".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({
            "description": "A number of seconds, or a duration such as `90s` or `10m`.",
            "anyOf": [
                { "type": "number", "minimum": 0, "maximum": MAX.as_secs() },
                { "type": "string" },
            ],
        })
    }
}
