//! Building an inference response, with JSON or binary tensors.

use std::collections::BTreeSet;

use axum::{
    http::header,
    response::{IntoResponse, Response},
};
use dml_net_protocol::{
    inference::{
        InferResponse, JSON_LENGTH_HEADER, OutputTensor, RequestedOutput, ResponseParameters,
        TensorParameters,
    },
    json::Json,
    problem::Problem,
    remedies::Interface,
    tensor::{ElementType, Tensor, TensorSpec},
    view::Note,
};

use super::native::PREDICTION;
use crate::api::online::{
    json::quote,
    tensors::{self, bad_tensor},
};

/// The parts of a request that determine the form of its response.
#[derive(Debug)]
pub(crate) struct ResponseForm {
    pub(crate) id: Option<String>,
    /// The default for outputs that do not set `binary_data`.
    pub(crate) is_binary: bool,
    /// Empty for all outputs.
    pub(crate) outputs: Vec<RequestedOutput>,
}

impl ResponseForm {
    /// Checks the requested outputs against those of the model. Call this before running the model.
    pub(crate) fn check(&self, available: &[TensorSpec]) -> Result<(), Problem> {
        let mut seen = BTreeSet::new();
        for RequestedOutput { name, parameters } in &self.outputs {
            if available.iter().all(|output| output.name != *name) {
                let names: Vec<&str> = available.iter().map(|output| output.name.as_str()).collect();
                let names = names.join(", ");
                return Err(bad_tensor(format!("the model has no output {}: use {names}", quote(name))));
            }
            if !seen.insert(name) {
                return Err(bad_tensor(format!("the output {} is requested twice", quote(name))));
            }
            if parameters.as_ref().is_some_and(|parameters| parameters.shared_memory_region.is_some()) {
                return Err(bad_tensor("shared memory is not supported: request binary_data instead"));
            }
        }
        Ok(())
    }

    /// Builds the response from all of a model's outputs.
    pub(crate) fn respond(
        self,
        model_name: String,
        model_version: String,
        outputs: Vec<Tensor>,
        classes: &[String],
        notes: &[Note],
    ) -> Result<Response, Problem> {
        let selected = self.select(outputs, classes)?;
        let mut outputs = Vec::with_capacity(selected.len());
        for (tensor, is_binary) in &selected {
            outputs.push(OutputTensor {
                name: tensor.name().into(),
                shape: tensor.shape().to_vec(),
                datatype: tensor.datatype(),
                parameters: is_binary.then(|| TensorParameters {
                    binary_data_size: Some(tensor.data().len()),
                    ..Default::default()
                }),
                data: if *is_binary { None } else { Some(tensors::elements(tensor)?) },
            });
        }
        let document =
            InferResponse { model_name, model_version, id: self.id, parameters: parameters(notes), outputs };
        if selected.iter().all(|(_, is_binary)| !is_binary) {
            return Ok(Json(document).into_response());
        }
        let mut body = serde_json::to_vec(&document).map_err(|error| Problem::internal(error.to_string()))?;
        let json_length = [(JSON_LENGTH_HEADER, body.len())];
        for (tensor, _) in selected.iter().filter(|(_, is_binary)| *is_binary) {
            body.extend_from_slice(tensor.data());
        }
        Ok(([(header::CONTENT_TYPE, "application/octet-stream")], json_length, body).into_response())
    }

    /// Returns the requested outputs in the requested order, each with `true` if it is to be binary.
    fn select(&self, outputs: Vec<Tensor>, classes: &[String]) -> Result<Vec<(Tensor, bool)>, Problem> {
        if self.outputs.is_empty() {
            return Ok(outputs.into_iter().map(|tensor| (tensor, self.is_binary)).collect());
        }
        let mut selected = Vec::new();
        for requested in &self.outputs {
            let found = outputs.iter().find(|tensor| tensor.name() == requested.name);
            let tensor = found.ok_or_else(|| Problem::internal("the model omitted one of its outputs"))?;
            let tensor = match class_count(requested) {
                Some(count) => top_classes(tensor, count, classes)?,
                None => tensor.clone(),
            };
            let is_binary = requested.parameters.as_ref().and_then(|parameters| parameters.binary_data);
            selected.push((tensor, is_binary.unwrap_or(self.is_binary)));
        }
        Ok(selected)
    }
}

/// Returns the parameters of a response with these notes. The protocol has none of the options that remedies name.
fn parameters(notes: &[Note]) -> Option<ResponseParameters> {
    if notes.is_empty() {
        return None;
    }
    let notes = Interface::without_options().notes(notes);
    Some(ResponseParameters { notes: serde_json::to_string(&notes).expect("notes are plain data") })
}

fn class_count(output: &RequestedOutput) -> Option<usize> {
    output.parameters.as_ref()?.classification.filter(|count| *count > 0)
}

/// Implements Triton's classification extension: the `count` highest scores of each row, as `SCORE:INDEX[:LABEL]`.
fn top_classes(scores: &Tensor, count: usize, classes: &[String]) -> Result<Tensor, Problem> {
    let is_numeric = ![ElementType::Bytes, ElementType::Bool].contains(&scores.datatype());
    // A single dimension holds the scores of one query, except in a DML model's predictions.
    let has_batch = scores.shape().len() > 1 || scores.name() == PREDICTION;
    let (batch, row) = scores.shape().split_at_checked(has_batch.into()).unwrap_or_default();
    let width = row.iter().copied().fold(1, usize::saturating_mul);
    if !is_numeric || row.is_empty() || width == 0 {
        let name = quote(scores.name());
        return Err(bad_tensor(format!(
            "classification needs a matrix of scores, which the output {name} is not"
        )));
    }
    let count = count.min(width);
    let mut strings = Vec::new();
    for row in tensors::elements(scores)?.chunks(width) {
        let mut ranked: Vec<(usize, f64)> =
            row.iter().map(|score| score.as_f64().unwrap_or(f64::NAN)).enumerate().collect();
        ranked.sort_by(|(_, a), (_, b)| b.total_cmp(a));
        strings.extend(ranked[..count].iter().map(|(index, score)| match classes.len() == width {
            true => format!("{score:.6}:{index}:{}", classes[*index]),
            false => format!("{score:.6}:{index}"),
        }));
    }
    Ok(Tensor::from_strings(scores.name(), [batch, &[count]].concat(), strings)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classification_flattens_all_but_the_batch_dimension() {
        for (shape, expected) in [(vec![4], vec![2]), (vec![1, 4, 1, 1], vec![1, 2])] {
            let scores = Tensor::new("y", ElementType::Uint8, shape, vec![1, 5, 10, 4].into()).unwrap();
            let expected = Tensor::from_strings("y", expected, ["10.000000:2", "5.000000:1"]).unwrap();
            assert_eq!(top_classes(&scores, 2, &[]).unwrap(), expected);
        }
    }
}
