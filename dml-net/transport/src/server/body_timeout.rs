//! A timeout for slow request bodies.
//!
//! Each body has a time allowance that runs down while the server waits for data, and is replenished as data
//! arrives. A steady body may therefore take any amount of time, but one that trickles times out.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, ready},
    time::Duration,
};

use axum::{BoxError, body::HttpBody};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use hyper::body::{Bytes, Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep, sleep};

use super::linger::UnreadBody;

/// Minimum transfer rate. A body that sustains it never times out.
const BYTES_PER_SECOND: u64 = 1000;

/// Returns true if a body that delivered `bytes` in `time` is slow enough to evict when other requests need
/// its resources.
#[doc(hidden)]
pub fn is_too_slow(bytes: u64, time: Duration) -> bool {
    (bytes as f64) < 100_000.0 * time.as_secs_f64()
}

/// A body that fails when it arrives too slowly. Time that the server spends on its own work does not count.
pub(super) struct TimeoutBody {
    body: Incoming,
    max_allowance: Duration,
    allowance: Duration,
    /// Start of the current wait for data, and the timer that ends it.
    waiting: Option<(Instant, Pin<Box<Sleep>>)>,
    timed_out: TimeoutFlag,
    unread: UnreadBody,
}

/// A flag that is set when a body times out.
#[derive(Clone, Default)]
pub(super) struct TimeoutFlag(Arc<AtomicBool>);

impl TimeoutFlag {
    pub(super) fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn problem(&self) -> Problem {
        let detail = format!(
            "the request body arrived too slowly: send at least {BYTES_PER_SECOND} bytes per second, \
             without long pauses"
        );
        Problem::of(ErrorCode::BodyTooSlow, detail)
    }
}

impl TimeoutBody {
    pub(super) fn new(body: Incoming, timeout: Duration, unread: UnreadBody) -> (Self, TimeoutFlag) {
        let timed_out = TimeoutFlag::default();
        (
            Self {
                body,
                max_allowance: timeout,
                allowance: timeout,
                waiting: None,
                timed_out: timed_out.clone(),
                unread,
            },
            timed_out,
        )
    }

    fn record_progress(&mut self, bytes: usize) {
        if let Some((since, _)) = self.waiting.take() {
            self.allowance = self.allowance.saturating_sub(since.elapsed());
        }
        let earned = Duration::from_millis(bytes as u64 * 1000 / BYTES_PER_SECOND);
        self.allowance = (self.allowance + earned).min(self.max_allowance);
    }
}

impl HttpBody for TimeoutBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(context) {
            let data = frame.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
            let bytes = data.map_or(0, Bytes::len);
            self.record_progress(bytes);
            if frame.is_none() || self.body.is_end_stream() {
                self.unread.set(false);
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        let allowance = self.allowance;
        let (_, timer) = self.waiting.get_or_insert_with(|| (Instant::now(), Box::pin(sleep(allowance))));
        ready!(timer.as_mut().poll(context));
        self.timed_out.0.store(true, Ordering::Relaxed);
        Poll::Ready(Some(Err(self.timed_out.problem().into())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
