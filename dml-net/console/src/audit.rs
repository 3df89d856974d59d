//! The audit page: a search of changes and refused requests.

use axum::{extract::Extension, http::StatusCode, response::IntoResponse};
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    format::utc_time,
    view::{AuditEvent, AuditOutcome, AuditQuery, Page},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    extract::LenientQuery,
    format,
    layout::{Layout, PageResult, alert},
};

/// The fields of the search form. An empty field is no filter.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct SearchForm {
    since: String,
    until: String,
    owner: String,
    user: String,
    action: String,
    resource: String,
    outcome: String,
    cursor: String,
}

impl SearchForm {
    fn to_query(&self) -> AuditQuery {
        let optional = |text: &str| Some(text.trim().to_string()).filter(|text| !text.is_empty());
        AuditQuery {
            since: optional(&self.since),
            until: optional(&self.until),
            owner: optional(&self.owner),
            user: optional(&self.user),
            action: optional(&self.action),
            resource: optional(&self.resource),
            outcome: AuditOutcome::from_name(&self.outcome),
            cursor: optional(&self.cursor),
            ..AuditQuery::default()
        }
    }
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(form): LenientQuery<SearchForm>,
) -> PageResult {
    let query = form.to_query();
    let found = client.audit(&query).await;
    let (status, results) = match found {
        Ok(page) => (StatusCode::OK, events(&page, query)),
        Err(ClientError::Problem(problem)) if problem.status == 400 => {
            (StatusCode::BAD_REQUEST, alert(&problem))
        }
        Err(error) => return Err(layout.error_page()(error)),
    };
    let main = html! { h1 { "Audit trail" } (search_form(&form)) (results) };
    Ok((status, layout.page("Audit trail", main)).into_response())
}

fn search_form(form: &SearchForm) -> Markup {
    html! {
        form action="audit" role="search" {
            div.fields {
                label { "Resource" input name="resource" value=(form.resource) placeholder="name or ID"; }
                label { "Action" input name="action" value=(form.action) placeholder="delete datasets"; }
                label { "User" input name="user" value=(form.user); }
                label { "Owner" input name="owner" value=(form.owner); }
                label { "Since" input name="since" value=(form.since) placeholder="7d or 2026-01-31"; }
                label { "Until" input name="until" value=(form.until) placeholder="now"; }
                label { "Outcome" select name="outcome" {
                    option value="" { "any" }
                    @for outcome in AuditOutcome::ALL {
                        option selected[form.outcome == outcome.name()] { (outcome.name()) }
                    }
                } }
            }
            p.inline { button { "Search" } }
        }
    }
}

fn events(page: &Page<AuditEvent>, mut query: AuditQuery) -> Markup {
    query.cursor.clone_from(&page.next_cursor);
    html! {
        @if page.items.is_empty() {
            p.muted { "No events match." }
        } @else {
            div.wide { table.log.audit {
                thead { tr {
                    th { "Time" } th { "Owner" } th { "User" } th { "From" } th { "Action" } th { "Outcome" } th { "Resource" }
                } }
                tbody { @for event in &page.items { (row(event)) } }
            } }
        }
        @if query.cursor.is_some() {
            div.pager { a.button.secondary href={ "audit" (query.to_string()) } { "Older" } }
        }
    }
}

fn row(event: &AuditEvent) -> Markup {
    let class = match event.outcome {
        AuditOutcome::Succeeded => "good",
        AuditOutcome::Refused => "bad",
        AuditOutcome::Failed => "idle",
        AuditOutcome::Unknown => "busy",
        _ => "idle",
    };
    html! {
        tr {
            td { (utc_time(event.time_ms)) }
            td { (event.owner.as_deref().unwrap_or_default()) }
            td title=[event.credential.as_deref()] { (event.user.as_deref().unwrap_or("unauthenticated")) }
            td { (event.via) " " span.muted { (event.address.as_deref().unwrap_or_default()) } }
            td { code { (event.action) } }
            td { (format::badge(event.outcome.name(), class)) }
            td.message { (event.resource.as_deref().unwrap_or_default()) " " span.muted { (event.remarks()) } }
        }
    }
}
