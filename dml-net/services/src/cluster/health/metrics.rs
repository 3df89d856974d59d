//! The Prometheus metrics of the cluster's health. A series with empty labels stands for whatever the report does not name, so
//! alerts fire with any token.

use dml_net_protocol::{
    health::{HealthReport, RunProblems},
    view::Alert,
};
use dml_net_transport::telemetry::metrics::MetricsPage;

use super::models::ModelAlerts;

/// Adds the metrics that the owner `own` may see.
pub(crate) fn add_to(page: &mut MetricsPage, health: Option<&(HealthReport, ModelAlerts)>, own: &str) {
    page.gauge(
        "dml_health_current",
        "1 if the metrics of workflows, deployments, owners and snapshots are current; 0 if they are outdated or missing",
        health.is_some_and(|(report, models)| report.is_current && models.omission().is_none()).into(),
    );
    let Some((report, models)) = health else { return };
    page.gauge(
        "dml_last_snapshot_timestamp_seconds",
        "Unix time at which the last complete snapshot ended, or 0 if there was none",
        report.last_snapshot_ms.unwrap_or(0) / 1000,
    );
    add_workflows(page, report);
    add_owners(page, report);
    add_deployment_alerts(page, models);
    if let Some(blocked) = &models.triggers {
        add_trigger_alerts(page, report, blocked, own);
    }
}

/// Adds a series for every alert that a deployment could have, so that its end is a sample too.
fn add_deployment_alerts(page: &mut MetricsPage, models: &ModelAlerts) {
    let mut series = Vec::new();
    for (deployment, alerts) in models.deployments.iter().flatten() {
        let Some(alerts) = alerts else { continue };
        for (name, _) in Alert::ON_DEPLOYMENTS {
            let is_raised = alerts.iter().any(|alert| alert.name == *name);
            series.push(([("deployment", deployment.as_str()), ("alert", *name)], u64::from(is_raised)));
        }
    }
    page.gauges("dml_deployment_alert", "1 if the deployment has the alert of this name", series);
}

fn add_trigger_alerts(page: &mut MetricsPage, report: &HealthReport, blocked: &[Alert], own: &str) {
    let alert = ("alert", "DmlTriggerBlocked");
    let mut unnamed = Vec::from_iter(blocked.iter().filter_map(|alert| alert.subject.as_deref()));
    let mut series = Vec::new();
    for workflow in &report.workflows {
        let key = &workflow.key;
        let name = key.relative_to(own);
        let is_blocked = unnamed.contains(&name.as_str());
        unnamed.retain(|other| *other != name);
        series.push(([("owner", key.owner()), ("workflow", key.name()), alert], u64::from(is_blocked)));
    }
    series.push(([("owner", ""), ("workflow", ""), alert], u64::from(!unnamed.is_empty())));
    page.gauges("dml_workflow_alert", "1 if the workflow has the alert of this name", series);
}

fn add_workflows(page: &mut MetricsPage, report: &HealthReport) {
    let mut problems = vec![([("owner", ""), ("workflow", "")], report.other_workflows)];
    let mut runs = Vec::new();
    let mut successes = Vec::new();
    for workflow in &report.workflows {
        let owner = ("owner", workflow.key.owner());
        let name = ("workflow", workflow.key.name());
        problems.push(([owner, name], RunProblems::default().with(workflow)));
        runs.push(([owner, name, ("state", "succeeded")], workflow.outcomes.succeeded));
        runs.push(([owner, name, ("state", "failed")], workflow.outcomes.failed));
        successes.push(([owner, name], workflow.outcomes.last_success_ms / 1000));
    }
    page.gauges(
        "dml_workflow_failing",
        "1 if the workflow is applied and not paused, and no run has succeeded since one failed",
        problems.iter().map(|(labels, problems)| (*labels, problems.failing)),
    );
    page.gauges(
        "dml_workflow_recent_failures",
        "Kept runs that failed in the last 24 hours and were not retried",
        problems.iter().map(|(labels, problems)| (*labels, problems.recent_failures)),
    );
    page.gauges(
        "dml_workflow_overdue_seconds",
        "Time by which the workflow's runs are overdue, or 0",
        problems.iter().map(|(labels, problems)| (*labels, problems.overdue_s)),
    );
    page.counters(
        "dml_workflow_runs_total",
        "Runs that succeeded or failed, including those that are no longer kept",
        runs,
    );
    page.gauges(
        "dml_workflow_last_success_timestamp_seconds",
        "Unix time at which a run last succeeded, or 0 if none has",
        successes,
    );
}

fn add_owners(page: &mut MetricsPage, report: &HealthReport) {
    page.gauges(
        "dml_owner_ledger_bytes",
        "Estimated memory of an owner's part of the ledger",
        report.shares.iter().map(|used| ([("owner", used.owner.as_str())], used.bytes)),
    );
    page.gauges(
        "dml_owner_ledger_limit_bytes",
        "The share of the ledger that an owner may use now",
        report.shares.iter().map(|used| ([("owner", used.owner.as_str())], used.limit)),
    );
    page.gauges(
        "dml_owner_storage_bytes",
        "Size of the data of an owner with a storage quota, up to 30 s old",
        report.storage.iter().map(|used| ([("owner", used.owner.as_str())], used.bytes)),
    );
    page.gauges(
        "dml_owner_storage_limit_bytes",
        "An owner's storage quota",
        report.storage.iter().map(|used| ([("owner", used.owner.as_str())], used.limit)),
    );
}
