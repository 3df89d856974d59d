//! TOML or JSON text as a value, with the position of each of its parts.

use std::{collections::BTreeMap, fmt::Display, ops::Range};

use dml_core::workflow::{MAX_NESTING, MAX_SOURCE_BYTES};
use dml_net_protocol::view::DefinitionError;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, value::RawValue};
use toml::{Spanned, de::DeValue};

use crate::{registry::ArgumentError, template::Path};

/// The number of errors after which checking reports no more.
const MAX_ERRORS: usize = 50;

/// A source text, and the errors that have been found in it.
pub(super) struct Document<'a> {
    source: &'a str,
    /// For each value, the start of its key, if known, and its own extent.
    positions: BTreeMap<Path, (usize, Range<usize>)>,
    pub(super) errors: Vec<DefinitionError>,
}

/// Returns the path of a value below `parent`.
pub(super) fn child(parent: &[String], keys: impl IntoIterator<Item = impl ToString>) -> Path {
    parent.iter().cloned().chain(keys.into_iter().map(|key| key.to_string())).collect()
}

/// Returns the path at which deserialization failed.
pub(super) fn error_path(error: &ArgumentError) -> Path {
    let keys = error.path().iter().filter_map(|segment| match segment {
        serde_path_to_error::Segment::Seq { index } => Some(index.to_string()),
        serde_path_to_error::Segment::Map { key } | serde_path_to_error::Segment::Enum { variant: key } => {
            Some(key.clone())
        }
        serde_path_to_error::Segment::Unknown => None,
    });
    keys.collect()
}

impl<'a> Document<'a> {
    pub(super) fn new(source: &'a str) -> Self {
        // Editors on Windows write a byte order mark.
        Self { source: source.trim_start_matches('\u{feff}'), positions: BTreeMap::new(), errors: Vec::new() }
    }

    /// Parses the source. Returns `None` after reporting an error.
    pub(super) fn parse(&mut self) -> Option<Value> {
        let source = self.source;
        let parsed = if source.len() > MAX_SOURCE_BYTES - 3 {
            Err((0, format!("a definition may have at most {} KiB", MAX_SOURCE_BYTES >> 10)))
        } else if source.trim_start().starts_with('{') {
            let root = serde_json::from_str(source).map_err(|error| json_error(source, &error));
            root.and_then(|root| self.json(Path::new(), root))
        } else {
            let root = toml::de::DeTable::parse(source);
            let root = root
                .map_err(|error| (error.span().map_or(0, |span| span.start), error.message().to_string()));
            root.and_then(|root| {
                self.toml(Path::new(), 0, &Spanned::new(0..0, DeValue::Table(root.into_inner())))
            })
        };
        parsed.map_err(|(offset, message)| self.error_at(offset, message)).ok()
    }

    fn record(&mut self, path: &Path, key: usize, span: Range<usize>) -> Result<(), (usize, String)> {
        if path.len() > MAX_NESTING {
            return Err((span.start, format!("values may be nested at most {MAX_NESTING} levels deep")));
        }
        self.positions.insert(path.clone(), (key, span));
        Ok(())
    }

    fn json(&mut self, path: Path, raw: &'a RawValue) -> Result<Value, (usize, String)> {
        // A raw value borrows from the source, so its address is its position.
        let text = raw.get();
        let start = text.as_ptr().addr() - self.source.as_ptr().addr();
        self.record(&path, start, start..start + text.len())?;
        let invalid = |error: serde_json::Error| (start, json_error(text, &error).1);
        Ok(if text.starts_with('{') {
            let mut fields = Map::new();
            for (key, field) in serde_json::from_str::<BTreeMap<String, &RawValue>>(text).map_err(invalid)? {
                let value = self.json(child(&path, [&key]), field)?;
                fields.insert(key, value);
            }
            fields.into()
        } else if text.starts_with('[') {
            let items =
                serde_json::from_str::<Vec<&RawValue>>(text).map_err(invalid)?.into_iter().enumerate();
            items.map(|(index, item)| self.json(child(&path, [index]), item)).collect::<Result<_, _>>()?
        } else {
            serde_json::from_str(text).map_err(invalid)?
        })
    }

    fn toml(&mut self, path: Path, key: usize, value: &Spanned<DeValue>) -> Result<Value, (usize, String)> {
        self.record(&path, key, value.span())?;
        let out_of_range = || (value.span().start, "this number is out of range".to_string());
        Ok(match value.get_ref() {
            DeValue::String(text) => text.as_ref().into(),
            DeValue::Integer(number) => {
                i64::from_str_radix(number.as_str(), number.radix()).map_err(|_| out_of_range())?.into()
            }
            DeValue::Float(number) => number
                .as_str()
                .parse()
                .ok()
                .filter(|number: &f64| number.is_finite())
                .ok_or_else(out_of_range)?
                .into(),
            DeValue::Boolean(value) => (*value).into(),
            DeValue::Datetime(time) => time.to_string().into(),
            DeValue::Array(items) => {
                let items = items.iter().enumerate();
                items
                    .map(|(index, item)| self.toml(child(&path, [index]), item.span().start, item))
                    .collect::<Result<_, _>>()?
            }
            DeValue::Table(table) => {
                let mut fields = Map::new();
                for (key, field) in table {
                    let value = self.toml(child(&path, [key.get_ref()]), key.span().start, field)?;
                    fields.insert(key.get_ref().to_string(), value);
                }
                fields.into()
            }
        })
    }

    /// Returns the position of a value, or of the nearest one that contains it.
    fn position(&self, path: &[String]) -> (usize, Range<usize>) {
        (0..=path.len())
            .rev()
            .find_map(|length| self.positions.get(&path[..length]))
            .cloned()
            .unwrap_or((0, 0..0))
    }

    /// Returns the offset at which a value is declared.
    pub(super) fn offset(&self, path: &[String]) -> usize {
        self.position(path).0
    }

    /// Reports an error in a value.
    pub(super) fn error(&mut self, path: &[String], message: impl Display) {
        self.error_at(self.offset(path), message);
    }

    /// Reports an error at `offset` in `fragment`, which is part of a string.
    pub(super) fn error_in(&mut self, path: &[String], fragment: &str, offset: usize, message: impl Display) {
        let (_, span) = self.position(path);
        // Escape sequences can keep the fragment from appearing literally.
        let found = self.source.get(span.clone()).and_then(|written| written.find(fragment));
        self.error_at(span.start + found.map_or(0, |start| start + offset), message);
    }

    fn error_at(&mut self, offset: usize, message: impl Display) {
        let before = &self.source[..self.source.floor_char_boundary(offset)];
        let line = before.matches('\n').count() + 1;
        let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
        if self.errors.len() < MAX_ERRORS {
            self.errors.push(DefinitionError { line, column, message: message.to_string() });
        }
    }

    /// Converts the value at `path`. Returns `None` after reporting an error.
    pub(super) fn decode<T: DeserializeOwned>(&mut self, path: &[String], value: &Value) -> Option<T> {
        serde_path_to_error::deserialize(value)
            .map_err(|error| self.error(&child(path, error_path(&error)), error.inner()))
            .ok()
    }
}

/// Returns the offset of a syntax error, and its message without the position.
fn json_error(text: &str, error: &serde_json::Error) -> (usize, String) {
    let line_start: usize =
        text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
    let message = error.to_string();
    let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
    (line_start + error.column().saturating_sub(1), message.into())
}
