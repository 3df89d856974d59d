//! The alerts and the figures on the overview page.

use dml_net_client::ClientError;
use dml_net_protocol::{
    routes::escape,
    view::{Alert, AlertSeverity, HealthView},
};
use maud::{Markup, html};

use crate::format;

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
            @for alert in health.alerts.iter().take(MAX_ALERTS) { (item(alert)) }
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

fn item(alert: &Alert) -> Markup {
    let class = if alert.severity == AlertSeverity::Critical { "bad" } else { "busy" };
    let workflow = alert.subject.as_deref().filter(|_| alert.name.starts_with("DmlWorkflow"));
    html! {
        li {
            (format::badge(alert.severity.name(), class)) " "
            @for (index, text) in alert.message.split('`').enumerate() {
                @if index % 2 == 1 { code { (text) } } @else { (text) }
            }
            @if let Some(name) = workflow { ". " a href={ "workflows/" (escape(name)) } { "Runs of " (name) } }
        }
    }
}
