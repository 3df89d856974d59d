//! The operations on tracked runs.

use dml_net_protocol::{
    json::Json,
    permission::Permission::{Read, Write},
    tracking::{CURVES_PATH, Curve, Metric, Run, RunData, RunInfo, RunInputs, RunOutputs},
};
use dml_net_services::tracking::Kind;

use crate::api::{
    call::Call,
    mlflow_json::{EmptyResult, Fields, Reply, ReplyResult, empty},
    operations::Operations,
    responses::JsonResult,
};

pub(super) fn declare(api: &mut Operations) {
    api.post("/api/2.0/mlflow/runs/create", Write, create, "").unlisted();
    api.get("/api/2.0/mlflow/runs/get", Read, show, "").unlisted();
    api.post("/api/2.0/mlflow/runs/search", Read, search, "").unlisted();
    api.post("/api/2.0/mlflow/runs/update", Write, update, "").unlisted();
    api.post("/api/2.0/mlflow/runs/delete", Write, set_deleted::<true>, "").unlisted();
    api.post("/api/2.0/mlflow/runs/restore", Write, set_deleted::<false>, "").unlisted();
    api.post("/api/2.0/mlflow/runs/set-tag", Write, set_tag, "").unlisted();
    api.post("/api/2.0/mlflow/runs/delete-tag", Write, delete_tag, "").unlisted();
    api.post("/api/2.0/mlflow/runs/log-inputs", Write, log_inputs, "").unlisted();
    api.post("/api/2.0/mlflow/runs/outputs", Write, log_outputs, "").unlisted();
    api.post("/api/2.0/mlflow/runs/log-model", Write, log_model, "").unlisted();
    // A training loop sends thousands of these, which would crowd out the rest of the audit trail.
    api.post("/api/2.0/mlflow/runs/log-metric", Write, log_metric, "").audited(false).unlisted();
    api.post("/api/2.0/mlflow/runs/log-parameter", Write, log_param, "").audited(false).unlisted();
    api.post("/api/2.0/mlflow/runs/log-batch", Write, log_batch, "").audited(false).unlisted();
    api.get("/api/2.0/mlflow/metrics/get-history", Read, history, "").unlisted();
    api.get(CURVES_PATH, Read, curves, "").unlisted();
}

async fn create(Call(services, user): Call, fields: Fields) -> ReplyResult<Run> {
    Reply::of("run", services.tracking().create_run(&user, fields.decode()?).await)
}

async fn show(Call(services, user): Call, fields: Fields) -> ReplyResult<Run> {
    Reply::of("run", services.tracking().run(&user, fields.run_id()?).await)
}

async fn search(Call(services, user): Call, fields: Fields) -> ReplyResult<Vec<Run>> {
    Reply::page("runs", services.tracking().search_runs(&user, fields.decode()?).await)
}

async fn update(Call(services, user): Call, fields: Fields) -> ReplyResult<RunInfo> {
    Reply::of("run_info", services.tracking().update_run(&user, fields.run_id()?, fields.decode()?).await)
}

async fn set_deleted<const IS_DELETED: bool>(Call(services, user): Call, fields: Fields) -> EmptyResult {
    services.tracking().set_deleted(&user, &Kind::Run.of(fields.run_id()?), IS_DELETED).await.map(empty)
}

async fn set_tag(call: Call, fields: Fields) -> EmptyResult {
    log(call, &fields, RunData { tags: vec![fields.decode()?], ..RunData::default() }).await
}

async fn log_metric(call: Call, fields: Fields) -> EmptyResult {
    log(call, &fields, RunData { metrics: vec![fields.decode()?], ..RunData::default() }).await
}

async fn log_param(call: Call, fields: Fields) -> EmptyResult {
    log(call, &fields, RunData { params: vec![fields.decode()?], ..RunData::default() }).await
}

async fn log_batch(call: Call, fields: Fields) -> EmptyResult {
    log(call, &fields, fields.decode()?).await
}

async fn log(Call(services, user): Call, fields: &Fields, data: RunData) -> EmptyResult {
    services.tracking().log(&user, fields.run_id()?, data).await.map(empty)
}

async fn delete_tag(Call(services, user): Call, fields: Fields) -> EmptyResult {
    let run = Kind::Run.of(fields.run_id()?);
    services.tracking().delete_tag(&user, &run, fields.text("key")?.into()).await.map(empty)
}

async fn log_inputs(Call(services, user): Call, fields: Fields) -> EmptyResult {
    services
        .tracking()
        .link(&user, fields.run_id()?, fields.decode()?, RunOutputs::default())
        .await
        .map(empty)
}

async fn log_outputs(Call(services, user): Call, fields: Fields) -> EmptyResult {
    services.tracking().link(&user, fields.run_id()?, RunInputs::default(), fields.decode()?).await.map(empty)
}

async fn log_model(Call(services, user): Call, fields: Fields) -> EmptyResult {
    services.tracking().record_model(&user, fields.run_id()?, fields.text("model_json")?).await.map(empty)
}

async fn history(Call(services, user): Call, fields: Fields) -> ReplyResult<Vec<Metric>> {
    Reply::page("metrics", services.tracking().history(&user, fields.run_id()?, fields.decode()?).await)
}

async fn curves(Call(services, user): Call, fields: Fields) -> JsonResult<Vec<Curve>> {
    services.tracking().curves(&user, &fields.get::<Vec<String>>("run_ids")?).await.map(Json)
}
