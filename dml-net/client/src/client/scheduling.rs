//! The [`Client`] call that reads the workers' backlog.

use dml_net_protocol::{
    compile_once,
    view::{BacklogQuery, BacklogView},
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns the work that waits or runs, and the number of workers that a pool needs for it.
    pub async fn backlog(&self, pool: &BacklogQuery) -> Result<BacklogView, ClientError> {
        self.get(&format!("/v1/backlog{}", pool.query())).await
    }
}
