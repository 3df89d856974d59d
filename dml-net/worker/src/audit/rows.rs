//! Events as the rows of a stream. A column that is added later reads as missing in earlier rows.

use std::{collections::BTreeMap, sync::Arc};

use arrow_array::{
    Array, ArrayRef, Int64Array, RecordBatch, StringArray,
    cast::AsArray,
    types::{Int64Type, TimestampMillisecondType},
};
use dml_net_protocol::{
    format::abbreviate,
    view::{AuditEvent, AuditOutcome},
};

use crate::streams::{DROPPED_COLUMN, TIME_COLUMN};

/// The maximum length of a stored string, in characters.
const MAX_CHARS: usize = 1200;

/// The same, for a request without a valid credential.
const MAX_ANONYMOUS_CHARS: usize = 100;

/// Removes the tokens from a string, as when one was given in place of its label, and shortens IDs.
pub fn sanitize(text: &str) -> String {
    let hex_digits = |text: &str| text.bytes().take_while(u8::is_ascii_hexdigit).count();
    let token = text.match_indices("dml_").find(|(at, prefix)| hex_digits(&text[at + prefix.len()..]) >= 32);
    let jwt = text.find("eyJ").filter(|_| text.contains(".eyJ"));
    let secret = token.map(|(at, _)| at).into_iter().chain(jwt).min();
    let mut clean = String::new();
    let mut rest = &text[..secret.unwrap_or(text.len())];
    while let Some(first) = rest.chars().next() {
        let (word, after) = rest.split_at(hex_digits(rest).max(first.len_utf8()));
        clean.push_str(if word.len() == 64 { &word[..12] } else { word });
        rest = after;
    }
    clean + secret.map_or("", |_| "[redacted]")
}

pub(super) fn encode(event: &AuditEvent) -> RecordBatch {
    let limit = if event.user.is_some() { MAX_CHARS } else { MAX_ANONYMOUS_CHARS };
    let clean = |text: &str| abbreviate(&sanitize(text), limit);
    let raw = |value: Option<String>| {
        let mut values = StringArray::from(vec![value]);
        values.shrink_to_fit();
        Arc::new(values) as ArrayRef
    };
    let text = |value: Option<&str>| raw(value.map(clean));
    let integer = |value: Option<i64>| Arc::new(Int64Array::from(vec![value])) as ArrayRef;
    let details: BTreeMap<_, _> = event.details.iter().map(|(name, value)| (name, clean(value))).collect();
    let columns = [
        ("owner", text(event.owner.as_deref())),
        ("user", text(event.user.as_deref())),
        ("credential", text(event.credential.as_deref())),
        ("address", text(event.address.as_deref())),
        ("via", text(Some(event.via.as_str()))),
        ("action", text(Some(event.action.as_str()))),
        ("resource", text(event.resource.as_deref())),
        ("details", raw(serde_json::to_string(&details).ok())),
        ("outcome", text(Some(event.outcome.name()))),
        ("status", integer(event.status.map(i64::from))),
        ("code", text(event.code.as_deref())),
        ("count", integer(Some(event.count.max(1) as i64))),
    ];
    RecordBatch::try_from_iter_with_nullable(columns.map(|(name, values)| (name, values, true)))
        .expect("each column has one value")
}

/// A batch of the audit trail.
pub struct EventRows<'a>(pub &'a RecordBatch);

impl EventRows<'_> {
    /// Returns the field of an event that has this name, without decoding the others.
    pub fn text(&self, name: &str, row: usize) -> Option<&str> {
        let values = self.0.column_by_name(name)?.as_string_opt::<i32>()?;
        values.is_valid(row).then(|| values.value(row))
    }

    /// Returns the details of an event.
    pub fn details(&self, row: usize) -> BTreeMap<String, String> {
        self.text("details", row).and_then(|json| serde_json::from_str(json).ok()).unwrap_or_default()
    }

    /// Decodes an event.
    pub fn event(&self, row: usize) -> AuditEvent {
        let text = |name: &str| self.text(name, row).map(String::from);
        let integer = |name: &str| {
            let values = self.0.column_by_name(name)?.as_primitive_opt::<Int64Type>()?;
            values.is_valid(row).then(|| values.value(row) as u64)
        };
        AuditEvent {
            time_ms: self.0[TIME_COLUMN].as_primitive::<TimestampMillisecondType>().value(row) as u64,
            owner: text("owner"),
            user: text("user"),
            credential: text("credential"),
            address: text("address"),
            via: text("via").unwrap_or_default(),
            action: text("action").unwrap_or_default(),
            resource: text("resource"),
            details: self.details(row),
            outcome: self.text("outcome", row).and_then(AuditOutcome::from_name).unwrap_or_default(),
            status: integer("status").map(|status| status as u16),
            code: text("code"),
            count: integer("count").unwrap_or(1),
            dropped: integer(DROPPED_COLUMN).unwrap_or(0),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_removed_and_names_are_kept() {
        let digits = "0123456789abcdef".repeat(4);
        assert_eq!(sanitize(&format!("/x/dml_{digits}")), "/x/[redacted]");
        assert_eq!(sanitize(&format!("%20dml_{digits}")), "%20[redacted]");
        assert_eq!(sanitize("eyJhbGc.eyJzdWI.c2ln"), "[redacted]");
        assert_eq!(sanitize(&format!("{digits}/ridge")), "0123456789ab/ridge");
        assert_eq!(sanitize("dml_data/café-2026.csv"), "dml_data/café-2026.csv");
    }
}
