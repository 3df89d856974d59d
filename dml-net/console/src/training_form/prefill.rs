//! Converts a request into the form fields that yield it.

use dml_compute::table::DATE_INDEX;
use dml_net_protocol::{
    format::plain_value,
    view::{NewModel, TrainingRequest},
};
use serde_json::json;

use super::inputs::MAX_LISTED_COLUMNS;
use crate::names;

/// Returns the fields for a request on a dataset with these columns.
pub(super) fn fields(request: &TrainingRequest, columns: &[&str]) -> Vec<(String, String)> {
    let body = json!(request);
    let mut fields: Vec<(&str, String)> = Vec::new();
    // Most fields have the name of their option.
    for (name, value) in body.as_object().into_iter().flatten() {
        match name.as_str() {
            "validation" => {
                fields.push(("judge", plain_value(value.get("folds").unwrap_or(&value["holdout"]))))
            }
            "ensemble" => {
                fields.push(("ensemble", plain_value(&value["method"])));
                fields.push(("min_members", plain_value(&value["min_members"])));
            }
            "models" => {
                fields.push(("models", Vec::from_iter(request.models.iter().map(model_line)).join("\n")))
            }
            "text" => fields.push(("text", Vec::from_iter(request.options.text.iter().cloned()).join("\n"))),
            "series" | "known" => fields.extend(
                value.as_array().into_iter().flatten().map(|column| (name.as_str(), plain_value(column))),
            ),
            "features" => {}
            "name" if !names::is_own(&plain_value(value)) => {}
            other => fields.push((other, plain_value(value))),
        }
    }
    match &request.options.features {
        None => fields.extend(columns.iter().map(|name| ("feature", (*name).to_string()))),
        Some(features) if fits_checkboxes(request, features, columns) => {
            fields.extend(features.iter().map(|name| ("feature", name.clone())));
        }
        Some(features) => fields.push(("only", features.join("\n"))),
    }
    fields.into_iter().map(|(name, value)| (name.into(), value)).collect()
}

/// Returns `true` if the form has checkboxes and they can select these features in this order.
fn fits_checkboxes(request: &TrainingRequest, features: &[String], columns: &[&str]) -> bool {
    let special = request.options.non_features();
    let is_listed = |name: &&str| *name != DATE_INDEX && !special.iter().any(|column| column == name);
    let mut remaining = columns.iter().copied().filter(is_listed);
    request.forecast.is_none()
        && columns.len() <= MAX_LISTED_COLUMNS + 1
        && features.iter().all(|feature| remaining.any(|name| name == feature))
}

fn model_line(model: &NewModel) -> String {
    let params = model.params.0.iter().map(|(name, value)| format!("{name}={}", plain_value(&json!(value))));
    let params = Vec::from_iter(params).join(",");
    if params.is_empty() { model.kind.clone() } else { format!("{}:{params}", model.kind) }
}
