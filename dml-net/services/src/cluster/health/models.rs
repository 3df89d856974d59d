//! Collects the alerts on deployments, and on the triggers that watch them.

use std::{collections::BTreeMap, time::Duration};

use dml_net_protocol::{
    format::{abbreviate, counted},
    health::HealthReport,
    serving::StatusQuery,
    view::{Alert, LedgerState},
};
use futures_util::{StreamExt, stream};
use tokio::time::{Instant, timeout_at};

use crate::{Services, deployments::status, ledger::UserLedger};

/// The time from the start of a request after which it omits what is still unread. A scrape times out after 10 s by default.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(6);

/// The number of deployments that are read at once.
const CONCURRENCY: usize = 8;

/// The alerts that a user may see. `None` stands for those that could not be read.
pub(crate) struct ModelAlerts {
    /// The alerts of each deployment, by name.
    pub(super) deployments: Option<BTreeMap<String, Option<Vec<Alert>>>>,
    pub(super) triggers: Option<Vec<Alert>>,
}

impl ModelAlerts {
    pub(crate) async fn read(
        services: &Services,
        ledger: &UserLedger,
        report: &HealthReport,
        deadline: Instant,
    ) -> Self {
        if report.ledger.state == LedgerState::Unused {
            return Self { deployments: Some(BTreeMap::new()), triggers: Some(Vec::new()) };
        }
        // Every read would wait in vain. The state alone may predate an election that has just ended.
        if report.ledger.state != LedgerState::Ready && !report.is_current {
            return Self { deployments: None, triggers: None };
        }
        let triggers = async {
            if report.workflows.is_empty() {
                return Some(Vec::new());
            }
            timeout_at(deadline, services.workflows().blocked_triggers(&ledger.cx.user)).await.ok()?.ok()
        };
        let (deployments, triggers) = tokio::join!(read_deployments(services, ledger, deadline), triggers);
        Self { deployments, triggers }
    }

    /// Returns a warning if anything could not be read.
    pub(super) fn omission(&self) -> Option<Alert> {
        let unread = self.deployments.iter().flatten().filter(|(_, alerts)| alerts.is_none());
        let unread = Vec::from_iter(unread.map(|(name, _)| name.as_str()));
        let (subjects, command) = if self.deployments.is_none() {
            ("deployments and triggers".into(), "cluster")
        } else if !unread.is_empty() {
            let names = abbreviate(&unread.join(", "), 100);
            (format!("{} ({names})", counted(unread.len() as u64, "deployment")), "deployment show")
        } else if self.triggers.is_none() {
            ("triggers".into(), "workflow show")
        } else {
            return None;
        };
        let message = format!("the alerts on {subjects} could not be read: see `dml {command}`");
        Some(Alert::warning("DmlHealthUnknown", None, message))
    }

    pub(super) fn into_alerts(self) -> Vec<Alert> {
        let mut alerts = Vec::from_iter(self.omission());
        alerts.extend(self.deployments.unwrap_or_default().into_values().flatten().flatten());
        alerts.extend(self.triggers.unwrap_or_default());
        alerts
    }
}

async fn read_deployments(
    services: &Services,
    ledger: &UserLedger,
    deadline: Instant,
) -> Option<BTreeMap<String, Option<Vec<Alert>>>> {
    let query = StatusQuery::Deployments {
        owner: (!ledger.is_admin()).then(|| ledger.own().into()),
        prefix: String::new(),
        after: None,
        limit: usize::MAX,
        files: false,
    };
    let response = timeout_at(deadline, status::read(&ledger.cx, query, false)).await.ok()?.ok()?;
    let mut reads = Vec::new();
    for status in response.deployments {
        let name = status.key.relative_to(ledger.own());
        reads.push(async move {
            let health = timeout_at(deadline, services.deployments().health(&ledger.cx.user, &name)).await;
            (name, health.ok().and_then(Result::ok).map(|health| health.alerts))
        });
    }
    Some(stream::iter(reads).buffer_unordered(CONCURRENCY).collect().await)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unread_deployment_is_named_and_hides_no_other() {
        let drifted = Alert::warning("DmlDeploymentDrifted", Some("a"), "");
        let deployments = BTreeMap::from([("a".into(), Some(vec![drifted.clone()])), ("b".into(), None)]);
        let alerts = ModelAlerts { deployments: Some(deployments), triggers: Some(Vec::new()) }.into_alerts();
        assert_eq!((alerts[0].name.as_str(), &alerts[1..]), ("DmlHealthUnknown", &[drifted][..]));
        assert!(alerts[0].message.contains("1 deployment (b)"), "{alerts:?}");
    }
}
