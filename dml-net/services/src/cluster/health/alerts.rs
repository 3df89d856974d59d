//! The conditions that need attention. Their names and thresholds are those of `deploy/prometheus/rules.yaml`.

use dml_core::ledger::{Actor, Delay};
use dml_net_protocol::{
    format::{counted, size, span, utc_time},
    health::{HealthReport, OwnerUse, RunProblems, fraction},
    mismatch::ProtocolMismatch,
    problem::Problem,
    view::{Alert, LedgerState, NodeView, Role},
};

/// The used fraction of a quota or a share above which it is filling.
const FILLING: f64 = 0.8;

/// The used fraction of the ledger above which writes are about to fail.
const LEDGER_FULL: f64 = 0.95;

/// The used fraction of a disk above which it is filling.
const DISK_FILLING: f64 = 0.9;

/// The age at which a snapshot is old. It allows a daily one to be late.
const MAX_SNAPSHOT_AGE_S: u64 = 36 * 3600;

pub(super) fn of_ledger(report: &HealthReport) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let ledger = &report.ledger;
    if ledger.state == LedgerState::NoQuorum {
        let message = "the ledger has no quorum, so workflows are stalled: see `dml cluster`";
        alerts.push(Alert::critical("DmlLedgerNoQuorum", None, message));
    } else if ledger.state == LedgerState::Conflict {
        let message = "the db nodes have different ledgers: see `dml cluster`";
        alerts.push(Alert::critical("DmlLedgerConflict", None, message));
    }
    if !report.is_current {
        let message =
            "some db nodes did not respond, so alerts on workflows and owners may be outdated or missing";
        alerts.push(Alert::warning("DmlHealthUnknown", None, message));
    }
    let used = fraction(ledger.bytes, ledger.quota);
    let message = format!(
        "the ledger holds {} of {}: see `dml usage`, or raise `--ledger-quota`",
        size(ledger.bytes),
        size(ledger.quota)
    );
    if used > LEDGER_FULL {
        alerts.push(Alert::critical("DmlLedgerFull", None, message));
    } else if used > FILLING {
        alerts.push(Alert::warning("DmlLedgerFilling", None, message));
    }
    alerts.extend(
        report.shares.iter().filter_map(|used| of_owner("DmlOwnerShareFilling", "share of the ledger", used)),
    );
    alerts.extend(
        report.storage.iter().filter_map(|used| of_owner("DmlOwnerStorageFilling", "storage quota", used)),
    );
    alerts
}

fn of_owner(name: &str, space: &str, used: &OwnerUse) -> Option<Alert> {
    let OwnerUse { owner, bytes, limit } = used;
    if owner.is_empty() || fraction(*bytes, *limit) <= FILLING {
        return None;
    }
    let message = format!(
        "the owner {owner} uses {} of its {space}, which is {}: see `dml usage`",
        size(*bytes),
        size(*limit)
    );
    Some(Alert::warning(name, Some(owner), message))
}

pub(super) fn of_node(node: &NodeView, disk_use: Option<f64>) -> Vec<Alert> {
    let mut alerts = Vec::new();
    let id = node.id.as_str();
    if node.role == Role::Db && node.state == "failed" {
        let message = format!("{id} is unreachable: restart it, or see `dml cluster remove` if it is lost");
        alerts.push(Alert::critical("DmlDbNodeFailed", Some(id), message));
    } else if node.state == "suspected" {
        let message =
            format!("{id} is slow to respond to the other db nodes: check its load and its network");
        alerts.push(Alert::warning("DmlDbNodeSlow", Some(id), message));
    }
    if node.active && node.slow_disk {
        let message =
            format!("the disk of {id} takes more than a second for a small write: repair or replace it");
        alerts.push(Alert::warning("DmlDiskSlow", Some(id), message));
    }
    if node.disk.is_some_and(|disk| disk.full) {
        let message = format!("the disk of {id} is full, so it refuses uploads: free some space");
        alerts.push(Alert::critical("DmlDiskFull", Some(id), message));
    } else if let Some(used) = disk_use.filter(|used| *used > DISK_FILLING) {
        let message = format!("the disk of {id} is {:.0}% full: free some space", used * 100.0);
        alerts.push(Alert::warning("DmlDiskFilling", Some(id), message));
    }
    alerts
}

pub(super) fn of_mismatch(mismatch: &ProtocolMismatch) -> Alert {
    Alert::critical("DmlUpgradeNeeded", Some(&mismatch.node), mismatch.to_string())
}

pub(super) fn of_clock(node: &str, skew_ms: i64) -> Option<Alert> {
    let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
    let distance = span(skew_ms.unsigned_abs() / 1000);
    let message =
        format!("the clock of {node} is {distance} {direction} the cluster's time: check its time service");
    (skew_ms != 0).then(|| Alert::warning("DmlClockSkew", Some(node), message))
}

