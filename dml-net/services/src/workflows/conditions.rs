//! Evaluates the condition of a trigger on a deployment.

use dml_compute::metrics::ranking_metrics;
use dml_core::{
    Scope, Task,
    workflow::{Cause, DriftTrigger, QualityTrigger, Triggers},
};
use dml_net_protocol::{
    format::{exact_time, number},
    literal,
    problem::Problem,
    view::{ColumnDrift, Decay, DriftView, PeriodQuality, QualityQuery, VersionQuality},
};
use dml_net_worker::streams::now_ms;
use serde_json::{Value, json};

use crate::{
    Requester, Services,
    deployments::{
        DAY_MS,
        decay::{self, MIN_OUTCOMES},
        deployment_log::DeploymentLog,
        drift::has_baseline,
        health::{Observation, describe_decay},
        quality::SMALL_LOG_ROWS,
    },
};

/// The fraction of its limit below which drift has receded. Drift that hovers at the limit thus stays one episode.
const RECEDED_FRACTION: f64 = 2.0 / 3.0;

/// The finding about a condition, with a sentence that states the evidence.
#[derive(Debug, PartialEq)]
pub(super) enum Condition {
    Clear(String),
    Uncertain(String),
    Holds(String, Evidence),
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct Evidence {
    pub(super) event: Value,
    /// The time of the latest rows that a further run could use.
    pub(super) latest_rows_ms: Option<u64>,
    /// Runs before this time belong to an earlier episode.
    pub(super) since_ms: u64,
}

/// Returns what keeps a trigger from ever firing. It reads no log.
pub(super) async fn obstacle(
    services: &Services,
    user: &Requester,
    seen: &Observation,
    cause: Cause,
    triggers: &Triggers,
) -> Result<Option<String>, Problem> {
    let ledger = services.ledger(user, Scope::Read)?;
    let name = seen.name();
    let Some(model) = seen.serving_name() else { return Ok(None) };
    if cause == Cause::Drift {
        let reason = format!("the training data of {model} is unknown; register it with --reference");
        return Ok((!has_baseline(&ledger, seen.key(), &seen.deployment).await?).then_some(reason));
    }
    if seen.log().is_none() {
        return Ok(Some(format!("{name} logs no predictions; deploy it with --log-predictions")));
    }
    let Some(trigger) = triggers.quality.as_ref().filter(|_| cause == Cause::Quality) else {
        return Ok(None);
    };
    let metric = trigger.metric.as_str();
    let log = DeploymentLog::open(&ledger, &name).await?;
    let contract = log.serving_contract().await?;
    let task = if contract.is_classifier { Task::Classification } else { Task::Regression };
    let mut metrics = ranking_metrics(task, contract.classes.len(), None);
    let serving = seen.deployment.serving.as_ref().map(ToString::to_string).unwrap_or_default();
    let own = log.meaning(&serving).await?.objective.metric().map(|own| own.name());
    metrics.extend(own.filter(|own| !metrics.contains(own)));
    if !metrics.contains(&metric) {
        return Ok(Some(format!("{model} has no metric {metric}; use one of {}", metrics.join(", "))));
    }
    let is_undefined = seen.serving().is_some_and(|version| {
        version.outcomes >= trigger.min_outcomes && !version.metrics.contains_key(metric)
    });
    Ok(is_undefined.then(|| {
        format!("{metric} is undefined on the outcomes of {model}; see `dml deployment quality {name}`")
    }))
}

/// For a view, `is_brief` spares a large log the join, and takes the recent quality from its stored report.
pub(super) async fn evaluate(
    services: &Services,
    user: &Requester,
    seen: &Observation,
    (cause, triggers): (Cause, &Triggers),
    is_brief: bool,
) -> Result<Condition, Problem> {
    let name = seen.name();
    let Some(model) = seen.serving_name() else {
        return Ok(Condition::Uncertain(format!("{name} serves no version yet")));
    };
    let is_large =
        seen.report.versions.iter().map(|version| version.predictions).sum::<u64>() > SMALL_LOG_ROWS;
    let mut condition = match (cause, &triggers.drift, &triggers.quality) {
        (Cause::Drift, Some(trigger), _) => {
            on_drift(trigger, services.deployments().drift(user, &name).await?.items.first())
        }
        (Cause::Quality, _, Some(trigger)) if is_brief && is_large => {
            let recent = seen.serving().and_then(|version| version.recent.clone());
            on_quality(trigger, &model, &recent.unwrap_or_default(), &seen.delay_remark())
        }
        (Cause::Quality, _, Some(trigger)) => {
            let report = services
                .deployments()
                .logged_quality(user, &name, &window(trigger, seen.report.mature_ms))
                .await?;
            let version =
                report.versions.into_iter().find(|version| version.model == model && !version.shadow);
            let VersionQuality { outcomes, metrics, intervals, .. } = version.unwrap_or_default();
            let found = PeriodQuality { outcomes, metrics, intervals, ..PeriodQuality::default() };
            on_quality(trigger, &model, &found, &seen.delay_remark())
        }
        (Cause::Trial, ..) => on_trial(seen),
        _ => on_decay(seen, &model),
    };
    if let Condition::Holds(_, evidence) = &mut condition {
        // Names in the event are relative to the owner, not to the user who reads the state.
        evidence.event["deployment"] = seen.key().name().into();
        evidence.event["model"] = json!(seen.deployment.serving.as_ref().map(ToString::to_string));
        evidence.latest_rows_ms = evidence.latest_rows_ms.max(seen.report.last_outcome_ms);
    }
    Ok(condition)
}

fn on_drift(trigger: &DriftTrigger, drift: Option<&DriftView>) -> Condition {
    let excess = |column: &ColumnDrift| column.psi / trigger.threshold.max(column.noise);
    let columns = drift.into_iter().flat_map(DriftView::columns).filter(|column| column.note.is_none());
    let Some((drift, column)) = drift.zip(columns.max_by(|a, b| excess(a).total_cmp(&excess(b)))) else {
        let reason = drift.and_then(|drift| drift.note.clone());
        return Condition::Uncertain(reason.unwrap_or_else(|| "no column can be tested yet".into()));
    };
    let message = format!("the highest PSI is {}, of {}", number(column.psi), column.name);
    if excess(column) >= 1.0 {
        let event = json!({"column": column.name, "psi": column.psi});
        return Condition::Holds(message, Evidence { event, latest_rows_ms: drift.until_ms, since_ms: 0 });
    }
    let is_deferred = drift.features.iter().any(|feature| feature.note.is_some());
    if excess(column) < RECEDED_FRACTION && !is_deferred {
        Condition::Clear(message)
    } else {
        Condition::Uncertain(message)
    }
}

/// Returns a trigger's days. They end now, unless the latest day or more still waits for its outcomes.
fn window(trigger: &QualityTrigger, mature_ms: Option<u64>) -> QualityQuery {
    let until_ms = mature_ms.filter(|mature_ms| (*mature_ms as i64) < now_ms() - DAY_MS);
    let since_ms =
        until_ms.unwrap_or(now_ms() as u64).saturating_sub(u64::from(trigger.days) * DAY_MS as u64);
    let until = until_ms.map(|until_ms| exact_time(until_ms - 1));
    literal!(QualityQuery { since: Some(exact_time(since_ms)), until, stale: false })
}

fn on_quality(trigger: &QualityTrigger, model: &str, version: &PeriodQuality, delay: &str) -> Condition {
    let QualityTrigger { metric, above, below, days, min_outcomes, .. } = trigger;
    let outcomes = version.outcomes;
    if outcomes < *min_outcomes {
        return Condition::Uncertain(format!(
            "{model} has {outcomes} of {min_outcomes} outcomes within {days}d{delay}"
        ));
    }
    let Some(&value) = version.metrics.get(metric) else {
        return Condition::Uncertain(format!("{metric} is undefined on the latest outcomes of {model}"));
    };
    let message = format!("the {metric} of {model} is {}", number(value));
    let is_beyond =
        |value: f64| above.is_some_and(|limit| value > limit) || below.is_some_and(|limit| value < limit);
    if is_beyond(value) {
        let event = json!({"metric": metric, "value": value, "outcomes": outcomes});
        return Condition::Holds(message, Evidence { event, ..Evidence::default() });
    }
    let is_uncertain = version.intervals.get(metric).into_iter().flatten().copied().any(is_beyond);
    if is_uncertain { Condition::Uncertain(message) } else { Condition::Clear(message) }
}

fn on_decay(seen: &Observation, model: &str) -> Condition {
    let version = seen.serving();
    if let Some(decay) = version.and_then(|version| version.decay.as_ref()) {
        let event = json!({"metric": decay.metric, "value": decay.value, "expected": decay.expected});
        let evidence = Evidence { event, latest_rows_ms: None, since_ms: decay.since_ms };
        return Condition::Holds(describe_decay(model, decay), evidence);
    }
    let recent = version.and_then(|version| version.recent.as_ref());
    // A successor that was trained on rows from both sides of a change meets its own low expectation.
    if let Some((decay, recent)) = seen.latest_decay().zip(recent)
        && decay::persists(decay, recent)
    {
        let Decay { metric, expected, .. } = decay;
        let value = recent.metrics[metric];
        let message = format!(
            "the {metric} of {model} is {}, and has not recovered to {}",
            number(value),
            number(*expected)
        );
        let Some(since_ms) = seen.pure_since_ms(decay) else {
            return Condition::Uncertain(format!(
                "{message}; retraining waits for the outcomes of later queries"
            ));
        };
        let event = json!({"metric": metric, "value": value, "expected": expected});
        return Condition::Holds(message, Evidence { event, latest_rows_ms: None, since_ms });
    }
    let outcomes = recent.map_or(0, |recent| recent.outcomes);
    if outcomes < MIN_OUTCOMES {
        return Condition::Uncertain(format!(
            "{model} has {outcomes} of {MIN_OUTCOMES} outcomes{}",
            seen.delay_remark()
        ));
    }
    let has_rare_class = recent.is_some_and(|recent| {
        recent.metrics.contains_key("log_loss") && !recent.intervals.contains_key("log_loss")
    });
    match seen.unusable_outcomes() {
        Some(reason) => Condition::Uncertain(reason),
        None if has_rare_class => Condition::Uncertain(format!(
            "a class of {model} has too few outcomes, so only its error rate can show a decay"
        )),
        None if version.is_some_and(|version| version.expected.is_empty()) => Condition::Uncertain(format!(
            "the metrics of {model} in training are unknown, so only its earlier outcomes can show a decay"
        )),
        None => Condition::Clear(format!("{outcomes} recent outcomes show no decay of {model}")),
    }
}

fn on_trial(seen: &Observation) -> Condition {
    let Some(trial) = seen.trial() else { return Condition::Clear("there is no canary or shadow".into()) };
    let message = format!("{} {}", trial.challenger, trial.message);
    // Without outcomes, a daily run can still find that the challenger fails or disagrees.
    if trial.outcomes == 0 && (trial.since_ms as i64) > now_ms() - DAY_MS {
        return Condition::Uncertain(message);
    }
    let event = json!({"challenger": trial.challenger, "outcomes": trial.outcomes});
    Condition::Holds(message, Evidence { event, latest_rows_ms: None, since_ms: trial.since_ms })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_metric_needs_enough_outcomes_and_is_clear_once_its_interval_has_recovered() {
        let trigger: QualityTrigger =
            serde_json::from_value(json!({"deployment": "d", "metric": "r2", "below": 0.8})).unwrap();
        let find = |outcomes: u64, value: f64| {
            let mut version = PeriodQuality { outcomes, ..Default::default() };
            version.metrics.insert("r2".into(), value);
            version.intervals.insert("r2".into(), [value - 0.05, value + 0.05]);
            on_quality(&trigger, "d@1", &version, "")
        };
        assert!(matches!(find(100, 0.79), Condition::Holds(..)));
        assert!(matches!(find(99, 0.1), Condition::Uncertain(_)));
        assert!(matches!(find(100, 0.82), Condition::Uncertain(_)));
        assert!(matches!(find(100, 0.9), Condition::Clear(_)));
    }

    #[test]
    fn a_window_ends_at_the_latest_queries_that_have_their_outcomes() {
        let trigger: QualityTrigger =
            serde_json::from_value(json!({"deployment": "d", "metric": "r2", "below": 0.8})).unwrap();
        let late = window(&trigger, Some(10 * DAY_MS as u64));
        assert!(late.since.unwrap().starts_with("1970-01-04T00:00:00"));
        assert_eq!(late.until.unwrap(), "1970-01-10T23:59:59.999Z");
        assert_eq!(window(&trigger, Some(now_ms() as u64 - 1000)).until, None);
    }
}
