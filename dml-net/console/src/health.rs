//! The health page, and the alerts and figures that the overview and the lists show.

use axum::{extract::Extension, response::Response};
use dml_net_client::Client;
use dml_net_protocol::{
    routes::escape,
    view::{Alert, AlertSeverity, HealthView},
};
use maud::{Markup, html};

use crate::{format, layout::Layout, list::Row, live::Throttle, names::deployment_path};

/// Number of alerts shown.
const MAX_ALERTS: usize = 20;

/// The commands that alerts name, each with the end of the path and the label of the page that replaces it.
const DEPLOYMENT_PAGES: [(&str, &str, &str); 4] = [
    ("dml deployment drift", "/drift", "the drift of each feature"),
    ("dml deployment compare", "/comparison", "the comparison"),
    ("dml deployment retrain", "#retraining", "retraining"),
    ("dml deployment outcomes", "#outcomes", "the form for outcomes"),
];

/// The cluster's health, or the reason why it is unknown.
type Health = Result<HealthView, String>;

pub(super) async fn read(client: &Client, throttle: &Throttle) -> Health {
    throttle.read(async { client.health().await.map_err(|error| error.to_string()) }).await
}

pub(super) async fn page(
    Extension(client): Extension<Client>,
    layout: Layout,
    throttle: Throttle,
) -> Response {
    let health = read(&client, &throttle).await;
    layout.page(
        "Health",
        html! { h1 { "Health" } div #live data-live { (alerts(&health)) (figures(&health)) } },
    )
}

pub(super) fn alerts(health: &Health) -> Markup {
    match health {
        Ok(health) => html! {
            ul.notes {
                @for each in health.alerts.iter().take(MAX_ALERTS) { li { (alert(each)) (subject_link(each)) } }
                @if health.alerts.is_empty() { li { (format::badge("healthy", "good")) " Nothing needs attention." } }
                @if health.alerts.len() > MAX_ALERTS { li { code { "dml status" } " lists all " (health.alerts.len()) " alerts." } }
            }
        },
        Err(error) => html! { div.alert role="alert" { "The cluster's health is unknown: " (error) "." } },
    }
}

/// Renders the alerts of an empty installation, which has nothing to back up yet.
pub(super) fn alerts_before_first_use(health: &Health) -> Markup {
    let mut health = health.clone();
    if let Ok(health) = &mut health {
        health.alerts.retain(|alert| alert.name != "DmlSnapshotMissing");
        if health.alerts.is_empty() {
            return html! {};
        }
    }
    alerts(&health)
}

pub(super) fn figures(health: &Health) -> Markup {
    html! {
        @if let Ok(health) = health {
            ul.summary {
                @for (label, value) in health.figures() {
                    @if let Some(value) = value { li { strong { (value) } " " (label) } }
                }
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
    let deployment = alert.subject.as_deref().filter(|_| alert.label(Alert::ON_DEPLOYMENTS).is_some());
    html! { (format::badge(alert.severity.name(), class)) " " (message_about(&alert.message, deployment)) }
}

/// Renders a message whose commands are in backticks.
pub(super) fn message(text: &str) -> Markup {
    message_about(text, None)
}

/// Like [`message`], but a command becomes a link if a page of `deployment` does the same.
pub(super) fn message_about(text: &str, deployment: Option<&str>) -> Markup {
    let render_command = |command: &str| {
        let page = DEPLOYMENT_PAGES.iter().find(|(replaced, ..)| *replaced == command);
        match deployment.zip(page) {
            Some((name, (_, suffix, label))) => {
                html! { a href={ (deployment_path(name)) (suffix) } { (label) } }
            }
            None => html! { code { (command) } },
        }
    };
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index % 2 == 1 { (render_command(part)) } @else { (part) }
        }
    }
}

/// The alerts on the rows of a list.
pub(super) struct ListAlerts {
    health: Option<HealthView>,
    kinds: &'static [(&'static str, &'static str)],
}

impl ListAlerts {
    pub(super) fn new(health: Option<HealthView>, kinds: &'static [(&'static str, &'static str)]) -> Self {
        Self { health, kinds }
    }

    pub(super) async fn read(
        client: &Client,
        throttle: &Throttle,
        kinds: &'static [(&'static str, &'static str)],
    ) -> Self {
        Self::new(read(client, throttle).await.ok(), kinds)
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
