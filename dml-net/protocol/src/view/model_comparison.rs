//! Request and response types for comparing two models on a table.

use std::collections::BTreeMap;

use dml_compute::{
    metrics::Breakdown,
    model::comparison::{CHAMPION_TRAINING_ROWS, Comparison, TRAINING_DATA, UNUSABLE_LABELS},
};
use dml_core::{ErrorCode, Note};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ComparisonVerdict, MaxFailed, MetricComparison, PredictOptions};
use crate::{format::counted, problem::Problem};

/// A request to compare a model, the champion, with a challenger.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct ComparisonRequest {
    /// A model, a training or a registered version.
    pub challenger: String,
    /// The ID or name of a dataset on which neither model was trained, or `file:NAME[@VERSION]`.
    pub dataset: String,
    /// The same rows as the challenger's input, if a file was uploaded once for each model. Defaults to `dataset`.
    pub challenger_dataset: Option<String>,
    /// The column with the true values. Defaults to the models' target.
    pub target: Option<String>,
    /// The share of rows that may be invalid for either model. They are left out for both.
    pub max_failed: Option<MaxFailed>,
    /// A column by whose values, ranges or periods the scores are also broken down.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<String>,
}

impl ComparisonRequest {
    /// Creates a request with the default options.
    pub fn new(challenger: impl Into<String>, dataset: impl Into<String>) -> Self {
        Self {
            challenger: challenger.into(),
            dataset: dataset.into(),
            challenger_dataset: None,
            target: None,
            max_failed: None,
            by: None,
        }
    }
}

/// The metrics of two models on the same rows.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ModelComparison {
    /// The name of the first model.
    pub champion: String,
    /// The name of the second model.
    pub challenger: String,
    /// The column with the true values.
    pub target: String,
    /// The positive class of both models' metrics, if there are two classes.
    pub positive: Option<String>,
    /// The column that weights both models' metrics, if any.
    pub weight: Option<String>,
    /// The number of scored rows.
    pub rows: u64,
    /// The number of rows that were left out, because they are invalid for either model.
    pub rows_failed: u64,
    /// A paired test of each metric.
    pub metrics: BTreeMap<String, MetricComparison>,
    /// The scores of the champion and of the challenger in the same segments. Absent unless the request has `by`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub segments: Option<[Breakdown; 2]>,
    /// Notes and warnings. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Note>,
}

impl ModelComparison {
    /// Fails if too many rows failed, or if none was scored.
    #[doc(hidden)]
    pub fn of(comparison: Comparison, options: &PredictOptions) -> Result<Self, Problem> {
        let Comparison {
            names: [champion, challenger],
            target,
            positive,
            weight,
            scored_rows: rows,
            failed_rows: rows_failed,
            segments,
            mut notes,
            ..
        } = comparison;
        if let Some(example) = &comparison.first_failure {
            options.failure_limit().check(rows_failed, comparison.table_rows, example)?;
            let message = format!(
                "both models' scores leave out {} that failed: {example}",
                counted(rows_failed, "row")
            );
            notes.push(Note::warning("failed-rows", message));
        }
        if rows == 0 {
            let detail = format!("the table has no values of the target '{target}' to compare the models on");
            return Err(Problem::of(ErrorCode::TooFewRows, detail));
        }
        let has_note = |code: &str| notes.iter().any(|note| note.code == code);
        let is_unsound = has_note(TRAINING_DATA) || has_note(UNUSABLE_LABELS);
        let favors_champion = has_note(CHAMPION_TRAINING_ROWS);
        let mut metrics = BTreeMap::new();
        for (name, metric) in comparison.metrics {
            let [champion, challenger] = metric.values;
            let mut verdict = ComparisonVerdict::of(&name, metric.interval, 0.0);
            // The interval does not cover a bias in the rows.
            if is_unsound || favors_champion && verdict == ComparisonVerdict::Worse {
                verdict = ComparisonVerdict::Undecided;
            }
            metrics.insert(
                name,
                MetricComparison {
                    champion,
                    challenger,
                    difference: metric.difference,
                    interval: metric.interval,
                    verdict,
                },
            );
        }
        Ok(Self {
            champion,
            challenger,
            target,
            positive,
            weight,
            rows,
            rows_failed,
            metrics,
            segments,
            notes,
        })
    }

    /// Describes in one line what was compared.
    pub fn summary(&self) -> String {
        let Self { champion, challenger, target, .. } = self;
        let mut text =
            format!("{challenger} against {champion}, predicting {target} for {}", counted(self.rows, "row"));
        text.extend(self.weight.iter().map(|weight| format!(", weighted by {weight}")));
        text.extend(self.positive.iter().map(|class| format!(" (positive class: {class})")));
        text
    }
}
