//! A db node's report on the isolation of owners.

use axum::extract::State;
use dml_core::node::Node;
use dml_net_protocol::{json::Json, problem::Problem, view::IsolationView};

use crate::{Db, dispatch::leaving};

pub(super) async fn show(State(db): State<Db>) -> Result<Json<IsolationView>, Problem> {
    db.state.startup.wait().await;
    let read = |node: &Node| (node.is_isolated(), node.is_uninformed(), node.unisolated_members());
    let (is_isolated, is_uninformed, members) = db.state.inbox.inspect(read).await.ok_or_else(leaving)?;
    // Without certificates nothing is private anyway.
    if is_uninformed && db.state.expects_peers && db.state.identity.is_some() {
        return Err(Problem::unavailable(format!(
            "{} is new and has met no other db node, so it cannot tell whether owners are isolated: start the others, \
             or give it --expect 1 if it is the only one",
            db.id()
        )));
    }
    let unreachable = members.iter().filter(|(_, is_active)| !is_active);
    Ok(Json(IsolationView {
        is_isolated,
        pending_nodes: members.iter().map(|(node, _)| node.to_string()).collect(),
        unreachable_nodes: unreachable.map(|(node, _)| node.to_string()).collect(),
        notes: Vec::new(),
    }))
}
