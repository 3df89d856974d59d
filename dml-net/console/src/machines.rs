//! The machines on the cluster page, and the forms that invite and remove them.

use std::time::Duration;

use axum::{
    Form,
    extract::Extension,
    http::{HeaderMap, HeaderValue, header},
};
use dml_core::ErrorCode;
use dml_net_client::Client;
use dml_net_protocol::{
    problem::Problem,
    view::{ChangeState, MachineRole, MachineView, MachinesView, NewRemoval},
};
use maud::{Markup, html};
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use crate::{
    format,
    health::message,
    layout::{Layout, PageResult},
};

/// The time for which a request follows a removal, before it shows the progress.
const REMOVAL_TIME: Duration = Duration::from_secs(15);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Deserialize)]
pub(super) struct InviteForm {
    role: MachineRole,
}

/// Renders the machines, and the way to add one.
pub(super) fn section(machines: &MachinesView, is_admin: bool) -> Markup {
    if machines.items.is_empty() {
        return sharing_steps();
    }
    html! {
        h2 { "Machines" }
        div #machines data-live {
            @for warning in &machines.warnings { p.alert role="alert" { (message(warning)) } }
            div.wide tabindex="0" { table.nodes.full {
                thead { tr { th { "Machine" } th { "Role" } th { "Address" } th { "Last seen" } th { "Invited by" } } }
                tbody { @for machine in &machines.items { (row(machine)) } }
            } }
        }
        h2 { "Add a machine" }
        p { "Run " code { "dml invite" } " on a member" @if is_admin { ", or create an invitation below" }
            ". Either gives the " code { "dml join" } " command to run on the new machine." }
        @if is_admin { (forms(&machines.items)) }
    }
}

/// Renders the way to add a machine to a cluster that is not shared.
fn sharing_steps() -> Markup {
    html! {
        h2 { "Add a machine" }
        p { "Stop " code { "dml up" } ", and run " code { "dml up --share" } " in the same directory. It keeps your data, and prints the "
            code { "dml join" } " command to run on the other machine." }
        p.muted { "If you run the programs " code { "db" } " and " code { "worker" } " instead, start another with "
            code { "--join" } " and the address of a db node." }
    }
}

fn row(machine: &MachineView) -> Markup {
    html! {
        tr {
            td { (machine.name) small { code { (machine.id) } } }
            td { (machine.role.name()) }
            td { (machine.addresses.first().map_or("", String::as_str)) }
            td { (format::badge(&machine.last_seen(), if machine.active { "good" } else { "idle" })) }
            td { (machine.invited_by.as_deref().unwrap_or_default()) }
        }
    }
}

fn forms(machines: &[MachineView]) -> Markup {
    html! {
        details {
            summary { "Invite a machine" }
            form method="post" action="cluster/invite" {
                div.fields { label { "Role" select name="role" {
                    option value="client" { "Client: runs commands" }
                    option value="worker" { "Worker: also computes" }
                    option value="member" { "Member: also stores and administers" }
                } } }
                button { "Create invitation" }
            }
        }
        details {
            summary { "Remove a machine" }
            form method="post" action="cluster/remove" {
                p { "The machine loses all access. This cannot be undone." }
                div.fields { label { "Machine" select name="node" required {
                    option value="" { "Choose…" }
                    @for machine in machines { option value=(machine.id) { (machine.name) " (" (machine.id) "), " (machine.last_seen()) } }
                } } }
                p { label { input type="checkbox" name="force" value="true"; " It is lost for good: give up any data that only it has" } }
                button.danger { "Remove" }
            }
        }
    }
}

pub(super) async fn invite(
    Extension(client): Extension<Client>,
    layout: Layout,
    headers: HeaderMap,
    Form(InviteForm { role }): Form<InviteForm>,
) -> PageResult {
    // The db node verifies for itself that an administrator is asking.
    let client = client.on_behalf_of(headers.get(header::AUTHORIZATION));
    let machines = client.machines().await.map_err(layout.error_page())?;
    let Some(cluster) = machines.cluster.and_then(|cluster| cluster.parse().ok()) else {
        let detail = "this cluster is not shared with other machines: start it with `dml up --share`";
        return Err(layout.error_page()(Problem::of(ErrorCode::NoCertificates, detail).into()));
    };
    // Only a member has both a db node and a worker.
    let member = machines.items.iter().find(|machine| machine.active && machine.nodes.len() > 1);
    let invitation = client.invite(cluster, member.map(|member| member.id.as_str()), role, "1h").await;
    let invitation = invitation.map_err(layout.error_page())?;
    let main = html! {
        h1 { "Invitation for a " (role.name()) }
        p { "Run this on the new machine within an hour. It works once, and is not shown again." }
        pre.invitation { code { "dml join '" (invitation.reveal()) "'" } }
        p { a.button href="cluster" { "Back to the cluster" } }
    };
    let mut page = layout.page("Invitation", main);
    page.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(page)
}

pub(super) async fn remove(
    Extension(client): Extension<Client>,
    layout: Layout,
    headers: HeaderMap,
    Form(request): Form<NewRemoval>,
) -> PageResult {
    let client = client.on_behalf_of(headers.get(header::AUTHORIZATION));
    let deadline = Instant::now() + REMOVAL_TIME;
    let view = loop {
        let view = client.remove_node(&request).await.map_err(layout.error_page())?;
        if view.state == ChangeState::Done || Instant::now() >= deadline {
            break view;
        }
        sleep(POLL_INTERVAL).await;
    };
    let name = view.machine.as_ref().unwrap_or(&request.node);
    let main = html! {
        @if view.state == ChangeState::Done {
            h1 { (name) " has been removed" }
            @if !view.warnings.is_empty() {
                p { "To review:" }
                ul { @for warning in &view.warnings { li { (message(warning)) } } }
            }
            p { a.button href="cluster" { "Back to the cluster" } }
        } @else {
            h1 { "The removal of " (name) " is not finished" }
            @match &view.waiting_for {
                Some(reason) => p { "Waiting: " (reason) },
                None => p { (format::counted(view.replicas_left, "replica")) " left to move." },
            }
            form method="post" action="cluster/remove" {
                input type="hidden" name="node" value=(request.node);
                input type="hidden" name="force" value=(request.force);
                button { "Continue" }
            }
        }
    };
    Ok(layout.page("Removal", main))
}
