//! The health of the cluster.

mod alerts;
pub(super) mod metrics;
pub(super) mod models;

use dml_core::Scope;
use dml_net_protocol::{
    clock::cluster_time,
    compile_once,
    health::fraction,
    problem::Problem,
    view::{Alert, HealthView},
};
use dml_net_transport::telemetry::activity::ActivityQuery;
use tokio::time::Instant;

use self::models::ModelAlerts;
use super::Cluster;
use crate::Requester;

#[compile_once]
impl Cluster<'_> {
    /// Returns what needs attention. Only an administrator learns of other owners, their workflows and their deployments.
    pub async fn health(&self, user: &Requester) -> Result<HealthView, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let deadline = Instant::now() + models::TIMEOUT;
        let link = &ledger.cx.worker.link;
        let query = ActivityQuery::LatestUsage;
        let (report, nodes, activity, bucket) = tokio::join!(
            link.health(&user.actor),
            link.cluster(),
            link.activity(&query),
            link.bucket_failure()
        );
        let report = report?;
        let nodes = nodes?;
        let usage = activity?.usage;
        let now_ms = cluster_time().as_millis() as u64;
        let own = user.actor.owner.as_str();

        let mut alerts = alerts::of_ledger(&report);
        alerts.extend(bucket.map(alerts::of_bucket));
        let mut disks = Vec::new();
        let mut expiries = Vec::new();
        // A db node remembers a worker for some seconds after its upgrade.
        let mut mismatches = Vec::from_iter(&report.mismatches);
        mismatches.retain(|mismatch| !nodes.iter().any(|node| node.active && node.id == mismatch.node));
        // Such a node seems to have failed, but a mere restart would not help.
        for node in nodes.iter().filter(|node| mismatches.iter().all(|mismatch| mismatch.node != node.id)) {
            // The samples of a node outlast it.
            let usage = usage.iter().find(|usage| node.active && usage.node == node.id);
            let sample = usage.and_then(|usage| usage.samples.last());
            alerts.extend(sample.and_then(|sample| alerts::of_clock(&node.id, sample.clock_skew_ms)));
            let sampled = sample.and_then(|sample| sample.disk).map(|disk| fraction(disk.used, disk.total));
            let disk_use =
                node.disk.map(|disk| fraction(disk.total.saturating_sub(disk.free), disk.total)).or(sampled);
            alerts.extend(alerts::of_node(node, disk_use));
            disks.extend(disk_use);
            if let Some(certificate) = usage.and_then(|usage| usage.certificate) {
                alerts.extend(certificate.alert(&node.id, now_ms));
                expiries.push(certificate.expires_ms);
            }
        }
        for alert in &mut alerts {
            if let Some(node) = &alert.subject
                && let Some(host) = link.host_of(node)
            {
                alert.message = alert.message.replacen(node, &format!("{node} on {host}"), 1);
            }
        }
        alerts.extend(mismatches.into_iter().map(alerts::of_mismatch));
        let removals = link.incomplete_removals().await.into_iter();
        alerts.extend(removals.map(|message| Alert::critical("DmlRemovalIncomplete", None, message)));
        alerts.extend(alerts::of_snapshot(report.last_snapshot_ms, now_ms));
        alerts.extend(alerts::of_workflows(&report, &user.actor));
        alerts.extend(ModelAlerts::read(self.0, &ledger, &report, deadline).await.into_alerts());
        alerts.sort_by_key(|alert| alert.severity);
        let share = report.shares.iter().find(|share| share.owner == own);
        Ok(HealthView {
            alerts,
            ledger_use: fraction(report.ledger.bytes, report.ledger.quota),
            share_use: share.map(|share| fraction(share.bytes, share.limit)),
            disk_use: disks.into_iter().reduce(f64::max),
            last_snapshot_ms: report.last_snapshot_ms,
            certificate_expires_ms: expiries.into_iter().min(),
        })
    }

    /// Records that a complete snapshot has just ended.
    pub async fn record_snapshot(&self, user: &Requester) -> Result<(), Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        cx.worker.link.record_snapshot().await
    }
}
