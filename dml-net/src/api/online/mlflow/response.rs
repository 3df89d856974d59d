//! The responses of `/invocations`, in the forms that MLflow's server has for scikit-learn and ONNX models.

use arrow_array::{
    Array, ArrayRef, RecordBatch,
    cast::AsArray,
    types::{Float64Type, Int64Type},
};
use axum::response::{IntoResponse, Response};
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    tensor::{ElementType, Tensor},
    view::Note,
};
use dml_net_worker::serving::request_ids;
use serde::Serialize;

use super::Dialect;
use crate::api::{
    note_headers,
    online::{
        frame::bad_field,
        json::{Datum, quote},
        kserve,
        labels::LabelType,
        tensors,
    },
};

/// The scikit-learn method whose result a response has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PredictMethod {
    Predict,
    PredictProba,
    /// `Booster.predict` with a binary objective, which gives only the probability of the second.
    Booster,
}

impl PredictMethod {
    /// The name of the option in `params` and in the query string.
    pub(crate) const PARAMETER: &str = "predict_method";

    pub(crate) fn parse(name: &str) -> Result<Self, Problem> {
        match name {
            "predict" => Ok(Self::Predict),
            "predict_proba" => Ok(Self::PredictProba),
            _ => Err(bad_field(format!(
                "predict_method must be predict or predict_proba, not {}",
                quote(name)
            ))),
        }
    }
}

#[derive(Serialize)]
struct Predictions<'a> {
    predictions: Datum<'a>,
    /// The labels in the order of the probabilities.
    #[serde(skip_serializing_if = "Option::is_none")]
    classes: Option<Vec<Datum<'a>>>,
    /// The generated IDs in the prediction log.
    #[serde(skip_serializing_if = "Option::is_none")]
    prediction_ids: Option<Vec<String>>,
    #[serde(skip_serializing_if = "<[Note]>::is_empty")]
    notes: &'a [Note],
}

impl IntoResponse for Predictions<'_> {
    fn into_response(self) -> Response {
        note_headers::attach(Json(&self).into_response(), self.notes)
    }
}

/// Responds with the column `prediction`, or with the columns `probability_<label>`. A model with other outputs
/// gives one object per row, as a data frame does in MLflow.
pub(crate) fn from_table(
    predicted: &RecordBatch,
    label_output: Option<ElementType>,
    method: PredictMethod,
    id_prefix: Option<&str>,
    notes: &[Note],
) -> Result<Response, Problem> {
    let names = predicted.schema_ref().fields().iter().map(|field| field.name().as_str());
    let columns: Vec<(&str, &ArrayRef)> = names.zip(predicted.columns()).collect();
    let (classes, probabilities): (Vec<&str>, Vec<&ArrayRef>) = columns
        .iter()
        .filter_map(|(name, column)| Some((name.strip_prefix("probability_")?, *column)))
        .unzip();
    let scored = columns.iter().filter_map(|(name, _)| name.strip_prefix("score_"));
    let labels: Vec<&str> = scored.chain(classes.iter().copied()).collect();
    let label_type = label_output.map_or_else(|| LabelType::of(&labels), LabelType::of_output);
    let rows = 0..predicted.num_rows();
    let prediction_ids = generated_ids(id_prefix, predicted.num_rows());
    let document = match (method, predicted.column_by_name("prediction")) {
        (PredictMethod::Booster, _) if classes.len() == 2 => {
            let values = rows.map(|row| cell(probabilities[1], row, LabelType::Text));
            Predictions { predictions: Datum::Array(values.collect()), classes: None, prediction_ids, notes }
        }
        (PredictMethod::PredictProba | PredictMethod::Booster, _) if classes.is_empty() => {
            return Err(bad_field("this model has no class probabilities: omit predict_method"));
        }
        (PredictMethod::PredictProba | PredictMethod::Booster, _) => {
            let row =
                |row| Datum::Array(probabilities.iter().map(|p| cell(p, row, LabelType::Text)).collect());
            let classes = classes.iter().map(|class| label_type.convert(class)).collect();
            Predictions {
                predictions: Datum::Array(rows.map(row).collect()),
                classes: Some(classes),
                prediction_ids,
                notes,
            }
        }
        (PredictMethod::Predict, Some(prediction)) => {
            let values = rows.map(|row| cell(prediction, row, label_type));
            Predictions { predictions: Datum::Array(values.collect()), classes: None, prediction_ids, notes }
        }
        (PredictMethod::Predict, None) => {
            let record = |row| {
                let fields =
                    columns.iter().map(|(name, column)| ((*name).into(), cell(column, row, LabelType::Text)));
                Datum::Object(fields.collect())
            };
            Predictions {
                predictions: Datum::Array(rows.map(record).collect()),
                classes: None,
                prediction_ids,
                notes,
            }
        }
    };
    Ok(document.into_response())
}

/// Responds with every output by name, or for KServe by instance.
pub(super) fn from_tensors(
    outputs: &[Tensor],
    dialect: Dialect,
    id_prefix: Option<&str>,
    notes: &[Note],
) -> Result<Response, Problem> {
    let fields = outputs.iter().map(|output| Ok((output.name().into(), tensors::to_nested(output)?)));
    let fields = fields.collect::<Result<_, Problem>>()?;
    let rows = outputs.first().and_then(|output| output.shape().first().copied());
    let prediction_ids = generated_ids(id_prefix, rows.unwrap_or(1));
    let predictions = match dialect {
        Dialect::Mlflow => Datum::Object(fields),
        Dialect::KServe => kserve::by_instance(fields),
    };
    Ok(Predictions { predictions, classes: None, prediction_ids, notes }.into_response())
}

fn generated_ids(prefix: Option<&str>, rows: usize) -> Option<Vec<String>> {
    Some(request_ids::generate(prefix?, rows).iter().flatten().map(String::from).collect())
}

/// Returns a value of an output column. Strings are converted to `label_type`.
fn cell(column: &ArrayRef, row: usize, label_type: LabelType) -> Datum<'_> {
    if column.is_null(row) {
        Datum::Null
    } else if let Some(numbers) = column.as_primitive_opt::<Float64Type>() {
        Datum::Float(numbers.value(row))
    } else if let Some(integers) = column.as_primitive_opt::<Int64Type>() {
        Datum::Integer(integers.value(row))
    } else if let Some(labels) = column.as_string_opt::<i32>() {
        label_type.convert(labels.value(row))
    } else {
        column.as_boolean_opt().map_or(Datum::Null, |flags| Datum::Bool(flags.value(row)))
    }
}
