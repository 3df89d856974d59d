//! The state and the administration of the cluster.

pub(crate) mod activity;
pub(crate) mod admin;
pub(crate) mod backlog;
pub(crate) mod cluster_changes;
pub(crate) mod log_search;
pub(crate) mod logs;
pub(crate) mod nodes;
