//! Changing the cluster: the check that holds a rollout, the removal of db nodes, and rebalancing.
//!
//! Any db node coordinates these, and keeps no state for them. Each request surveys the active nodes, takes the next
//! step that is safe, and reports the progress. The safety of moving a replica rests on the state machine alone.

mod check;
mod local;
mod rebalance;
mod removal;
pub(super) mod replacement;
mod survey;
pub(super) mod tracker;

use std::sync::atomic::Ordering;

use axum::Router;
use dml_net_protocol::{
    handlers::{get, post},
    routes::{CHANGE_PEER, REBALANCE, REMOVE_NODE, REPLICATED, REPLICATION},
};

use crate::Db;

impl Db {
    /// Marks this node as part of an in-process cluster, which refuses to remove it.
    #[doc(hidden)]
    pub fn set_embedded(&self) {
        self.state.changes.is_embedded.store(true, Ordering::Relaxed);
    }

    /// Marks this node as that of a full member. It then gives the cluster key to invited members, and may leave a
    /// cluster of any size. It concludes nothing from the reuse of an address.
    #[doc(hidden)]
    pub fn set_full_member(&self) {
        self.state.changes.is_full_member.store(true, Ordering::Relaxed);
        self.state.inbox.configure(dml_core::Node::ignore_address_reuse);
    }

    pub(crate) fn is_full_member(&self) -> bool {
        self.state.changes.is_full_member.load(Ordering::Relaxed)
    }
}

pub(super) fn router() -> Router<Db> {
    Router::new()
        .route(REPLICATED, get(check::probe))
        .route(REPLICATION, get(check::show))
        .route(REMOVE_NODE, post(removal::remove))
        .route(REBALANCE, post(rebalance::rebalance))
        .route(CHANGE_PEER, post(local::receive).layer(local::body_limit()))
}
