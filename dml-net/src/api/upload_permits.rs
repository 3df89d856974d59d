//! Turns to upload: each takes a thread and some memory, so a worker has only so many. While somebody waits for one, the upload
//! that comes in most slowly gives way: whoever trickles bytes into all of them keeps nobody out.

use std::{
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use axum::{
    BoxError,
    body::{Body, BodyDataStream, Bytes},
    extract::Request,
    http::StatusCode,
};
use futures_util::{StreamExt, stream};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep},
};

use crate::{protocol::problem::Problem, transport::server::is_too_slow};

/// How many uploads a worker takes in at a time.
const TURNS: usize = 32;

/// How long an upload waits for its turn, and how often it sees to it that somebody gives way.
const PATIENCE: Duration = Duration::from_secs(30);
const HURRY: Duration = Duration::from_millis(500);

/// One gives way that has kept the worker waiting for so long, and has only trickled in that time.
const WAITED: Duration = Duration::from_secs(2);

/// What was longer ago counts half, and what was twice as long ago a quarter.
const FORGOTTEN: Duration = Duration::from_secs(10);

/// The turns of a worker.
pub(super) struct UploadPermits {
    free: Arc<Semaphore>,
    taken: Arc<Mutex<Vec<Arc<Pace>>>>,
}

impl Default for UploadPermits {
    fn default() -> Self {
        Self { free: Arc::new(Semaphore::new(TURNS)), taken: Arc::default() }
    }
}

/// One of them, until it is dropped.
pub(super) struct UploadPermit {
    pace: Arc<Pace>,
    taken: Arc<Mutex<Vec<Arc<Pace>>>>,
    _permit: OwnedSemaphorePermit,
}

impl UploadPermits {
    /// Waits for a turn.
    pub(super) async fn take(&self) -> Result<UploadPermit, Problem> {
        let start = Instant::now();
        let mut free = pin!(self.free.clone().acquire_owned());
        loop {
            tokio::select! {
                permit = &mut free => {
                    let permit = permit.map_err(|closed| Problem::internal(closed.to_string()))?;
                    let (pace, taken) = (Arc::<Pace>::default(), self.taken.clone());
                    lock(&taken).push(pace.clone());
                    return Ok(UploadPermit { pace, taken, _permit: permit });
                }
                () = sleep(HURRY) => {}
            }
            if start.elapsed() > PATIENCE {
                return Err(busy());
            }
            let taken = lock(&self.taken);
            let slow = taken.iter().filter_map(|pace| Some((pace, pace.speed()?)));
            if let Some((slowest, _)) = slow.min_by(|(_, a), (_, b)| a.total_cmp(b)) {
                slowest.gives_way.notify_one();
            }
        }
    }
}

impl UploadPermit {
    /// The same request, whose body breaks off when it has to give way.
    pub(super) fn preemptible(&self, request: Request) -> Request {
        request.map(|body| {
            let start = (body.into_data_stream(), self.pace.clone());
            Body::from_stream(stream::unfold(start, |(mut pieces, pace)| async move {
                let piece = pace.next(&mut pieces).await?;
                Some((piece, (pieces, pace)))
            }))
        })
    }
}

impl Drop for UploadPermit {
    fn drop(&mut self) {
        lock(&self.taken).retain(|pace| !Arc::ptr_eq(pace, &self.pace));
    }
}

/// How fast a body comes in. What the worker does on its own account does not count.
#[derive(Default)]
struct Pace {
    so_far: Mutex<SoFar>,
    gives_way: Notify,
}

#[derive(Default)]
struct SoFar {
    bytes: u64,
    waited: Duration,
    /// Since when it is waited for.
    waiting: Option<Instant>,
}

impl Pace {
    async fn next(&self, pieces: &mut BodyDataStream) -> Option<Result<Bytes, BoxError>> {
        lock(&self.so_far).waiting = Some(Instant::now());
        let piece = tokio::select! {
            piece = pieces.next() => piece,
            () = self.gives_way.notified() => return Some(Err(too_slow().into())),
        };
        let mut so_far = lock(&self.so_far);
        let waited = so_far.waiting.take().map_or(Duration::ZERO, |since| since.elapsed());
        so_far.waited += waited;
        if so_far.waited > FORGOTTEN {
            // Who was fast long ago may be slow now.
            (so_far.waited, so_far.bytes) = (so_far.waited / 2, so_far.bytes / 2);
        }
        so_far.bytes += piece.as_ref().and_then(|piece| piece.as_ref().ok()).map_or(0, Bytes::len) as u64;
        piece.map(|piece| piece.map_err(Into::into))
    }

    /// In bytes a second, if that is so little that it may have to give way.
    fn speed(&self) -> Option<f64> {
        let so_far = lock(&self.so_far);
        let waited = so_far.waited + so_far.waiting?.elapsed();
        let speed = so_far.bytes as f64 / waited.as_secs_f64();
        (waited >= WAITED && is_too_slow(so_far.bytes, waited)).then_some(speed)
    }
}

fn lock<T>(of: &Mutex<T>) -> MutexGuard<'_, T> {
    of.lock().unwrap_or_else(PoisonError::into_inner)
}

fn busy() -> Problem {
    let detail = format!(
        "{TURNS} tables are being uploaded to this worker, as many as it takes at a time: try again, or ask another worker"
    );
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "too-many-uploads", detail)
}

fn too_slow() -> Problem {
    let detail =
        "others wait to upload, and this table came in slowest of all: nothing was kept, send it again";
    Problem::new(StatusCode::SERVICE_UNAVAILABLE, "upload-gave-way", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn there_are_so_many_turns_and_who_waits_too_long_is_told() {
        let turns = UploadPermits::default();
        let mut taken = Vec::new();
        for _ in 0..TURNS {
            taken.push(turns.take().await.ok().unwrap());
        }
        let start = Instant::now();
        let problem = turns.take().await.err().unwrap();
        assert_eq!((problem.status, &*problem.code), (503, "too-many-uploads"));
        assert!(start.elapsed() >= PATIENCE);
        taken.pop();
        assert!(turns.take().await.is_ok());
    }
}
