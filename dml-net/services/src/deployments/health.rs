//! The alerts about a deployment's models, and the state of its trial. Their names are those of `deploy/prometheus/rules.yaml`.

use dml_core::{
    Scope,
    ledger::{Deployment, Key, LogSettings, ModelVersion, Namespace},
};
use dml_net_protocol::{
    compile_once,
    format::{abbreviate, counted, number, span, utc_time},
    literal,
    problem::Problem,
    view::{Alert, Decay, DeploymentHealth, DriftView, QualityQuery, QualityView, TrialView, VersionQuality},
};
use dml_net_worker::streams::now_ms;

use super::{
    Deployments,
    decay::MIN_OUTCOMES,
    review::Review,
    status::{self, own_key, version_name},
};
use crate::Requester;

const DAY_MS: u64 = super::DAY_MS as u64;

/// The time beyond the delay of its outcomes after which a trial has stalled.
const MAX_TRIAL_MS: u64 = 21 * DAY_MS;

/// The warnings of a quality report after which its outcomes decide nothing.
const DISQUALIFYING: [&str; 2] = ["unmatched-outcomes", "one-class-outcomes"];

/// A deployment with the stored report on its log, as one user sees them.
pub(crate) struct Observation {
    key: Key,
    own: String,
    pub(crate) deployment: Deployment,
    /// Empty unless queries are logged.
    pub(crate) report: QualityView,
    /// The reason why no workflow promotes the challenger.
    hold: Option<String>,
}

#[compile_once]
impl Deployments<'_> {
    /// Returns a deployment's alerts, and the state of its trial. For a large log, they follow the stored quality report.
    pub async fn health(&self, user: &Requester, name: &str) -> Result<DeploymentHealth, Problem> {
        let observation = self.observe(user, name).await?;
        let drift = self.drift(user, name).await?.items.into_iter().next();
        let decay = observation.serving().and_then(|version| version.decay.clone());
        Ok(DeploymentHealth {
            alerts: observation.alerts(drift.as_ref(), now_ms() as u64),
            trial: observation.trial(),
            decay,
            changed_ms: observation
                .latest_decay()
                .map(|decay| observation.pure_since_ms(decay).unwrap_or(decay.since_ms)),
        })
    }

    pub(crate) async fn observe(&self, user: &Requester, name: &str) -> Result<Observation, Problem> {
        let ledger = self.0.ledger(user, Scope::Read)?;
        let key = own_key(&ledger, Namespace::Deployment, name)?;
        let deployment = status::deployment(&ledger, &key, false).await?.deployment;
        let mut observation = Observation {
            key,
            own: ledger.own().into(),
            deployment,
            report: QualityView::default(),
            hold: None,
        };
        if observation.log().is_some() {
            let query = literal!(QualityQuery { since: None, until: None, stale: true });
            observation.report = self.logged_quality(user, name, &query).await?;
            let Observation { key, deployment, .. } = &observation;
            if let Some(challenger) = challenger(deployment) {
                observation.hold =
                    Box::pin(Review { ledger: &ledger, key }.hold(deployment, challenger)).await?;
            }
        }
        Ok(observation)
    }
}

impl Observation {
    pub(crate) fn name(&self) -> String {
        self.key.relative_to(&self.own)
    }

    pub(crate) fn key(&self) -> &Key {
        &self.key
    }

    /// Returns the settings of the log while it is on.
    pub(crate) fn log(&self) -> Option<&LogSettings> {
        self.deployment.log.as_deref().filter(|log| log.enabled)
    }

    /// Returns the serving version, as the report names it.
    pub(crate) fn serving_name(&self) -> Option<String> {
        Some(version_name(&self.key, self.deployment.serving.as_ref()?, &self.own))
    }

    pub(crate) fn serving(&self) -> Option<&VersionQuality> {
        let model = self.serving_name()?;
        self.report.versions.iter().find(|version| version.model == model && !version.shadow)
    }

