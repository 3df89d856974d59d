//! The [`Client`] call that removes old resources.

use dml_net_protocol::{
    compile_once,
    view::{PruneRequest, PruneView},
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Removes what is old and unused, for up to about 20 s. Call it again until nothing
    /// [remains](PruneView::remaining).
    pub async fn prune(&self, request: &PruneRequest) -> Result<PruneView, ClientError> {
        self.post("/v1/prune", request).await
    }
}
