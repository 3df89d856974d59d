//! JSON as Python clients write it: with `NaN` and `Infinity`, and with keys whose order matters.

use std::{borrow::Cow, fmt};

use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{MapAccess, SeqAccess, Visitor},
};

use super::body::too_large;

/// Maximum number of values in a JSON body, and of cells in a table. A [`Datum`] takes 32 bytes.
pub(crate) const MAX_VALUES: usize = 4_000_000;

/// Maximum number of characters of a client's string that an error message repeats.
const MAX_QUOTED_CHARS: usize = 60;

/// Python's literals for non-finite numbers, and the standard JSON that replaces them.
const NON_FINITE: [(&str, &str); 3] =
    [("NaN", "null"), ("Infinity", "\"Infinity\""), ("-Infinity", "\"-Infinity\"")];

/// A JSON value, or an element of a tensor. Unlike `serde_json::Value`, it borrows strings and keeps keys in order.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) enum Datum<'a> {
    #[default]
    Null,
    Bool(bool),
    Integer(i64),
    /// An integer above `i64::MAX`.
    Unsigned(u64),
    Float(f64),
    Text(Cow<'a, str>),
    Array(Vec<Datum<'a>>),
    Object(Vec<(Cow<'a, str>, Datum<'a>)>),
}

impl Datum<'_> {
    /// Returns the value of a number.
    pub(crate) fn as_f64(&self) -> Option<f64> {
        match self {
            Self::Integer(value) => Some(*value as f64),
            Self::Unsigned(value) => Some(*value as f64),
            Self::Float(value) => Some(*value),
            Self::Null | Self::Bool(_) | Self::Text(_) | Self::Array(_) | Self::Object(_) => None,
        }
    }

    /// Returns the lengths of this array, of its first element, and so on. A scalar has none.
    pub(crate) fn shape(&self) -> Vec<usize> {
        let mut shape = Vec::new();
        let mut next = Some(self);
        while let Some(Self::Array(items)) = next {
            shape.push(items.len());
            next = items.first();
        }
        shape
    }

    /// Returns a short description for an error message.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Null => "null".into(),
            Self::Bool(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Unsigned(value) => value.to_string(),
            Self::Float(value) => format!("{value:?}"),
            Self::Text(text) => quote(text),
            Self::Array(items) => format!("an array of length {}", items.len()),
            Self::Object(_) => "an object".into(),
        }
    }
}

impl From<u64> for Datum<'_> {
    fn from(value: u64) -> Self {
        i64::try_from(value).map_or(Self::Unsigned(value), Self::Integer)
    }
}

/// Quotes a client's string for an error message, shortened and with control characters escaped.
pub(crate) fn quote(text: &str) -> String {
    let start: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    let ellipsis = if start.len() < text.len() { "…" } else { "" };
    format!("'{}{ellipsis}'", start.escape_debug())
}

/// A body that is ready to parse: its non-finite literals are replaced, and it has at most [`MAX_VALUES`] values.
pub(crate) struct JsonText<'a>(Cow<'a, [u8]>);

impl<'a> JsonText<'a> {
    pub(crate) fn new(body: &'a [u8]) -> Result<Self, Problem> {
        let mut rewritten = Vec::new();
        let mut copied = 0;
        let mut values = 0;
        let mut at = 0;
        while let Some(byte) = body.get(at) {
            let mut len = 1;
            match byte {
                b'"' => len = string_len(&body[at..]),
                // Every value but the outermost follows one of these, possibly after its key.
                b',' | b'[' | b'{' => values += 1,
                b'N' | b'I' | b'-' => {
                    let found =
                        NON_FINITE.iter().find(|(literal, _)| body[at..].starts_with(literal.as_bytes()));
                    if let Some((literal, replacement)) = found {
                        rewritten.extend_from_slice(&body[copied..at]);
                        rewritten.extend_from_slice(replacement.as_bytes());
                        len = literal.len();
                        copied = at + len;
                    }
                }
                _ => {}
            }
            at += len;
        }
        if values > MAX_VALUES {
            return Err(too_large(&format!("the body has more than {MAX_VALUES} JSON values")));
        }
        if copied == 0 {
            return Ok(Self(body.into()));
        }
        rewritten.extend_from_slice(&body[copied..]);
        Ok(Self(rewritten.into()))
    }

