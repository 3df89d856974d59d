//! Non-cryptographic random numbers for names and trace IDs.

/// Returns a random number, using the OS-seeded keys of the standard library's hasher.
pub fn random() -> u64 {
    use std::hash::{BuildHasher, Hasher};
    std::collections::hash_map::RandomState::new().build_hasher().finish()
}

/// Returns twelve random hexadecimal digits.
pub fn random_name() -> String {
    format!("{:016x}", random())[..12].to_string()
}
