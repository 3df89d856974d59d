//! Non-cryptographic random numbers for names and trace IDs.

/// A random number: the standard library seeds its hash maps from the system's randomness.
pub(crate) fn random() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}

/// Twelve random hexadecimal digits.
pub(crate) fn random_name() -> String {
    format!("{:016x}", random())[..12].to_string()
}