pub(super) fn of_bucket(failure: Problem) -> Alert {
    let message =
        format!("the cluster's bucket fails, so uploads are refused and jobs wait: {}", failure.detail);
    Alert::critical("DmlBucketFailing", None, message)
}

pub(super) fn of_snapshot(last_ms: Option<u64>, now_ms: u64) -> Option<Alert> {
    let remedy = "run `dml snapshot` daily, as an administrator";
    let Some(last_ms) = last_ms else {
        let message = format!("no complete snapshot of this cluster is known: {remedy}");
        return Some(Alert::warning("DmlSnapshotMissing", None, message));
    };
    let age_s = now_ms.saturating_sub(last_ms) / 1000;
    let message = format!("the last complete snapshot is {} old: {remedy}", span(age_s));
    (age_s > MAX_SNAPSHOT_AGE_S).then(|| Alert::warning("DmlSnapshotOld", None, message))
}

pub(super) fn of_workflows(report: &HealthReport, user: &Actor) -> Vec<Alert> {
    let mut alerts = Vec::new();
    for workflow in &report.workflows {
        let name = workflow.key.relative_to(&user.owner);
        let remedy = match (&workflow.failed_run, workflow.key.owner()) {
            (Some(run), owner) if owner == user.owner => format!("see `dml run show {run}`"),
            (Some(run), owner) => format!("see `dml run show {owner}:{run}`"),
            (None, _) => "it is no longer kept, so start another".into(),
        };
        if workflow.is_failing {
            let message = format!("the last run of the workflow '{name}' failed: {remedy}");
            alerts.push(Alert::critical("DmlWorkflowFailing", Some(&name), message));
        } else if workflow.recent_failures > 0 {
            let runs = counted(workflow.recent_failures, "run");
            let message = format!("{runs} of the workflow '{name}' failed in the last 24 h: {remedy}");
            alerts.push(Alert::warning("DmlWorkflowRunFailed", Some(&name), message));
        }
        if let Some(time_ms) = workflow.premature_ms {
            let message = format!(
                "a wrong clock has already started the run of the workflow '{name}' for {}: see `dml run ls`",
                utc_time(time_ms)
            );
            alerts.push(Alert::warning("DmlClockSkew", Some(&name), message));
        }
        if let Some((overdue_ms, delay)) = workflow.overdue {
            let reason = if delay == Delay::Missed {
                "a scheduled time got no run; see `dml workflow backfill`"
            } else if delay == Delay::Stalled {
                "no worker takes the steps of a run; see `dml run ls`"
            } else {
                "a run did not end before a later one was due; see `dml run ls`"
            };
            let message =
                format!("the workflow '{name}' is {} overdue: {reason}", span(overdue_ms.div_ceil(1000)));
            alerts.push(Alert::warning("DmlWorkflowOverdue", Some(&name), message));
        }
    }
    if user.is_admin && report.other_workflows != RunProblems::default() {
        let message = "more workflows have failed or overdue runs than can be listed here: see `dml run ls`";
        alerts.push(Alert::warning("DmlWorkflowRunFailed", None, message));
    }
    alerts
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use dml_core::swim::Health;
    use dml_net_protocol::view::{DiskView, NodeView};

    use super::*;

    #[test]
    fn nodes_alert_when_they_are_down_slow_or_short_of_space() {
        for (health, is_slow, free, expected) in [
            (Health::Active, false, 11, ""),
            (Health::Active, true, 9, "DmlDiskSlow DmlDiskFilling"),
            (Health::Active, false, 0, "DmlDiskFull"),
            (Health::Suspected, false, 50, "DmlDbNodeSlow"),
            (Health::Failed, true, 50, "DmlDbNodeFailed"),
            (Health::Left, false, 50, ""),
        ] {
            let mut node = NodeView::db("db-1", None, health, 0, Duration::ZERO);
            node.slow_disk = is_slow;
            node.disk = Some(DiskView { free, total: 100, full: free == 0 });
            let alerts = of_node(&node, Some(fraction(100 - free, 100)));
            assert_eq!(Vec::from_iter(alerts.into_iter().map(|alert| alert.name)).join(" "), expected);
        }
    }

    #[test]
    fn a_snapshot_is_old_after_a_day_and_a_half() {
        let hour = 3_600_000;
        assert_eq!(of_snapshot(Some(hour), 0), None);
        assert_eq!(of_snapshot(Some(hour), 37 * hour), None);
        assert_eq!(of_snapshot(Some(hour), 38 * hour).unwrap().name, "DmlSnapshotOld");
    }
}
