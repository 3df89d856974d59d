//! The coordination of a rebalance. Whenever no node has moves left, a request plans and starts the next ones.

use axum::{extract::State, http::HeaderMap};
use dml_core::node::plan_rebalance;
use dml_net_protocol::{
    json::Json,
    problem::Problem,
    routes::REBALANCE,
    view::{ChangeState, ChangeView, NewRebalance},
};
use futures_util::future::try_join_all;

use super::{
    check::require_peers,
    local::Command,
    survey::{Survey, send},
};
use crate::{Db, authorization::authorize_change};

pub(super) async fn rebalance(
    State(db): State<Db>,
    headers: HeaderMap,
    Json(request): Json<NewRebalance>,
) -> Result<Json<ChangeView>, Problem> {
    authorize_change(&db, &headers, REBALANCE).await?;
    if request.cancel { cancel(&db).await } else { advance(&db).await }.map(Json)
}

async fn cancel(db: &Db) -> Result<ChangeView, Problem> {
    let survey = Survey::run(db, Command::CancelMoves).await?;
    Ok(survey.failure.map_or(ChangeView::new(ChangeState::Cancelled), ChangeView::waiting))
}

async fn advance(db: &Db) -> Result<ChangeView, Problem> {
    let survey = Survey::run(db, Command::Report).await?;
    let handoffs = survey.total(|report| report.handoffs);
    if handoffs > 0 {
        return Ok(ChangeView::moving(handoffs, survey.total(|report| report.handoff_bytes)));
    }
    // A plan from an unsettled cluster would be safe, but would move more than necessary.
    let is_settled =
        |survey: &Survey| survey.require_agreement().and_then(|()| survey.require_synchronized());
    if let Err(reason) = require_peers(db, &survey).await?.and_then(|()| is_settled(&survey)) {
        return Ok(ChangeView::waiting(reason));
    }
    let survey = Survey::run(db, Command::Inventory).await?;
    if let Err(reason) = is_settled(&survey) {
        return Ok(ChangeView::waiting(reason));
    }
    let inventories =
        survey.reports.into_iter().filter_map(|(id, report)| Some((id, report.inventory?))).collect();
    let plan = tokio::task::spawn_blocking(|| plan_rebalance(inventories)).await;
    let plan = plan.map_err(|error| Problem::internal(format!("planning the rebalance failed: {error}")))?;
    if plan.is_empty() {
        return Ok(ChangeView::new(ChangeState::Done));
    }
    let reports =
        try_join_all(plan.into_iter().map(|(id, moves)| send(db, id, Command::Move(moves)))).await?;
    let replicas = reports.iter().map(|report| report.replicas.handoffs).sum();
    let bytes = reports.iter().map(|report| report.replicas.handoff_bytes).sum();
    tracing::info!(replicas, bytes, "started to rebalance");
    Ok(ChangeView::moving(replicas, bytes))
}
