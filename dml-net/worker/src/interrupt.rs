//! The signal through which a worker suspends, resumes or cancels a computation.

use std::sync::{
    Condvar, Mutex, PoisonError,
    atomic::{AtomicBool, Ordering},
};

use dml_compute::WorkError;
use tokio::sync::Notify;

/// The interrupt state of one work unit. The computation polls it, so it takes effect at the next check.
#[derive(Default)]
pub(super) struct Interrupt {
    cancelled: AtomicBool,
    suspended: AtomicBool,
    /// Held while a waiting thread reads the flags and while it is notified, so that no wake-up is lost.
    lock: Mutex<()>,
    changed: Condvar,
    on_cancel: Notify,
}

impl Interrupt {
    /// Makes every later check fail.
    pub(super) fn cancel(&self) {
        self.cancelled.store(true, Ordering::Relaxed);
        self.notify();
        self.on_cancel.notify_waiters();
    }

    /// Waits until the work unit is cancelled.
    pub(super) async fn cancelled(&self) {
        // This receives every notification from its creation on.
        let notified = self.on_cancel.notified();
        if self.check_cancelled().is_ok() {
            notified.await;
        }
    }

    pub(super) fn set_suspended(&self, suspended: bool) {
        if self.suspended.swap(suspended, Ordering::Relaxed) && !suspended {
            self.notify();
        }
    }

    /// Returns `true` if the work unit should wait. A cancelled one must run in order to stop.
    pub(super) fn is_suspended(&self) -> bool {
        self.suspended.load(Ordering::Relaxed) && !self.cancelled.load(Ordering::Relaxed)
    }

    /// Blocks while the work unit is suspended.
    pub(super) fn wait_until_resumed(&self) {
        if self.is_suspended() {
            let guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
            drop(self.changed.wait_while(guard, |()| self.is_suspended()));
        }
    }

    /// Fails if the work unit is cancelled.
    pub(super) fn check_cancelled(&self) -> Result<(), WorkError> {
        if self.cancelled.load(Ordering::Relaxed) { Err(WorkError::Cancelled) } else { Ok(()) }
    }

    fn notify(&self) {
        let _guard = self.lock.lock().unwrap_or_else(PoisonError::into_inner);
        self.changed.notify_all();
    }
}
