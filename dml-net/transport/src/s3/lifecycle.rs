//! The effect of a bucket's lifecycle rules on an object, which the response to `HEAD` states.

use chrono::{DateTime, Utc};
use hyper::HeaderMap;
use object_store::{Attribute, GetResult};

/// The headers to read, and the user metadata under which they pass through `object_store`.
const HEADERS: [(&str, &str); 3] = [
    ("x-amz-expiration", "x-amz-meta-dml-expiration"),
    ("x-amz-storage-class", "x-amz-meta-dml-class"),
    ("x-amz-archive-status", "x-amz-meta-dml-archive"),
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Lifecycle {
    /// No rule is known to apply.
    Kept,
    /// A rule will delete it.
    Expires,
    /// The same, and over half of its time has passed.
    ExpiresSoon,
    /// It cannot be read without a request to restore it.
    Archived,
}

impl Lifecycle {
    pub(crate) fn of(object: &GetResult) -> Self {
        let value = |name: &'static str| {
            object.attributes.get(&Attribute::Metadata(name.into())).map(|value| &**value)
        };
        if value("dml-archive").is_some() || matches!(value("dml-class"), Some("GLACIER" | "DEEP_ARCHIVE")) {
            return Self::Archived;
        }
        let Some(expiration) = value("dml-expiration") else { return Self::Kept };
        // The header reads `expiry-date="Fri, 21 Dec 2012 00:00:00 GMT", rule-id="…"`.
        let date = expiration.split_once("expiry-date=\"").and_then(|(_, rest)| rest.split('"').next());
        let expiry = date.and_then(|date| DateTime::parse_from_rfc2822(date).ok());
        let now = DateTime::<Utc>::from(std::time::SystemTime::now());
        match expiry {
            Some(expiry) if expiry.to_utc() - now > now - object.meta.last_modified => Self::Expires,
            _ => Self::ExpiresSoon,
        }
    }
}

pub(super) fn expose(headers: &mut HeaderMap) {
    for (header, metadata) in HEADERS {
        if let Some(value) = headers.get(header).cloned() {
            headers.insert(metadata, value);
        }
    }
}
