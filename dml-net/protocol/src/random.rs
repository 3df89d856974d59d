//! Non-cryptographic random numbers for names, trace IDs and retry delays.

use std::time::Duration;

/// Returns a random number, using the OS-seeded keys of the standard library's hasher.
pub fn random() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}

/// Returns twelve random hexadecimal digits.
pub fn random_name() -> String {
    format!("{:016x}", random())[..12].to_string()
}

/// Returns between half and all of a delay, so that nodes that fail together do not retry together.
pub fn jitter(delay: Duration) -> Duration {
    delay.mul_f64(0.5 + (random() % 512) as f64 / 1024.0)
}