    pub(crate) fn latest_decay(&self) -> Option<&Decay> {
        self.report
            .versions
            .iter()
            .filter_map(|version| version.decay.as_ref())
            .max_by_key(|decay| decay.since_ms)
    }

    /// Returns the end of a decay's first period, which may have rows from before the change, if enough outcomes follow it.
    pub(crate) fn pure_since_ms(&self, decay: &Decay) -> Option<u64> {
        let start_ms = decay.since_ms + self.report.period_ms;
        let served = self.report.versions.iter().filter(|version| !version.shadow);
        let later = served.flat_map(|version| &version.periods).filter(|period| period.start_ms >= start_ms);
        (later.map(|period| period.outcomes).sum::<u64>() >= MIN_OUTCOMES).then_some(start_ms)
    }

    /// Returns a remark on the usual delay of outcomes, if that is worth mentioning.
    pub(crate) fn delay_remark(&self) -> String {
        let delay_ms = self.report.outcome_delay_ms.filter(|delay_ms| *delay_ms >= 60_000);
        delay_ms.map(|delay_ms| format!("; they take about {}", span(delay_ms / 1000))).unwrap_or_default()
    }

    pub(crate) fn trial(&self) -> Option<TrialView> {
        let Deployment { canary, updated_ms, .. } = &self.deployment;
        let challenger = version_name(&self.key, challenger(&self.deployment)?, &self.own);
        // A former champion's predictions from that time have no pairs.
        let is_tried =
            |entry: &&VersionQuality| entry.model == challenger && (entry.shadow || canary.is_some());
        let sum =
            |count: fn(&VersionQuality) -> u64| self.report.versions.iter().filter(is_tried).map(count).sum();
        let predictions: u64 = sum(|entry| entry.predictions);
        let ambiguous: u64 = sum(|entry| entry.ambiguous);
        let outcomes = sum(|entry| entry.outcomes) - ambiguous;
        let name = self.name();
        let message = if self.log().is_none() {
            format!("cannot be compared, because {name} logs no predictions")
        } else if predictions == 0 {
            "waits for queries".into()
        } else if outcomes + ambiguous == 0
            && self.report.notes.iter().any(|note| note.code == "unusable-outcomes")
        {
            "has no prediction that can be scored: see `dml deployment compare`".into()
        } else if ambiguous > outcomes / 9 {
            "waits for outcomes that name the time of their queries, because the IDs repeat".into()
        } else if outcomes < MIN_OUTCOMES {
            format!("waits for outcomes, and has {outcomes} of {MIN_OUTCOMES}{}", self.delay_remark())
        } else if let Some(reason) = &self.hold {
            format!("has {}, and waits for a person: {reason}", counted(outcomes, "outcome"))
        } else {
            format!(
                "has {}, and waits for a decision: see `dml deployment compare`",
                counted(outcomes, "outcome")
            )
        };
        Some(TrialView { challenger, since_ms: *updated_ms, predictions, outcomes, message })
    }

    fn alerts(&self, drift: Option<&DriftView>, now_ms: u64) -> Vec<Alert> {
        let name = self.name();
        let drifted = drift.filter(|drift| drift.alarm).map(|drift| {
            let columns = Vec::from_iter(drift.columns().filter(|column| column.alarm).map(|column| column.name.as_str()));
            format!(
                "the queries of '{name}' have drifted from the training data of {} ({}): see `dml deployment drift`",
                drift.model,
                abbreviate(&columns.join(", "), 100)
            )
        });
        let decayed = self.serving().and_then(|version| {
            let decay = describe_decay(&version.model, version.decay.as_ref()?);
            let next = match self.trial() {
                Some(trial) => format!("{} is on trial", trial.challenger),
                None => "see `dml deployment retrain`".into(),
            };
            Some(format!("the quality of '{name}' has fallen, as {decay}: {next}"))
        });
        let is_unread = self.log().is_some() && self.report.computed_ms == 0;
        let unread =
            is_unread.then(|| format!("the first report on the log of '{name}' is still being computed"));
        let conditions = [
            ("DmlHealthUnknown", unread),
            ("DmlDeploymentDrifted", drifted),
            ("DmlQualityFalling", decayed),
            ("DmlOutcomesMissing", self.missing_outcomes(now_ms)),
            ("DmlOutcomesUnusable", self.unusable_outcomes()),
            ("DmlTrialStalled", self.stalled_trial(now_ms)),
        ];
        conditions
            .into_iter()
            .filter_map(|(alert, message)| Some(Alert::warning(alert, Some(&name), message?)))
            .collect()
    }

