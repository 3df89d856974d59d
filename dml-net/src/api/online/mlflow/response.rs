//! The responses of `/invocations`, in the forms that MLflow's server has for scikit-learn and ONNX models.

use std::ops::Range;

use arrow_array::{ArrayRef, RecordBatch};
use axum::response::{IntoResponse, Response};
use dml_compute::import::LibraryOutput;
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    tensor::{ElementType, Tensor},
    view::Note,
};
use dml_net_worker::serving::{ModelSignature, onnx::OutputNames, request_ids};
use serde::Serialize;

use super::Dialect;
use crate::api::{
    note_headers,
    online::{
        frame::bad_field,
        json::{Datum, quote},
        kserve,
        labels::{LabelType, cell},
        python_output, tensors,
    },
};

/// The scikit-learn method whose result a response has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PredictMethod {
    Predict,
    PredictProba,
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

/// The columns of a table of predictions.
struct Columns<'a> {
    all: Vec<(&'a str, &'a ArrayRef)>,
    rows: Range<usize>,
    label_type: LabelType,
}

impl<'a> Columns<'a> {
    fn new(predicted: &'a RecordBatch, label_output: Option<ElementType>) -> Self {
        let names = predicted.schema_ref().fields().iter().map(|field| field.name().as_str());
        let all = names.zip(predicted.columns()).collect();
        let columns = Self { all, rows: 0..predicted.num_rows(), label_type: LabelType::Text };
        let labels: Vec<&str> = columns.scores().map(|(class, _)| class).collect();
        let label_type = label_output.map_or_else(|| LabelType::of(&labels), LabelType::of_output);
        Self { label_type, ..columns }
    }

    /// Returns each class that has a column with this prefix, and that column.
    fn by_class(&self, prefix: &'static str) -> impl Iterator<Item = (&'a str, &'a ArrayRef)> {
        self.all.iter().filter_map(move |(name, column)| Some((name.strip_prefix(prefix)?, *column)))
    }

    fn scores(&self) -> impl Iterator<Item = (&'a str, &'a ArrayRef)> {
        self.by_class("score_").chain(self.by_class("probability_"))
    }

    fn each_row(&self, value: impl Fn(usize) -> Datum<'a>) -> Datum<'a> {
        Datum::Array(self.rows.clone().map(value).collect())
    }

    /// Returns the records of the data frame that MLflow makes of a graph's outputs, each of which it flattens. Returns
    /// `None` if it could not make one.
    fn as_frame(&self, names: &'a OutputNames) -> Option<Datum<'a>> {
        if let ([name], None) = (names.values.as_slice(), &names.scores) {
            let cells =
                self.rows.clone().flat_map(|row| self.all.iter().map(move |(_, column)| (column, row)));
            let record = |(column, row): (&&'a ArrayRef, usize)| {
                Datum::Object(vec![(name.as_str().into(), cell(column, row, self.label_type))])
            };
            return Some(Datum::Array(cells.map(record).collect()));
        }
        if names.scores.is_none() && names.values.len() != self.all.len() {
            return None;
        }
        Some(self.each_row(|row| {
            let values = names.values.iter().zip(&self.all).enumerate().map(|(at, (name, (_, column)))| {
                let label_type = if at == 0 { self.label_type } else { LabelType::Text };
                (name.as_str().into(), cell(column, row, label_type))
            });
            let scores = names.scores.as_deref().map(|name| (name.into(), record(self.scores(), row)));
            Datum::Object(values.chain(scores).collect())
        }))
    }
}

fn record<'a>(columns: impl Iterator<Item = (&'a str, &'a ArrayRef)>, row: usize) -> Datum<'a> {
    Datum::Object(columns.map(|(name, column)| (name.into(), cell(column, row, LabelType::Text))).collect())
}

/// Responds with the column `prediction`, or with the columns `probability_<label>`. A model with other outputs
/// gives one object per row, as a data frame does in MLflow. Without a `method`, an imported model responds as its library does.
pub(super) fn from_table(
    predicted: &RecordBatch,
    signature: ModelSignature<'_>,
    method: Option<PredictMethod>,
    dialect: Dialect,
    id_prefix: Option<&str>,
    notes: &[Note],
) -> Result<Response, Problem> {
    let columns = Columns::new(predicted, signature.label_type);
    let label_type = columns.label_type;
    let (labels, probabilities): (Vec<&str>, Vec<&ArrayRef>) = columns.by_class("probability_").unzip();
    let library = signature.trained.filter(|_| method.is_none()).and_then(LibraryOutput::of);
    let names = signature.output_names.filter(|_| method.is_none() && dialect == Dialect::Mlflow);
    let mut classes = None;
    let python = signature.python_output.filter(|_| method != Some(PredictMethod::PredictProba));
    let predictions = if let Some(output) = python {
        python_output::to_json(output, predicted, dialect == Dialect::KServe)
    } else if let Some(frame) = names.and_then(|names| columns.as_frame(names)) {
        frame
    } else if let (Some(LibraryOutput::Probability), [_, second]) = (library, probabilities.as_slice()) {
        columns.each_row(|row| cell(second, row, LabelType::Text))
    } else if method == Some(PredictMethod::PredictProba) || library == Some(LibraryOutput::Probabilities) {
        if labels.is_empty() {
            return Err(bad_field("this model has no class probabilities: omit predict_method"));
        }
        classes = Some(labels.iter().map(|class| label_type.convert(class)).collect());
        columns.each_row(|row| {
            Datum::Array(probabilities.iter().map(|p| cell(p, row, LabelType::Text)).collect())
        })
    } else if let Some(prediction) = predicted.column_by_name("prediction") {
        columns.each_row(|row| {
            match library == Some(LibraryOutput::LabelArrays) && dialect == Dialect::Mlflow {
                true => Datum::Array(vec![cell(prediction, row, label_type)]),
                false => cell(prediction, row, label_type),
            }
        })
    } else {
        columns.each_row(|row| record(columns.all.iter().copied(), row))
    };
    let prediction_ids = generated_ids(id_prefix, predicted.num_rows());
    Ok(Predictions { predictions, classes, prediction_ids, notes }.into_response())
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
