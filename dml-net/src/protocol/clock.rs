//! The wall clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The time, for people and for tokens that expire.
pub(crate) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}
