//! The tasks that another worker delegates while it parses or checks a table, or encodes predictions.

use bytes::Bytes;
use dml_core::{ErrorCode, Scope};
use dml_net_protocol::{compile_once, problem::Problem};

use crate::{
    Requester, Services, datasets::shared_parsing, download::delegated::EncodeTask,
    models::value_check::CheckTask,
};

#[compile_once]
impl Services {
    /// Runs a task for another worker, which has authorized its user. Returns `None` if this worker declines.
    pub async fn run_chunk_task(
        &self,
        worker: &Requester,
        release: &str,
        kind: &str,
        request: Bytes,
    ) -> Result<Option<Bytes>, Problem> {
        let cx = self.authorize(worker, Scope::Admin)?;
        if !cx.worker.accepts_chunk_task(release) {
            return Ok(None);
        }
        let malformed = |error: serde_json::Error| Problem::of(ErrorCode::BadJson, error.to_string());
        let result = match kind {
            CheckTask::KIND => {
                serde_json::from_slice::<CheckTask>(&request).map_err(malformed)?.serve(&cx).await
            }
            EncodeTask::KIND => {
                serde_json::from_slice::<EncodeTask>(&request).map_err(malformed)?.serve(&cx).await
            }
            shared_parsing::TASK_KIND => shared_parsing::serve(&cx, request).await,
            _ => Err(Problem::not_found("there is no such task")),
        };
        result.map(Some)
    }
}
