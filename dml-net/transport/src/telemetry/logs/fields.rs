//! Collects the message and the fields of a `tracing` event or span.

use std::fmt::{Debug, Write};

use tracing::field::{Field, Visit};

/// The formatted fields of an event or a span. Fill it by passing it to their `record` method.
#[derive(Debug, Default)]
pub struct LogFields {
    message: String,
    fields: Vec<FieldValue>,
}

#[derive(Debug)]
struct FieldValue {
    name: &'static str,
    value: String,
    /// True if the value was recorded as a string, which the text format quotes.
    is_string: bool,
}

impl LogFields {
    pub(super) fn message(&self) -> &str {
        &self.message
    }

    /// Returns the names and values. The trace ID is omitted, because a log line has its own key for it.
    pub(super) fn values(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let fields = self.fields.iter().filter(|field| field.name != "trace");
        fields.map(|field| (field.name, field.value.as_str()))
    }

    /// Returns the message, followed by `name=value` for each field.
    pub(super) fn to_text(&self) -> String {
        let mut text = self.message.clone();
        for FieldValue { name, value, is_string } in &self.fields {
            // Writing to a `String` cannot fail.
            let _ =
                if *is_string { write!(text, " {name}={value:?}") } else { write!(text, " {name}={value}") };
        }
        text
    }

    fn insert(&mut self, field: &Field, value: String, is_string: bool) {
        match field.name() {
            "message" => self.message = value,
            name => self.fields.push(FieldValue { name, value, is_string }),
        }
    }
}

impl Visit for LogFields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.insert(field, format!("{value:?}"), false);
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.insert(field, value.into(), true);
    }
}
