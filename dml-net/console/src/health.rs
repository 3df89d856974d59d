//! Alerts on the overview page and in lists, and the overview's figures.

use dml_net_client::{Client, ClientError};
use dml_net_protocol::{
    routes::escape,
    view::{Alert, AlertSeverity, HealthView},
};
use maud::{Markup, html};

use crate::{format, list::Row, live::Throttle, names::deployment_path};

/// Number of alerts shown.
const MAX_ALERTS: usize = 20;

pub(super) fn section(health: &Result<HealthView, ClientError>) -> Markup {
    html! {
        h2 { "Health" }
        @match health {
            Ok(health) => { (details(health)) }
            Err(error) => { div.alert role="alert" { "The cluster's health is unknown: " (error) "." } }
        }
    }
}

fn details(health: &HealthView) -> Markup {
    html! {
        ul.notes {
            @for each in health.alerts.iter().take(MAX_ALERTS) { li { (alert(each)) (subject_link(each)) } }
            @if health.alerts.is_empty() { li { (format::badge("healthy", "good")) " Nothing needs attention." } }
            @if health.alerts.len() > MAX_ALERTS { li { code { "dml status" } " lists all " (health.alerts.len()) " alerts." } }
        }
        ul.summary {
            @for (label, value) in health.figures() {
                @if let Some(value) = value { li { strong { (value) } " " (label) } }
            }
        }
    }
}

/// Renders a link to an alert's workflow or deployment.
fn subject_link(alert: &Alert) -> Markup {
    html! {
        @if let Some(name) = &alert.subject {
            @if alert.label(Alert::ON_WORKFLOWS).is_some() { ". " a href={ "workflows/" (escape(name)) } { "Runs of " (name) } }
            @if alert.label(Alert::ON_DEPLOYMENTS).is_some() { ". " a href=(deployment_path(name)) { "Deployment " (name) } }
        }
    }
}

pub(super) fn alert(alert: &Alert) -> Markup {
    let class = if alert.severity == AlertSeverity::Critical { "bad" } else { "busy" };
    html! { (format::badge(alert.severity.name(), class)) " " (message(&alert.message)) }
}

/// Renders a message whose commands are in backticks.
pub(super) fn message(text: &str) -> Markup {
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { code { (part) } } @else { (part) }
        }
    }
}

/// The alerts on the rows of a list.
pub(super) struct ListAlerts {
    health: Option<HealthView>,
    kinds: &'static [(&'static str, &'static str)],
}

impl ListAlerts {
    pub(super) async fn read(
        client: &Client,
        throttle: &Throttle,
        kinds: &'static [(&'static str, &'static str)],
    ) -> Self {
        Self { health: throttle.read(async { client.health().await.ok() }).await, kinds }
    }

    /// Adds a cell to the row of `name` if it has alerts.
    pub(super) fn mark(&self, row: Row, name: &str) -> Row {
        let labels = self.health.as_ref().map(|health| health.labels(self.kinds, name)).unwrap_or_default();
        row.cell(
            "Alerts",
            labels.join(", "),
            html! { @for label in &labels { (format::badge(label, "bad")) " " } },
        )
    }

    /// Renders a notice if rows may lack their marks.
    pub(super) fn omission(&self) -> Markup {
        html! { @if !self.health.as_ref().is_some_and(HealthView::is_complete) { p.muted { "Some alerts could not be read." } } }
    }
}
