//! The [`Client`] call for the lineage of a model.

use dml_net_protocol::{
    compile_once,
    routes::query,
    view::{LineageQuery, LineageView},
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns the workflow steps and queries behind a registered version, or behind the one that a deployment serves.
    pub async fn lineage(&self, of: &LineageQuery) -> Result<LineageView, ClientError> {
        let pairs = [("model", &of.model), ("deployment", &of.deployment)];
        let query = query(pairs.into_iter().filter_map(|(name, value)| Some((name, value.as_deref()?))));
        self.get(&format!("/v1/lineage{query}")).await
    }
}
