//! Limits the number of large requests, and chooses the thread that processes a request.

use std::sync::Arc;

use dml_net_protocol::problem::Problem;
use dml_net_transport::telemetry::trace::propagate;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Limits the number of concurrent requests that need much memory or time.
pub(crate) static LARGE_REQUEST_PERMITS: Semaphore = Semaphore::const_new(8);

/// The size in bytes up to which a model's output is encoded without moving to a blocking thread.
const SMALL_OUTPUT_BYTES: usize = 16 << 10;

/// Runs the CPU-bound steps of one request. It holds the permit of a large request, so keep it until the response is
/// built.
pub struct Offload {
    is_cheap: bool,
    permit: Option<Arc<SemaphorePermit<'static>>>,
}

impl Offload {
    /// Waits for a permit if the request `is_large`. If it `is_cheap`, its steps may run on the calling thread.
    pub async fn admit(is_large: bool, is_cheap: bool) -> Self {
        let permit = if is_large { LARGE_REQUEST_PERMITS.acquire().await.ok() } else { None };
        Self { is_cheap, permit: permit.map(Arc::new) }
    }

    /// Treats the next steps as expensive, however small the request, unless `is_cheap` is set.
    pub(crate) fn and(self, is_cheap: bool) -> Self {
        Self { is_cheap: self.is_cheap && is_cheap, ..self }
    }

    /// Treats the next steps as cheap, however large the request.
    pub fn inline(self) -> Self {
        Self { is_cheap: true, ..self }
    }

    /// Prepares for encoding an output of this size, which does not depend on the size of the request.
    pub(super) fn for_output(self, bytes: usize) -> Self {
        Self { is_cheap: bytes <= SMALL_OUTPUT_BYTES, ..self }
    }

    /// Runs `step` on this thread if it is cheap, and otherwise on a blocking one.
    pub async fn run<T: Send + 'static>(
        &self,
        step: impl FnOnce() -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        if self.is_cheap {
            return step();
        }
        // The step runs on if the client disconnects, so it needs its own reference to the permit.
        let permit = self.permit.clone();
        let guarded = propagate(move || {
            let _permit = permit;
            step()
        });
        tokio::task::spawn_blocking(guarded).await.map_err(|error| Problem::internal(error.to_string()))?
    }
}
