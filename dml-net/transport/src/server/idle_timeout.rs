//! Separate timeouts for an idle connection and for a request's headers.
//!
//! hyper has one timeout for both, which starts when it begins to wait for a request. Raising that for a load balancer
//! would also let clients trickle headers. The timer here gives hyper a deadline that moves when the first byte arrives.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::{Duration, Instant},
};

use hyper::rt::{Sleep, Timer};
use tokio::time;

/// A connection's flag that is set when data arrives.
#[derive(Clone, Default)]
pub(super) struct ReadActivity(Arc<AtomicBool>);

impl ReadActivity {
    pub(super) fn record(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

/// The timer of one HTTP/1 connection. hyper uses it only to wait for headers, and passes the idle timeout.
pub(super) struct HeaderTimer {
    pub(super) activity: ReadActivity,
    /// Time from the first byte of a request to the end of its headers.
    pub(super) header_timeout: Duration,
}

impl Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, idle_deadline: Instant) -> Pin<Box<dyn Sleep>> {
        // Earlier data belongs to the previous request.
        self.activity.take();
        Box::pin(HeaderDeadline {
            sleep: Box::pin(time::sleep_until(idle_deadline.into())),
            activity: self.activity.clone(),
            header_timeout: Some(self.header_timeout),
        })
    }

    fn now(&self) -> Instant {
        time::Instant::now().into()
    }
}

struct HeaderDeadline {
    sleep: Pin<Box<time::Sleep>>,
    activity: ReadActivity,
    /// `None` once the request has begun.
    header_timeout: Option<Duration>,
}

impl Future for HeaderDeadline {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        // hyper polls this after every read that leaves the headers incomplete, so the flag needs no waker.
        if self.activity.take()
            && let Some(timeout) = self.header_timeout.take()
        {
            self.sleep.as_mut().reset(time::Instant::now() + timeout);
        }
        self.sleep.as_mut().poll(context)
    }
}

impl Sleep for HeaderDeadline {}
