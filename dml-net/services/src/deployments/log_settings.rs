//! The settings of a prediction log in requests and views.

use dml_compute::table::find_columns;
use dml_core::{
    ErrorCode,
    ledger::{Deployment, Item, Key, LogSettings, MonitoringChange},
};
use dml_net_protocol::{
    format::{abbreviate, parse_duration},
    problem::Problem,
    view::{LogSettingsView, NewDeployment},
};
use dml_net_worker::{audit, serving::LogPart};

use crate::{Context, ledger::UserLedger, registry::contract::Contract};

fn bad_setting(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::BadField, detail)
}

/// Returns the options of a request. The ledger checks their ranges.
pub(super) fn requested(new: &NewDeployment) -> Result<MonitoringChange, Problem> {
    if new.shadow && new.canary.is_some() {
        return Err(bad_setting("a version is either a canary or a shadow: choose one"));
    }
    if let Some(is_on) = new.log_predictions {
        audit::note("log_predictions", is_on);
    }
    if new.shadow {
        audit::note("shadow", true);
    }
    let mut change = MonitoringChange::default();
    change.shadow = new.shadow;
    change.sticky.clone_from(&new.sticky);
    change.log = new.log_predictions;
    change.id_column.clone_from(&new.id_column);
    change.sample_ppm =
        new.log_sample.map(|share| (share * f64::from(LogSettings::FULL_SAMPLE)).round() as u32);
    change.retention_seconds =
        new.log_retention.as_deref().map(|text| parse_duration(text).unwrap_or_default().as_secs());
    change.exclude.clone_from(&new.log_exclude);
    Ok(change)
}

/// Refuses settings that would have no effect on a version, such as a misspelled column to leave out.
pub(super) async fn check(
    cx: &Context,
    change: &MonitoringChange,
    current: &Deployment,
    version: &Item,
) -> Result<(), Problem> {
    let mut next = current.clone();
    change.apply(&mut next, 0);
    let names_columns = change.id_column.is_some() || change.exclude.is_some();
    let Some(settings) = next.log else {
        if names_columns || change.sample_ppm.is_some() || change.retention_seconds.is_some() {
            return Err(bad_setting(format!("these settings need a prediction log: {TURN_ON}")));
        }
        return Ok(());
    };
    if settings.id_column.is_none() && settings.exclude.is_empty() {
        return Ok(());
    }
    if settings.id_column.as_ref().is_some_and(|column| settings.exclude.contains(column)) {
        return Err(bad_setting("the ID column cannot be left out of the log: use generated IDs instead"));
    }
    let contract = Box::pin(Contract::of_version(cx, version)).await?;
    let inputs: Vec<&str> = contract.columns.iter().map(|column| column.name.as_str()).collect();
    if inputs.is_empty() {
        return Err(bad_setting(
            "the model's inputs have no column names, so its log can have neither an ID column nor columns to leave out: declare its columns, or set both to \"\"",
        ));
    }
    if settings.id_column.as_ref() == Some(&contract.target) {
        return Err(bad_setting(
            "the ID column is the model's target: choose a column that the queries have",
        ));
    }
    // Decoders would take such a column for the ID alone, and hide it from the model.
    if let Some(column) = &settings.id_column
        && !inputs.contains(&column.as_str())
        && let Ok(found) = find_columns(std::slice::from_ref(column), &inputs)
    {
        let input = inputs[found[0]];
        return Err(bad_setting(format!(
            "the model spells the ID column {column:?} as {input:?}: use that name"
        )));
    }
    // An earlier version may have had a column that is already left out.
    let is_new = |name: &&String| current.log.as_ref().is_none_or(|log| !log.exclude.contains(*name));
    for name in settings.exclude.iter().filter(is_new) {
        if find_columns(std::slice::from_ref(name), &inputs).is_err() {
            let known = abbreviate(&inputs.join(", "), 400);
            return Err(bad_setting(format!(
                "the model has no input {name:?} to leave out of the log: use {known}"
            )));
        }
    }
    Ok(())
}

/// The remedy for a deployment without a log.
pub(super) const TURN_ON: &str =
    "turn it on with `dml deploy MODEL --log-predictions`, or the field log_predictions";

pub(super) fn view(settings: &LogSettings) -> LogSettingsView {
    LogSettingsView {
        enabled: settings.enabled,
        id_column: settings.id_column.clone(),
        sample: f64::from(settings.sample_ppm) / f64::from(LogSettings::FULL_SAMPLE),
        retention_seconds: settings.retention_seconds,
        exclude: settings.exclude.clone(),
    }
}

/// Deletes the log of a removed deployment.
pub(super) async fn discard(ledger: &UserLedger, key: &Key, settings: &LogSettings) {
    audit::note("deleted_log", true);
    for part in LogPart::ALL {
        if let Err(error) = ledger.cx.worker.streams.discard(&part.stream(key, settings)).await {
            tracing::warn!(%error, deployment = %key, "failed to delete a prediction log; it will expire");
        }
    }
}
