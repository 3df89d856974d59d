//! Searching the audit trail.

use dml_core::{ErrorCode, Scope, stream::Position};
use dml_net_protocol::{
    calendar::parse_time,
    compile_once,
    format::{abbreviate, parse_duration},
    problem::Problem,
    view::{AuditEvent, AuditQuery, Page, Paging},
};
use dml_net_worker::{
    audit::{EventRows, sanitize},
    streams::{Selection, now_ms, positions},
};

use crate::{
    Requester, Services,
    pagination::{bad_cursor, check_limit},
};

#[compile_once]
impl Services {
    /// Returns a page of the events that match a query, newest first.
    ///
    /// Only administrators may search, because a refusal shows that another owner's resource exists.
    pub async fn audit(&self, user: &Requester, query: &AuditQuery) -> Result<Page<AuditEvent>, Problem> {
        let cx = self.authorize(user, Scope::Admin)?;
        let limit = check_limit(query.limit.unwrap_or(Paging::default().limit))?;
        let filter = Filter::new(query);
        let mut reader = cx.worker.audit.read(selection(query)?).await?;
        let mut items = Vec::new();
        let mut last = Position::default();
        while let Some(batch) = reader.next_batch().await? {
            let rows = EventRows(&batch);
            for (row, position) in positions(&batch).into_iter().enumerate() {
                if !filter.matches(&rows, row) {
                    continue;
                }
                if items.len() == limit {
                    return Ok(Page {
                        items,
                        next_cursor: Some(last.map(|part| part.to_string()).join("-")),
                    });
                }
                items.push(rows.event(row));
                last = position;
            }
        }
        Ok(Page { items, next_cursor: None })
    }
}

fn selection(query: &AuditQuery) -> Result<Selection, Problem> {
    let range = time_range(query.since.as_deref(), query.until.as_deref())?;
    let after = query.cursor.as_deref().map(|text| position(text).ok_or_else(bad_cursor)).transpose()?;
    Ok(Selection { after, newest_first: true, ..range })
}

/// Parses the bounds of a read from a stream.
pub(crate) fn time_range(since: Option<&str>, until: Option<&str>) -> Result<Selection, Problem> {
    let since_ms = since.map(|text| time("since", text)).transpose()?;
    let until_ms = until.map(|text| time("until", text)).transpose()?;
    if since_ms.zip(until_ms).is_some_and(|(since, until)| since > until) {
        return Err(Problem::of(ErrorCode::BadQuery, "since is later than until: swap them"));
    }
    Ok(Selection { since_ms, until_ms, ..Selection::default() })
}

fn time(field: &str, text: &str) -> Result<i64, Problem> {
    if let Some(age) = parse_duration(text) {
        return Ok(now_ms() - age.as_millis() as i64);
    }
    parse_time(text, "UTC", field == "until").map(|time| time as i64).ok_or_else(|| {
        let text = abbreviate(text, 40);
        let detail = format!(
            "{field} must be an age such as 7d, a date, or a time such as 2026-01-02T03:04:05Z, not {text:?}"
        );
        Problem::of(ErrorCode::BadQuery, detail)
    })
}

fn position(cursor: &str) -> Option<Position> {
    let parts: Option<Vec<i64>> = cursor.split('-').map(|part| part.parse().ok()).collect();
    parts?.try_into().ok()
}

/// A query's conditions on the fields of an event, in the form in which those are stored.
struct Filter<'a> {
    query: &'a AuditQuery,
    user: Option<String>,
    action: Option<String>,
    resource: Option<String>,
}

impl<'a> Filter<'a> {
    fn new(query: &'a AuditQuery) -> Self {
        Self {
            query,
            user: query.user.as_deref().map(sanitize),
            action: query.action.as_deref().map(str::to_lowercase),
            resource: query.resource.as_deref().map(sanitize),
        }
    }

    fn matches(&self, rows: &EventRows<'_>, row: usize) -> bool {
        let text = |name: &str| rows.text(name, row).unwrap_or_default();
        let is_user = |user: &str| {
            let credential = text("credential");
            [text("user"), text("address"), credential].contains(&user)
                || credential.split_once(':').is_some_and(|(_, id)| id == user)
        };
        let is_action = |words: &str| {
            let action = text("action").to_lowercase();
            words.split_whitespace().all(|word| action.contains(word))
        };
        let is_resource = |part: &str| {
            // Only the short form of an ID is stored, which a longer prefix starts with.
            let is_id = part.bytes().all(|byte| byte.is_ascii_hexdigit());
            // An owner's requests name its own resources without the `OWNER:` that others see.
            let own_name = part.strip_prefix(text("owner")).and_then(|rest| rest.strip_prefix(':'));
            let resource = text("resource");
            if own_name.is_some_and(|name| resource.starts_with(name)) {
                return true;
            }
            let names = |value: &str| value.contains(part) || (is_id && part.get(..12) == Some(value));
            names(resource) || rows.details(row).values().map(String::as_str).any(names)
        };
        self.query.outcome.is_none_or(|outcome| text("outcome") == outcome.name())
            && self.query.owner.as_deref().is_none_or(|owner| text("owner") == owner)
            && self.user.as_deref().is_none_or(is_user)
            && self.action.as_deref().is_none_or(is_action)
            && self.resource.as_deref().is_none_or(is_resource)
    }
}