    /// Parses the body, which may be nested 127 levels deep. An error ends with `shape`, an example of a valid body.
    pub(crate) fn parse<'s, T: Deserialize<'s>>(&'s self, shape: &str) -> Result<T, Problem> {
        serde_json::from_slice(&self.0).map_err(|error| json_problem(&error, shape))
    }
}

/// Returns the length of the JSON string at the start of `text`, with its quotes.
fn string_len(text: &[u8]) -> usize {
    let mut at = 1;
    while let Some(offset) = text.get(at..).and_then(|rest| memchr::memchr2(b'"', b'\\', rest)) {
        at += offset;
        if text[at] == b'"' {
            return at + 1;
        }
        at += 2;
    }
    text.len()
}

impl Serialize for Datum<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Null => serializer.serialize_unit(),
            Self::Bool(value) => serializer.serialize_bool(*value),
            Self::Integer(value) => serializer.serialize_i64(*value),
            Self::Unsigned(value) => serializer.serialize_u64(*value),
            Self::Float(value) => serializer.serialize_f64(*value),
            Self::Text(text) => serializer.serialize_str(text),
            Self::Array(items) => serializer.collect_seq(items),
            Self::Object(fields) => serializer.collect_map(fields.iter().map(|(key, value)| (key, value))),
        }
    }
}

impl<'de> Deserialize<'de> for Datum<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(DatumVisitor)
    }
}

struct DatumVisitor;

impl<'de> Visitor<'de> for DatumVisitor {
    type Value = Datum<'de>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(Datum::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Self::Value, E> {
        Ok(Datum::Bool(value))
    }

    fn visit_i64<E>(self, value: i64) -> Result<Self::Value, E> {
        Ok(Datum::Integer(value))
    }

    fn visit_u64<E>(self, value: u64) -> Result<Self::Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Self::Value, E> {
        Ok(Datum::Float(value))
    }

    fn visit_borrowed_str<E>(self, text: &'de str) -> Result<Self::Value, E> {
        Ok(Datum::Text(text.into()))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Datum::Text(text.to_owned().into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = seq.next_element()? {
            items.push(item);
        }
        // Spare capacity would quadruple the memory of a body that consists of short arrays.
        items.shrink_to_fit();
        Ok(Datum::Array(items))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        #[derive(Deserialize)]
        struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

        let mut fields = Vec::new();
        while let Some((Key(key), value)) = map.next_entry()? {
            fields.push((key, value));
        }
        fields.shrink_to_fit();
        Ok(Datum::Object(fields))
    }
}

/// Converts an error in parsing a body. `shape` shows what the body should look like.
pub(crate) fn json_problem(error: &serde_json::Error, shape: &str) -> Problem {
    let detail = format!("{error}; expected {shape}");
    if error.is_data() {
        Problem::of(ErrorCode::BadField, detail)
    } else {
        Problem::of(ErrorCode::BadJson, detail)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn round_trip(body: &str) -> Result<String, Problem> {
        let text = JsonText::new(body.as_bytes())?;
        Ok(serde_json::to_string(&text.parse::<Datum>("anything")?).unwrap())
    }

    #[test]
    fn non_finite_literals_are_replaced_outside_strings() {
        let body = r#"{"z": [NaN, -Infinity, -1, Infinity], "NaN": "\" NaN \\", "a": NaN}"#;
        let expected = r#"{"z":[null,"-Infinity",-1,"Infinity"],"NaN":"\" NaN \\","a":null}"#;
        assert_eq!(round_trip(body).unwrap(), expected);
    }

    #[test]
    fn malformed_and_deeply_nested_bodies_are_rejected() {
        for body in ["", "[NaNa]", "\"\\", "[\"NaN", &"[".repeat(100_000)] {
            assert_eq!(round_trip(body).unwrap_err().code, "bad-json");
        }
    }
}
