//! The events of the audit trail, and searches of them.

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::format::counted;

/// A change, an attempt at one, or a refusal of access.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEvent {
    /// The end of the request in the cluster's time, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// The owner for which the user acted.
    pub owner: Option<String>,
    /// The token's label, or the name of the certificate, person or workflow. Null without a valid credential.
    pub user: Option<String>,
    /// What the user presented: `token:ID`, `certificate:NAME` or `oidc:SUBJECT`.
    pub credential: Option<String>,
    /// The IP address of the connection.
    pub address: Option<String>,
    /// The source of the request, such as `api`, `console`, `workflow` or `cleanup`.
    pub via: String,
    /// The method and route, such as `DELETE /v1/datasets/{id}`. It is `*` for requests that were only counted.
    pub action: String,
    /// The name or short ID of the resource.
    pub resource: Option<String>,
    /// Further names, IDs and versions.
    pub details: BTreeMap<String, String>,
    /// How the request ended.
    pub outcome: AuditOutcome,
    /// The HTTP status of the response.
    pub status: Option<u16>,
    /// The error code of the response.
    pub code: Option<String>,
    /// The number of requests that the event stands for.
    pub count: u64,
    /// The number of events around this one that the worker lost, because it could not store them for too long.
    pub dropped: u64,
}

impl AuditEvent {
    /// Describes the fields that a table has no column for.
    #[doc(hidden)]
    pub fn remarks(&self) -> String {
        let mut parts = Vec::from_iter(self.code.clone());
        parts.extend(self.details.iter().map(|(name, value)| format!("{name}={value}")));
        parts.extend((self.action == "*").then(|| counted(self.count, "more request")));
        parts.extend(
            (self.dropped > 0).then(|| format!("{} lost around this one", counted(self.dropped, "event"))),
        );
        parts.join(", ")
    }
}

/// How an audited request ended.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum AuditOutcome {
    /// The request was performed.
    Succeeded,
    /// The user lacked a valid credential or the right.
    Refused,
    /// The request was invalid, or conflicted with the cluster's state or limits.
    Failed,
    /// The client disconnected or a node failed, so the change may have taken effect.
    #[default]
    Unknown,
}

impl AuditOutcome {
    /// All outcomes.
    pub const ALL: &'static [Self] = &[Self::Succeeded, Self::Refused, Self::Failed, Self::Unknown];

    /// Returns the name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Refused => "refused",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }

    /// Returns the outcome of a request whose response has this HTTP status.
    #[doc(hidden)]
    pub fn of_status(status: u16) -> Self {
        match status {
            ..=399 => Self::Succeeded,
            401 | 403 => Self::Refused,
            _ if status < 500 || status == 507 => Self::Failed,
            _ => Self::Unknown,
        }
    }

    /// Returns the outcome that has this [name](Self::name).
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|outcome| outcome.name() == name)
    }
}

/// A search of the audit trail. An event must match all fields that are set.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditQuery {
    /// The earliest time: an age such as `7d`, a date in UTC, or an RFC 3339 time.
    pub since: Option<String>,
    /// The latest time, in the same forms.
    pub until: Option<String>,
    /// The user's owner.
    pub owner: Option<String>,
    /// The user's name, credential or address.
    pub user: Option<String>,
    /// Words that the action contains, ignoring case, such as `delete datasets`.
    pub action: Option<String>,
    /// A part of the name or ID of the resource, or of a detail.
    pub resource: Option<String>,
    /// The outcome.
    pub outcome: Option<AuditOutcome>,
    /// The maximum number of events, from 1 to 1000. Defaults to 50.
    pub limit: Option<usize>,
    /// The [`Page::next_cursor`](super::Page::next_cursor) of the previous page.
    pub cursor: Option<String>,
}

/// Formats the parameters as a query string, including the leading `?` if there are any.
impl fmt::Display for AuditQuery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limit = self.limit.map(|limit| limit.to_string());
        let outcome = self.outcome.map(|outcome| outcome.name().to_string());
        let fields = [
            ("since", &self.since),
            ("until", &self.until),
            ("owner", &self.owner),
            ("user", &self.user),
            ("action", &self.action),
            ("resource", &self.resource),
            ("outcome", &outcome),
            ("limit", &limit),
            ("cursor", &self.cursor),
        ];
        let pairs = fields.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?)));
        f.write_str(&crate::routes::query(pairs))
    }
}
