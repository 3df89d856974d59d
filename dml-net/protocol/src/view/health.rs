//! The health of a cluster, and what needs attention.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::format::{ago, until, utc_time};

const DAY_MS: u64 = 24 * 3_600_000;

/// The health of a cluster, as far as the user may see it.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct HealthView {
    /// What needs attention, the most severe first.
    pub alerts: Vec<Alert>,
    /// The used fraction of the ledger's quota.
    pub ledger_use: f64,
    /// The used fraction of the share of the ledger that the user's owner has. Null if it has no limit of its own.
    pub share_use: Option<f64>,
    /// The used fraction of the fullest disk of an active node. Null if none is known.
    pub disk_use: Option<f64>,
    /// The time at which the last complete snapshot ended, in milliseconds since the Unix epoch. Null if there was none.
    pub last_snapshot_ms: Option<u64>,
    /// The earliest expiry of an active node's certificate, in milliseconds since the Unix epoch. Null if none is known.
    pub certificate_expires_ms: Option<u64>,
}

impl HealthView {
    /// Returns the distinct labels of the alerts on a subject. See [`Alert::label`].
    #[doc(hidden)]
    pub fn labels(&self, kinds: &[(&str, &'static str)], subject: &str) -> Vec<&'static str> {
        let own = self.alerts.iter().filter(|alert| alert.subject.as_deref() == Some(subject));
        let mut labels = Vec::from_iter(own.filter_map(|alert| alert.label(kinds)));
        labels.dedup();
        labels
    }

    /// Returns `false` if some alerts could not be read.
    #[doc(hidden)]
    pub fn is_complete(&self) -> bool {
        self.alerts.iter().all(|alert| alert.name != "DmlHealthUnknown")
    }

    /// Returns the figures as labels and texts.
    #[doc(hidden)]
    pub fn figures(&self) -> [(&'static str, Option<String>); 5] {
        let percent = |fraction: f64| format!("{:.0}%", fraction * 100.0);
        [
            ("ledger used", Some(percent(self.ledger_use))),
            ("your share used", self.share_use.map(percent)),
            ("fullest disk", self.disk_use.map(percent)),
            ("last snapshot", Some(self.last_snapshot_ms.map_or_else(|| "never".into(), ago))),
            ("next certificate expiry", self.certificate_expires_ms.map(until)),
        ]
    }
}

/// A condition that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Alert {
    /// The urgency.
    pub severity: AlertSeverity,
    /// The name, such as `DmlWorkflowFailing`. The Prometheus rule for the same condition has it too.
    pub name: String,
    /// The workflow, deployment, owner or node concerned. Null for the whole cluster.
    pub subject: Option<String>,
    /// The problem and its remedy.
    pub message: String,
}

/// The urgency of an alert. The most urgent sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum AlertSeverity {
    /// Something has stopped working, or is about to.
    Critical,
    /// There is time to act.
    Warning,
}

impl AlertSeverity {
    /// Returns the name used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
        }
    }
}

impl Alert {
    /// The names of the alerts whose subject is a deployment, each with its label in a list.
    #[doc(hidden)]
    pub const ON_DEPLOYMENTS: &[(&str, &str)] = &[
        ("DmlDeploymentDrifted", "drift"),
        ("DmlQualityFalling", "falling quality"),
        ("DmlOutcomesMissing", "missing outcomes"),
        ("DmlOutcomesUnusable", "unusable outcomes"),
        ("DmlTrialStalled", "stalled trial"),
    ];

    /// The same for workflows.
    #[doc(hidden)]
    pub const ON_WORKFLOWS: &[(&str, &str)] = &[
        ("DmlWorkflowFailing", "failing"),
        ("DmlWorkflowRunFailed", "failed run"),
        ("DmlWorkflowOverdue", "overdue"),
        ("DmlTriggerBlocked", "blocked trigger"),
    ];

    /// Returns the alert's label, if it is one of `kinds`.
    #[doc(hidden)]
    pub fn label(&self, kinds: &[(&str, &'static str)]) -> Option<&'static str> {
        kinds.iter().find(|(name, _)| *name == self.name).map(|(_, label)| *label)
    }

    /// Creates a warning.
    #[doc(hidden)]
    pub fn warning(name: &str, subject: Option<&str>, message: impl Into<String>) -> Self {
        Self {
            severity: AlertSeverity::Warning,
            name: name.into(),
            subject: subject.map(Into::into),
            message: message.into(),
        }
    }

    /// Creates a critical alert.
    #[doc(hidden)]
    pub fn critical(name: &str, subject: Option<&str>, message: impl Into<String>) -> Self {
        Self { severity: AlertSeverity::Critical, ..Self::warning(name, subject, message) }
    }
}

/// The period in which a certificate is valid. The earlier expiry sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct CertificateValidity {
    /// The expiry, in milliseconds since the Unix epoch.
    pub expires_ms: u64,
    /// The time from issue to expiry, in milliseconds.
    pub lifetime_ms: u64,
}

impl CertificateValidity {
    /// Returns an alert if the certificate expires soon. Renewal is due at half of the lifetime, so a short-lived
    /// certificate gives none while that works.
    #[doc(hidden)]
    pub fn alert(self, holder: &str, now_ms: u64) -> Option<Alert> {
        let left_ms = self.expires_ms.saturating_sub(now_ms);
        let expiry = utc_time(self.expires_ms);
        let message = format!(
            "the certificate of {holder} is valid only until {expiry}: run `dml cert renew` on its file"
        );
        if left_ms < (7 * DAY_MS).min(self.lifetime_ms / 10) {
            return Some(Alert::critical("DmlCertificateAboutToExpire", Some(holder), message));
        }
        (left_ms < (30 * DAY_MS).min(self.lifetime_ms / 4))
            .then(|| Alert::warning("DmlCertificateExpiring", Some(holder), message))
    }
}

#[cfg(test)]
mod tests {
    use super::{AlertSeverity::*, *};

    #[test]
    fn a_certificate_alerts_only_well_after_its_renewal_was_due() {
        for (lifetime, age, expected) in [
            (365, 334, None),
            (365, 336, Some(Warning)),
            (365, 359, Some(Critical)),
            (365, 400, Some(Critical)),
            (7, 4, None),
            (7, 6, Some(Warning)),
        ] {
            let validity =
                CertificateValidity { expires_ms: lifetime * DAY_MS, lifetime_ms: lifetime * DAY_MS };
            let severity = validity.alert("db-1", age * DAY_MS).map(|alert| alert.severity);
            assert_eq!(severity, expected, "day {age} of {lifetime}");
        }
    }
}
