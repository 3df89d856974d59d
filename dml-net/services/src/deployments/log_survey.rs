//! A first pass over a prediction log, which decides the type of its labels and finds what its table must warn of.

use std::{collections::BTreeSet, sync::Arc};

use arrow_array::{ArrayRef, BooleanArray, Float64Array, Int64Array, cast::AsArray};
use dml_core::{ColumnType, Note};
use dml_net_protocol::{
    format::{abbreviate, utc_time},
    problem::Problem,
    view::DatasetView,
};
use dml_net_worker::serving::{
    log_columns::{INPUT, OUTPUT, SERVED_OUTPUT},
    request_ids::canonical,
};

use super::{
    deployment_log::DeploymentLog,
    join::{Join, update},
    log_outputs::Side,
    outcome_index::JoinedBatch,
};
use crate::{datasets::dataset_record, registry::contract::Contract};

/// The types that labels may have in a user's table. They are stored as text.
const LABEL_TYPES: [ColumnType; 3] = [ColumnType::Boolean, ColumnType::Integer, ColumnType::Float];

#[derive(Default)]
pub(super) struct LogSurvey {
    /// The type of the target, unless the labels remain text.
    pub(super) label_type: Option<ColumnType>,
    pub(super) notes: Vec<Note>,
    /// The versions of the rows that have an outcome.
    versions: BTreeSet<String>,
    /// The classes that a training view's labels should have, until another is found. Typed labels have their own check.
    classes: Vec<String>,
}

