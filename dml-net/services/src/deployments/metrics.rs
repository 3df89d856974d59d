//! The Prometheus metrics of deployments. A user who is no administrator gets only those of their own.

use std::time::Duration;

use dml_core::serving::DeploymentStatus;
use dml_net_protocol::{serving::StatusQuery, view::DriftView};
use dml_net_transport::telemetry::metrics::MetricsPage;
use dml_net_worker::serving::Mode;
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout, timeout_at};

use super::{drift, status};
use crate::ledger::UserLedger;

/// The time for which a scrape waits for the coordinator. It then omits the cluster-wide gauges.
const COORDINATOR_TIMEOUT: Duration = Duration::from_secs(1);

/// The time for which it waits for the samples of drift, and the number of versions whose samples it reads at once.
const DRIFT_TIMEOUT: Duration = Duration::from_secs(3);
const DRIFT_CONCURRENCY: usize = 8;

pub(crate) async fn add_to(page: &mut MetricsPage, ledger: &UserLedger) {
    add_own_counters(page, ledger);
    if !ledger.cx.worker.serving.routes().is_empty()
        && let Some(cluster) = ClusterState::fetch(ledger).await
    {
        cluster.add_to(page);
    }
}

/// Adds the counters of the queries that this worker has answered.
fn add_own_counters(page: &mut MetricsPage, ledger: &UserLedger) {
    let versions = ledger.cx.worker.serving.routes().versions();
    let visible = versions.iter().filter(|version| ledger.may_write(&version.deployment));
    // A purged name's numbers can be reused, and two series must not have the same labels.
    let named: std::collections::BTreeMap<_, _> = visible
        .map(|version| {
            let deployment = &version.deployment;
            let model = status::version_name(deployment, &version.slot.file.version, ledger.own());
            ((deployment.relative_to(ledger.own()), model), version)
        })
        .collect();
    page.counters(
        "dml_deployment_mirror_skipped_total",
        "Copies of online requests and of tasks' parts that this worker had no capacity to predict with this version",
        named.iter().map(|((deployment, model), version)| {
            ([("deployment", deployment.as_str()), ("version", model.as_str())], version.mirror.skipped.get())
        }),
    );
    let meters = Vec::from_iter(named.into_iter().map(|(names, version)| (names, &version.meter)));
    let by_mode = || {
        meters.iter().flat_map(|((deployment, version), meter)| {
            let labels = |mode: Mode| {
                [("deployment", deployment.as_str()), ("version", version), ("mode", mode.name())]
            };
            Mode::ALL.map(|mode| (labels(mode), meter, mode))
        })
    };
    page.counters(
        "dml_deployment_queries_total",
        "Queries that this worker has answered",
        by_mode().map(|(labels, meter, mode)| (labels, meter.queries(mode))),
    );
    page.counters(
        "dml_deployment_errors_total",
        "Online requests and queries of tasks that have failed on this worker",
        by_mode().map(|(labels, meter, mode)| (labels, meter.errors(mode))),
    );
    let warnings: Vec<_> = meters.iter().map(|(names, meter)| (names, meter.warnings())).collect();
    page.counters(
        "dml_deployment_warnings_total",
        "Online requests and parts of tasks that had a warning with this code on this worker",
        warnings.iter().flat_map(|((deployment, version), counts)| {
            counts.iter().map(move |(code, count)| {
                ([("deployment", deployment.as_str()), ("version", version), ("code", code)], *count)
            })
        }),
    );
    page.histograms(
        "dml_deployment_request_duration_seconds",
        "Latency of online requests on this worker",
        meters.iter().map(|((deployment, version), meter)| {
            ([("deployment", deployment.as_str()), ("version", version)], &meter.latency)
        }),
    );
}

/// The coordinator's view of the deployments, by name.
struct ClusterState {
    deployments: Vec<(String, DeploymentStatus)>,
    drift: Vec<(String, DriftView)>,
}

impl ClusterState {
    async fn fetch(ledger: &UserLedger) -> Option<Self> {
        let own = ledger.own();
        let owner = (!ledger.is_admin()).then(|| own.into());
        let query = StatusQuery::Deployments {
            owner,
            prefix: String::new(),
            after: None,
            limit: usize::MAX,
            files: true,
        };
        let response =
            timeout(COORDINATOR_TIMEOUT, status::read(&ledger.cx, query, false)).await.ok()?.ok()?;
        let deadline = Instant::now() + DRIFT_TIMEOUT;
        let mut reads = Vec::new();
        for (key, file) in response.files {
            reads.push(async move {
                let view = timeout_at(deadline, drift::measure(ledger, &key, &file)).await.ok()?.ok()?;
                Some((key.relative_to(own), view))
            });
        }
        let views: Vec<_> = stream::iter(reads).buffered(DRIFT_CONCURRENCY).collect().await;
        let drift = views.into_iter().flatten().filter(|(_, view)| view.note.is_none()).collect();
        let deployments =
            response.deployments.into_iter().map(|status| (status.key.relative_to(own), status));
        Some(Self { deployments: deployments.collect(), drift })
    }

    fn add_to(&self, page: &mut MetricsPage) {
        let each = || self.deployments.iter().map(|(name, status)| ([("deployment", name.as_str())], status));
        page.gauges(
            "dml_deployment_backlog_queries",
            "Queries in the cluster's unfinished tasks that have no result yet",
            each().map(|(labels, status)| (labels, status.backlog)),
        );
        page.gauges(
            "dml_deployment_workers",
            "Workers that are assigned to the deployment",
            each().map(|(labels, status)| (labels, status.workers.len() as u64)),
        );
        page.float_gauges(
            "dml_deployment_task_queries_per_second",
            "The cluster's rate of queries in tasks over the last 10 s, which fair scaling keeps level",
            each().map(|(labels, status)| (labels, status.rates.task_queries)),
        );
        let features = self.drift.iter().flat_map(|(name, view)| {
            let labels =
                |feature| [("deployment", name.as_str()), ("version", &view.model), ("feature", feature)];
            view.features.iter().map(move |feature| (labels(&feature.name), feature.psi))
        });
        page.float_gauges(
            "dml_deployment_drift_psi",
            "Population stability index of a feature in recent queries, against the training data",
            features,
        );
        let alarms = self.drift.iter().map(|(name, view)| {
            ([("deployment", name.as_str()), ("version", view.model.as_str())], u64::from(view.alarm))
        });
        page.gauges(
            "dml_deployment_drift_alarm",
            "1 if recent queries have drifted significantly and beyond chance",
            alarms,
        );
        let predictions = self.drift.iter().filter_map(|(name, view)| {
            Some(([("deployment", name.as_str()), ("version", &view.model)], view.prediction.as_ref()?.psi))
        });
        page.float_gauges(
            "dml_deployment_prediction_drift_psi",
            "Population stability index of recent predictions, against those for the training data",
            predictions,
        );
    }
}
