//! The operations on experiments.

use dml_net_protocol::{
    permission::Permission::{Read, Write},
    problem::Problem,
    tracking::Experiment,
};
use dml_net_services::tracking::{Kind, Subject};

use crate::api::{
    call::Call,
    mlflow_json::{EmptyResult, Fields, Reply, ReplyResult, empty},
    operations::Operations,
};

pub(super) fn declare(api: &mut Operations) {
    api.post("/api/2.0/mlflow/experiments/create", Write, create, "").unlisted();
    api.get("/api/2.0/mlflow/experiments/get", Read, show, "").unlisted();
    api.get("/api/2.0/mlflow/experiments/get-by-name", Read, show_named, "").unlisted();
    api.get("/api/2.0/mlflow/experiments/search", Read, search, "").unlisted();
    api.post("/api/2.0/mlflow/experiments/search", Read, search, "").unlisted();
    api.post("/api/2.0/mlflow/experiments/update", Write, rename, "").unlisted();
    api.post("/api/2.0/mlflow/experiments/delete", Write, set_deleted::<true>, "").unlisted();
    api.post("/api/2.0/mlflow/experiments/restore", Write, set_deleted::<false>, "").unlisted();
    api.post("/api/2.0/mlflow/experiments/set-experiment-tag", Write, set_tag, "").unlisted();
    api.post("/api/2.0/mlflow/experiments/delete-experiment-tag", Write, delete_tag, "").unlisted();
}

fn subject(fields: &Fields) -> Result<Subject, Problem> {
    Ok(Kind::Experiment.of(fields.text("experiment_id")?))
}

async fn create(Call(services, user): Call, fields: Fields) -> ReplyResult<String> {
    Reply::of("experiment_id", services.tracking().create_experiment(&user, fields.decode()?).await)
}

async fn show(Call(services, user): Call, fields: Fields) -> ReplyResult<Experiment> {
    Reply::of("experiment", services.tracking().experiment(&user, fields.text("experiment_id")?).await)
}

async fn show_named(Call(services, user): Call, fields: Fields) -> ReplyResult<Experiment> {
    Reply::of(
        "experiment",
        services.tracking().experiment_named(&user, fields.text("experiment_name")?).await,
    )
}

async fn search(Call(services, user): Call, fields: Fields) -> ReplyResult<Vec<Experiment>> {
    Reply::page("experiments", services.tracking().search_experiments(&user, fields.decode()?).await)
}

async fn rename(Call(services, user): Call, fields: Fields) -> EmptyResult {
    let id = fields.text("experiment_id")?;
    services.tracking().rename_experiment(&user, id, fields.get("new_name")?).await.map(empty)
}

async fn set_deleted<const IS_DELETED: bool>(Call(services, user): Call, fields: Fields) -> EmptyResult {
    services.tracking().set_deleted(&user, &subject(&fields)?, IS_DELETED).await.map(empty)
}

async fn set_tag(Call(services, user): Call, fields: Fields) -> EmptyResult {
    services.tracking().set_tags(&user, &subject(&fields)?, vec![fields.decode()?]).await.map(empty)
}

async fn delete_tag(Call(services, user): Call, fields: Fields) -> EmptyResult {
    services.tracking().delete_tag(&user, &subject(&fields)?, fields.text("key")?.into()).await.map(empty)
}
