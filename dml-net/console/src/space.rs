//! The page that shows what takes the space, with the form that sets a quota.

use std::collections::BTreeMap;

use axum::{Form, extract::Extension};
use bytesize::ByteSize;
use dml_core::ErrorCode;
use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    problem::Problem,
    routes::escape,
    space::by_size,
    view::{Quota, Space, SpaceItem, SpaceQuery, SpaceView},
};
use maud::{Markup, html};
use serde::Deserialize;

use crate::{
    extract::LenientQuery,
    format::{self, count, size},
    layout::{Layout, PageResult, redirect},
};

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct QuotaForm {
    owner: String,
    storage: String,
    ledger: String,
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    LenientQuery(query): LenientQuery<SpaceQuery>,
) -> PageResult {
    let view = client.space(&query).await.map_err(layout.error_page())?;
    Ok(layout.page("Usage", render(&view, query.owner.as_deref())))
}

pub(super) async fn set_quota(
    Extension(client): Extension<Client>,
    layout: Layout,
    Form(form): Form<QuotaForm>,
) -> PageResult {
    let mut quota = Quota::default();
    quota.storage = parse_limit("storage quota", &form.storage).map_err(layout.error_page())?;
    quota.ledger = parse_limit("ledger quota", &form.ledger).map_err(layout.error_page())?;
    client.set_quota(&form.owner, quota).await.map_err(layout.error_page())?;
    Ok(redirect(&layout, &owner_path(&form.owner)))
}

fn parse_limit(field: &str, text: &str) -> Result<Option<u64>, ClientError> {
    if text.trim().is_empty() {
        return Ok(None);
    }
    let invalid =
        |_| Problem::of(ErrorCode::BadField, format!("the {field} must be a size such as 50GiB, or empty"));
    Ok(Some(text.trim().parse::<ByteSize>().map_err(invalid)?.as_u64()))
}

/// Formats a limit so that submitting it again does not round it.
fn exact_size(bytes: u64) -> String {
    let rounded = size(bytes);
    if rounded.parse::<ByteSize>().is_ok_and(|parsed| parsed.as_u64() == bytes) {
        rounded
    } else {
        bytes.to_string()
    }
}

fn owner_path(owner: &str) -> String {
    format!("usage?owner={}", escape(owner))
}

fn item_path(item: &SpaceItem) -> Option<String> {
    let section = match item.kind.as_str() {
        "stream" => return None,
        "study" => "studies".into(),
        "model" => "registry".into(),
        kind => format!("{kind}s"),
    };
    let name = item.id.map_or_else(|| escape(&format!("{}:{}", item.owner, item.name)), |id| id.to_string());
    Some(format!("{section}/{name}"))
}

fn render(view: &SpaceView, owner: Option<&str>) -> Markup {
    let quota = owner.and_then(|owner| view.owners.get(owner)).map(|space| space.quota).unwrap_or_default();
    html! {
        h1 { "Usage" @if let Some(owner) = owner { " of " (owner) } }
        @for note in &view.notes { div.alert role="status" { p { (note.message) } } }
        p.muted { (size(view.total.bytes)) " in " (format::counted(view.total.items, "item")) ", without replicas." }
        @if !view.owners.is_empty() {
            div.wide { table {
                thead { tr { th { "Owner" } th.number { "Items" } th.number { "Storage" } th.number { "Ledger" } } }
                tbody {
                    @for (name, space) in &view.owners {
                        tr {
                            th scope="row" { a href=(owner_path(name)) { (name) } }
                            td.number { (count(space.used.items)) }
                            td.number { (size(space.used.bytes)) @if let Some(limit) = space.quota.storage { " of " (size(limit)) } }
                            td.number { (size(space.used.ledger_bytes)) " of " (size(space.ledger_share)) }
                        }
                    }
                }
            } }
        }
        (groups("Type", &view.types))
        (groups("Workflow", &view.workflows))
        @if !view.largest.is_empty() {
            h2 { "Largest items" }
            div.wide { table {
                thead { tr { th { "Name" } th { "Type" } th { "Owner" } th.number { "Storage" } th.number { "Ledger" } } }
                tbody {
                    @for item in &view.largest {
                        tr {
                            th scope="row" { a href=[item_path(item)] { (item.name) } }
                            td { (item.kind) }
                            td { (item.owner) }
                            td.number { (size(item.bytes)) }
                            td.number { (size(item.ledger_bytes)) }
                        }
                    }
                }
            } }
        }
        h2 { "Set a quota" }
        p.muted { "Only administrators can. An empty field removes that limit." }
        form.inline method="post" action="usage/quota" {
            label { "Owner " input type="text" name="owner" required maxlength="64" value=[owner]; }
            label { "Storage quota " input type="text" name="storage" placeholder="50GiB" value=[quota.storage.map(exact_size)]; }
            label { "Ledger quota " input type="text" name="ledger" placeholder="8MiB" value=[quota.ledger.map(exact_size)]; }
            button { "Set quota" }
        }
    }
}

fn groups(heading: &str, groups: &BTreeMap<String, Space>) -> Markup {
    html! {
        @if !groups.is_empty() {
            h2 { "By " (heading.to_lowercase()) }
            div.wide { table {
                thead { tr { th { (heading) } th.number { "Items" } th.number { "Storage" } th.number { "Ledger" } } }
                tbody {
                    @for (name, space) in by_size(groups) {
                        tr {
                            th scope="row" { (name) }
                            td.number { (count(space.items)) }
                            td.number { (size(space.bytes)) }
                            td.number { (size(space.ledger_bytes)) }
                        }
                    }
                }
            } }
        }
    }
}
