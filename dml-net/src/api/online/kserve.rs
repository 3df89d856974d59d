//! KServe's V1 protocol. Its `GET` routes collide with DML's own, so the whole protocol is under `/kserve`.

use std::borrow::Cow;

use axum::{extract::Request, response::Response};
use dml_net_protocol::{json::Json, problem::Problem};
use dml_net_worker::serving::ModelSignature;
use serde_json::{Value, json};

use super::{
    finish,
    json::Datum,
    mlflow::{self, Dialect},
};
use crate::api::{call::Call, extract::PathParams, table_query::TableQuery};

type Field<'a> = (Cow<'a, str>, Datum<'a>);

/// Maximum size of a request's column names, once each row repeats them.
const MAX_COPIED_NAME_BYTES: usize = 32 << 20;

pub(crate) async fn live() -> Json<Value> {
    Json(json!({ "status": "alive" }))
}

pub(crate) async fn list(Call(services, user): Call) -> Result<Json<Value>, Problem> {
    let names = services.inference().deployment_names(&user).await?;
    Ok(Json(json!({ "models": names })))
}

pub(crate) async fn ready(
    Call(services, user): Call,
    PathParams(name): PathParams<String>,
) -> Result<Json<Value>, Problem> {
    services.inference().describe(&user, &name, None).await?;
    Ok(Json(json!({ "name": name, "ready": true })))
}

/// The router matches whole segments, so the parameter includes the verb.
pub(crate) async fn predict(
    Call(services, user): Call,
    PathParams(segment): PathParams<String>,
    query: TableQuery,
    request: Request,
) -> Result<Response, Problem> {
    let method = mlflow::predict_method(&query)?;
    let name = segment.strip_suffix(":predict").or(segment.strip_suffix(":explain")).unwrap_or(&segment);
    let deployed = services.inference().deployment(&user, name, None).await?;
    if !segment.ends_with(":predict") {
        return Err(Problem::not_found(
            "the path must end with :predict; for explanations, use /v1/deployments/NAME/predict?explain=true",
        ));
    }
    finish(&deployed, mlflow::invoke_on(&deployed.target, Dialect::KServe, method, &query, request).await)
}

/// In KServe's tabular servers, an instance may be a data frame: a list of records, or an object of columns. Replaces
/// each of those with its rows.
pub(super) fn concatenate_frames<'a>(instances: Datum<'a>, signature: ModelSignature<'_>) -> Datum<'a> {
    let Datum::Array(instances) = instances else { return instances };
    let is_tensor =
        |name: &str| signature.trained.is_none() && signature.inputs.iter().any(|spec| spec.name == name);
    let mut rows = Vec::new();
    for instance in &instances {
        if let Datum::Array(records) = instance
            && matches!(records.first(), Some(Datum::Object(_)))
        {
            rows.extend_from_slice(records);
        } else if let Datum::Object(columns) = instance
            && columns.len() > 1
            && !columns.iter().any(|(name, _)| is_tensor(name))
            && let Some(records) = transpose(
                unindexed(columns).as_deref().unwrap_or(columns),
                MAX_COPIED_NAME_BYTES / instances.len(),
            )
        {
            rows.extend(records);
        } else {
            return Datum::Array(instances);
        }
    }
    Datum::Array(rows)
}

/// Converts columns in the form of `DataFrame.to_dict()`, which maps row numbers to values, to arrays.
fn unindexed<'a>(columns: &[Field<'a>]) -> Option<Vec<Field<'a>>> {
    let (_, Datum::Object(first)) = columns.first()? else { return None };
    let to_array = |(name, column): &Field<'a>| {
        let Datum::Object(cells) = column else { return None };
        let is_indexed = cells.len() == first.len()
            && cells
                .iter()
                .zip(first)
                .all(|((row, _), (other, _))| row == other && row.parse::<u64>().is_ok());
        is_indexed
            .then(|| (name.clone(), Datum::Array(cells.iter().map(|(_, value)| value.clone()).collect())))
    };
    columns.iter().map(to_array).collect()
}

/// Returns the only output, or an object for each instance. Outputs of different lengths stay whole.
pub(super) fn by_instance(mut outputs: Vec<Field<'_>>) -> Datum<'_> {
    if matches!(outputs[..], [(_, Datum::Array(_))]) {
        return outputs.remove(0).1;
    }
    transpose(&outputs, usize::MAX).map_or(Datum::Object(outputs), Datum::Array)
}

/// Converts arrays of equal length to records.
fn transpose<'a>(columns: &[Field<'a>], max_name_bytes: usize) -> Option<Vec<Datum<'a>>> {
    let mut arrays = Vec::new();
    let mut name_bytes = 0;
    for (name, column) in columns {
        let Datum::Array(values) = column else { return None };
        name_bytes += name.len() * values.len();
        arrays.push((name, values));
    }
    let rows = arrays.first()?.1.len();
    if name_bytes > max_name_bytes || arrays.iter().any(|(_, values)| values.len() != rows) {
        return None;
    }
    let record = |row: usize| {
        Datum::Object(arrays.iter().map(|&(name, values)| (name.clone(), values[row].clone())).collect())
    };
    Some((0..rows).map(record).collect())
}
