//! Chooses the thread that processes a request, and reserves the memory that its steps announce.

use dml_net_protocol::problem::Problem;
use dml_net_transport::{memory::Reservation, telemetry::trace::propagate};
use tokio::runtime::Handle;

/// The size in bytes up to which a model's output is encoded without moving to a blocking thread.
const SMALL_OUTPUT_BYTES: usize = 16 << 10;

/// Runs the CPU-bound steps of one request.
pub struct Offload {
    is_cheap: bool,
    memory: Reservation,
    body_bytes: u64,
}

impl Offload {
    /// Prepares for the current request, which holds a body. If it `is_cheap`, its steps may run on the calling thread.
    pub fn new(body_bytes: usize, is_cheap: bool) -> Self {
        Self { is_cheap, memory: Reservation::of_request(), body_bytes: body_bytes as u64 }
    }

    pub(super) fn body_bytes(&self) -> u64 {
        self.body_bytes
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
            return self.memory.metered(self.body_bytes, None, step);
        }
        // The step runs on if the client disconnects, so it needs its own reference to the memory.
        let memory = self.memory.clone();
        let base = self.body_bytes;
        let guarded = propagate(move || memory.metered(base, Some(Handle::current()), step));
        tokio::task::spawn_blocking(guarded).await.map_err(|error| Problem::internal(error.to_string()))?
    }
}