impl LogSurvey {
    /// Reads the join if that is necessary, and rewinds it.
    pub(super) async fn new(
        log: &DeploymentLog,
        contract: &Contract,
        join: &mut Join,
        is_training: bool,
        known_labels: bool,
    ) -> Result<Self, Problem> {
        let mut survey = Self { label_type: label_type(log, contract).await?, ..Self::default() };
        if is_training && !known_labels && survey.label_type.is_none() {
            survey.classes.clone_from(&contract.classes);
        }
        if is_training || survey.label_type.is_some() || join.outcome_type().is_some() {
            while let Some(batch) = join.next_batch().await? {
                update(&mut survey, move |survey| survey.add(&batch, is_training)).await?;
            }
            survey.notes.extend(join.counts().warnings());
            if let Some(until_ms) = join.fair_until_ms().filter(|_| is_training) {
                let remedy = if known_labels { "they are left out" } else { "leave them out with --until" };
                let message = format!(
                    "the rows after {} lack the outcomes of a class that takes longer: {remedy}",
                    utc_time(until_ms.max(0) as u64)
                );
                survey.notes.push(Note::warning("uneven-delays", message));
                if known_labels {
                    join.end_at(until_ms);
                }
            }
            join.rewind();
        }
        if is_training {
            let note = missing_inputs(log, &survey.versions, join).await?;
            survey.notes.extend(note);
            if contract.classes.len() > 2
                && survey.label_type.is_some_and(|r#type| r#type != ColumnType::Boolean)
            {
                let message = "the numbers are classes: set the task to classification when you train on a downloaded copy";
                survey
                    .notes
                    .push(Note::warning(<DatasetView>::NUMERIC_CLASSES, message).in_column(&contract.target));
            }
        }
        Ok(survey)
    }

    fn add(&mut self, batch: &JoinedBatch, is_training: bool) {
        let own = batch.side(Side::Own);
        for row in 0..batch.rows.num_rows() {
            if batch.outcome(row).is_some() && !self.versions.contains(own.model(row)) {
                self.versions.insert(own.model(row).into());
            }
        }
        self.check_labels(&batch.stored);
        let is_stray =
            |label: &&str| !self.classes.is_empty() && !self.classes.iter().any(|class| class == label);
        if let Some(label) = batch.outcomes.iter().flatten().find(is_stray) {
            let message = format!(
                "the label {:?} is no class of the serving version, and would become one: correct it if it is a mistake",
                abbreviate(label, 40)
            );
            self.notes.push(Note::warning("unknown-class", message));
            self.classes.clear();
        }
        for (field, values) in batch.rows.schema_ref().fields().iter().zip(batch.rows.columns()) {
            if !is_training && is_prediction(field.name()) {
                self.check_labels(values);
            }
        }
    }

    fn check_labels(&mut self, values: &ArrayRef) {
        let Some((r#type, labels)) = self.label_type.zip(values.as_string_opt::<i32>()) else { return };
        if let Some(label) = labels.iter().flatten().find(|label| !fits(label, r#type)) {
            let message = format!(
                "all labels are text, because {:?} does not have the target's type ({}): correct that outcome, or select a later time",
                abbreviate(label, 40),
                r#type.name()
            );
            self.notes.push(Note::warning("labels-as-text", message));
            self.label_type = None;
        }
    }
}

/// Returns `true` if a stored column holds predicted values or labels.
pub(super) fn is_prediction(column: &str) -> bool {
    matches!(column.strip_suffix("prediction"), Some(OUTPUT | SERVED_OUTPUT))
}

/// Converts labels to the surveyed type. Returns other columns unchanged.
pub(super) fn parse_labels(values: &ArrayRef, r#type: ColumnType) -> ArrayRef {
    let Some(labels) = values.as_string_opt::<i32>() else { return values.clone() };
    let labels = labels.iter();
    match r#type {
        ColumnType::Boolean => {
            Arc::new(labels.map(|label| label?.parse::<bool>().ok()).collect::<BooleanArray>())
        }
        ColumnType::Integer => {
            Arc::new(labels.map(|label| label?.parse::<i64>().ok()).collect::<Int64Array>())
        }
        ColumnType::Float => {
            Arc::new(labels.map(|label| label?.parse::<f64>().ok()).collect::<Float64Array>())
        }
        ColumnType::Text | ColumnType::Date | ColumnType::DateTime => values.clone(),
    }
}

/// Returns `true` if one of [`LABEL_TYPES`] holds a label without changing its spelling.
fn fits(label: &str, r#type: ColumnType) -> bool {
    match r#type {
        ColumnType::Boolean => label.parse::<bool>().is_ok(),
        ColumnType::Integer => label.parse::<i64>().is_ok_and(|number| number.to_string() == label),
        ColumnType::Float => label
            .parse::<f64>()
            .is_ok_and(|number| number.is_finite() && number.to_string() == canonical(label)),
        ColumnType::Text | ColumnType::Date | ColumnType::DateTime => false,
    }
}

/// Returns the type of the serving classifier's target in its training data or, without that data, of its classes.
async fn label_type(log: &DeploymentLog, contract: &Contract) -> Result<Option<ColumnType>, Problem> {
    let serving = log.deployment.serving.as_ref().filter(|_| !contract.classes.is_empty());
    let Some(serving) = serving else { return Ok(None) };
    let mut trained = None;
    if let Some(id) = log.lineage(&serving.to_string()).await?.and_then(|lineage| lineage.dataset) {
        let columns = match dataset_record::fetch(&log.cx, id).await {
            Err(problem) if matches!(problem.status, 403 | 404 | 410) => Vec::new(),
            found => found?.columns,
        };
        trained = columns.iter().find(|column| column.name == contract.target).map(|column| column.r#type);
    }
    Ok(LABEL_TYPES.into_iter().find(|r#type| match trained {
        Some(trained) => trained == *r#type,
        None => contract.classes.iter().all(|class| fits(class, *r#type)),
    }))
}

/// Warns of inputs that were not logged in all rows, because training would take them for missing values.
async fn missing_inputs(
    log: &DeploymentLog,
    versions: &BTreeSet<String>,
    join: &Join,
) -> Result<Option<Note>, Problem> {
    let inputs: Vec<&str> = join.columns().iter().filter_map(|(name, _)| name.strip_prefix(INPUT)).collect();
    let mut omitted: Vec<&str> = inputs.iter().copied().filter(|name| join.omits_input(name)).collect();
    let mut gaps = Vec::new();
    for version in versions {
        let Some(contract) = log.contract(version).await? else {
            gaps.push(format!("{version} is purged, so its columns are unknown"));
            continue;
        };
        let is_used =
            |name: &str| contract.columns.iter().any(|column| column.name == name && !column.is_unused);
        let unused: Vec<&str> = inputs.iter().copied().filter(|name| !is_used(name)).collect();
        if !unused.is_empty() && !contract.columns.is_empty() {
            omitted.retain(|name| !unused.contains(name));
            gaps.push(format!("{version} does not use {}", unused.join(", ")));
        }
    }
    if !omitted.is_empty() {
        gaps.push(format!("the log left out {} for a while", omitted.join(", ")));
    }
    let message = format!(
        "inputs that were not logged appear as missing values ({}): select the time after the change, or train without these columns",
        abbreviate(&gaps.join("; "), 400)
    );
    Ok((!gaps.is_empty()).then(|| Note::warning("inputs-not-logged", message)))
}
