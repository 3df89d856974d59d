//! The response to a training request with a time limit.

use std::{convert::Infallible, time::Duration};

use axum::{
    body::Body,
    http::{HeaderMap, StatusCode},
    response::{IntoResponse, Response},
};
use dml_core::RecordKind;
use dml_net_protocol::{problem::Problem, view::TimeLimitUpdate};
use futures_util::{StreamExt, stream};
use tokio::{sync::mpsc::UnboundedReceiver, time::timeout};

use super::long_running::accepted;
use crate::api::negotiation::negotiate;

/// The longest silence in a streamed response, which clients and proxies must not mistake for a dead connection.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

/// Responds with the first update, or streams all of them if the client prefers that.
pub(super) async fn respond(
    headers: &HeaderMap,
    mut updates: UnboundedReceiver<TimeLimitUpdate>,
) -> Result<Response, Problem> {
    let format = negotiate(headers, &["application/json", TimeLimitUpdate::MEDIA_TYPE]);
    let is_streamed = format.is_ok_and(|format| format == TimeLimitUpdate::MEDIA_TYPE);
    let first = match updates.recv().await {
        None => return Err(Problem::internal("the task that enforces the time limit has ended")),
        Some(TimeLimitUpdate::Problem(problem)) => return Err(problem),
        Some(first) if is_streamed => line(&first),
        Some(TimeLimitUpdate::Started(training) | TimeLimitUpdate::Result { training, .. }) => {
            return Ok(accepted(RecordKind::Training, training.view.id, training));
        }
    };
    let rest = stream::unfold(updates, |mut updates| async move {
        let next = match timeout(KEEP_ALIVE, updates.recv()).await {
            Ok(update) => line(&update?),
            Err(_) => "\n".into(),
        };
        Some((next, updates))
    });
    let lines = stream::iter([first]).chain(rest).map(Ok::<_, Infallible>);
    // The second header keeps nginx from buffering the lines.
    let head = [("content-type", TimeLimitUpdate::MEDIA_TYPE), ("x-accel-buffering", "no")];
    Ok((StatusCode::ACCEPTED, head, Body::from_stream(lines)).into_response())
}

fn line(update: &TimeLimitUpdate) -> String {
    serde_json::to_string(update).expect("views have string keys") + "\n"
}