    fn missing_outcomes(&self, now_ms: u64) -> Option<String> {
        let log = self.log()?;
        let QualityView { mature_ms, outcome_delay_ms, period_ms, .. } = self.report;
        let patience_ms = match outcome_delay_ms {
            Some(delay_ms) => delay_ms + (delay_ms / 4).max(2 * DAY_MS),
            // Without an ID column, a log may not be meant to get outcomes.
            None if log.id_column.is_some() => (log.retention_seconds * 800).clamp(2 * DAY_MS, 90 * DAY_MS),
            None => return None,
        };
        let periods = self.report.versions.iter().flat_map(|version| &version.periods);
        let oldest_ms =
            periods.map(|period| period.start_ms).filter(|start_ms| Some(*start_ms) >= mature_ms).min()?;
        (oldest_ms + period_ms + patience_ms < now_ms).then(|| {
            format!(
                "the predictions of '{}' lack their outcomes since {}{}: add them with `dml deployment outcomes`",
                self.name(),
                utc_time(oldest_ms),
                self.delay_remark()
            )
        })
    }

    pub(crate) fn unusable_outcomes(&self) -> Option<String> {
        let log = self.log()?;
        let is_ambiguous = self.serving().is_some_and(|version| version.ambiguous * 10 > version.outcomes);
        let is_late = self.report.outcome_delay_ms > Some(log.retention_seconds * 800);
        // Outcomes may precede their predictions in the log by a moment.
        let is_settled = self.report.last_outcome_ms.is_some() && !self.report.versions.is_empty();
        let reason = self.report.notes.iter().find(|note| match note.code.as_str() {
            "ambiguous-outcomes" => is_ambiguous,
            "short-retention" => is_late,
            code => is_settled && DISQUALIFYING.contains(&code),
        })?;
        Some(format!(
            "the outcomes of '{}' cannot decide on a new version, because {}",
            self.name(),
            reason.message
        ))
    }

    fn stalled_trial(&self, now_ms: u64) -> Option<String> {
        let log = self.log()?;
        let TrialView { challenger, since_ms, outcomes, message, .. } = self.trial()?;
        let delay_ms = self.report.outcome_delay_ms.unwrap_or(log.retention_seconds * 1000);
        let age_ms = now_ms.saturating_sub(since_ms);
        let is_held = self.hold.is_some() && outcomes >= MIN_OUTCOMES;
        (is_held || age_ms > delay_ms + MAX_TRIAL_MS).then(|| {
            format!(
                "the trial of {challenger} in '{}' has been open for {}; it {message}",
                self.name(),
                span(age_ms / 1000)
            )
        })
    }
}

fn challenger(deployment: &Deployment) -> Option<&ModelVersion> {
    deployment.canary.as_ref().map(|(canary, _)| canary).or(deployment.shadow.as_ref())
}

pub(crate) fn describe_decay(model: &str, decay: &Decay) -> String {
    let Decay { metric, value, expected, since_ms, .. } = decay;
    format!(
        "the {metric} of {model} is {} instead of {} since {}",
        number(*value),
        number(*expected),
        utc_time(*since_ms)
    )
}
