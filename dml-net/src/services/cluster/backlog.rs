//! `/v1/backlog`: the work that waits for workers, for autoscalers.

use std::collections::BTreeSet;

use dml_core::{
    ErrorCode,
    resources::{MAX_LABEL_BYTES, MAX_LABELS, is_valid_label},
};
use dml_net_protocol::{
    json::Json,
    literal,
    problem::Problem,
    view::{BacklogQuery, BacklogView},
};
use serde::Deserialize;

use crate::{api::extract::QueryParams, services::Context};

/// Query parameters of `GET /v1/backlog`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct PoolParams {
    labels: String,
    only_labeled: bool,
}

pub(crate) async fn show(
    cx: Context,
    QueryParams(params): QueryParams<PoolParams>,
) -> Result<Json<BacklogView>, Problem> {
    let labels: BTreeSet<String> = params.labels.split_terminator(',').map(Into::into).collect();
    if labels.len() > MAX_LABELS || !labels.iter().all(|label| is_valid_label(label)) {
        let detail = format!(
            "labels must be a comma-separated list of at most {MAX_LABELS} labels, each of 1 to {MAX_LABEL_BYTES} \
             ASCII letters, digits or the characters - _ . / ="
        );
        return Err(Problem::of(ErrorCode::BadQuery, detail));
    }
    let pool = literal!(BacklogQuery { labels, only_labeled: params.only_labeled });
    Ok(Json(cx.worker.link.backlog(&pool).await?))
}
