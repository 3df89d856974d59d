//! Content addressing: every ID is a BLAKE3 digest of the content that it identifies, or of a parent ID and a role.

use alloc::{string::String, vec::Vec};
use core::{
    cmp::Ordering,
    fmt,
    hash::{BuildHasherDefault, Hash, Hasher},
    str::FromStr,
};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// A 256-bit BLAKE3 digest, formatted as 64 lowercase hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Digest([u8; 32]);

/// An unordered map keyed by digest. At 100,000 entries a lookup touches less memory than in a sorted map, and memory
/// latency is a db node's main cost.
pub(crate) type DigestMap<V> = hashbrown::HashMap<Digest, V, BuildHasherDefault<PrefixHasher>>;

/// An unordered set of digests. See [`DigestMap`].
pub(crate) type DigestSet = hashbrown::HashSet<Digest, BuildHasherDefault<PrefixHasher>>;

/// A hasher that uses a digest's first eight bytes as its hash, since they are already uniformly distributed.
#[derive(Default)]
pub(crate) struct PrefixHasher(u64);

impl Hasher for PrefixHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.0 = self.0 << 8 | u64::from(*byte));
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

impl Hash for Digest {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write_u64(self.seed());
    }
}

/// Lexicographic byte order. The first eight bytes almost always decide and are compared as one integer, because map
/// lookups by digest dominate a db node's CPU time.
impl Ord for Digest {
    fn cmp(&self, other: &Self) -> Ordering {
        let first =
            |digest: &Self| u64::from_be_bytes(*digest.0.first_chunk().expect("a digest has 32 bytes"));
        first(self).cmp(&first(other)).then_with(|| self.0.cmp(&other.0))
    }
}

impl PartialOrd for Digest {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Digest {
    /// The smallest digest, for use as a range bound.
    pub const MIN: Self = Self([0; 32]);

    /// The largest digest, for use as a range bound.
    pub const MAX: Self = Self([u8::MAX; 32]);

    /// Returns the digest of `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self(*blake3::hash(bytes).as_bytes())
    }

    /// Returns the digest of a value's JSON, in which fields are in declaration order and maps are sorted.
    pub fn of_value<T: Serialize>(value: &T) -> Self {
        Self::of(&serde_json::to_vec(value).expect("hashed types have string keys and finite numbers"))
    }

    /// Derives the ID of the child that has `role` under this parent.
    pub fn child(&self, role: &str) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.0);
        hasher.update(role.as_bytes());
        Self(*hasher.finalize().as_bytes())
    }

    /// Returns the first eight bytes as an integer, for use as a seed.
    pub fn seed(&self) -> u64 {
        u64::from_le_bytes(self.0[..8].try_into().expect("a digest has 32 bytes"))
    }

    /// Creates a digest from its raw bytes.
    pub const fn from_bytes(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Returns the raw bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the first 12 hexadecimal digits, which are enough to identify a resource to a user.
    pub fn short(&self) -> String {
        let mut text = alloc::format!("{self}");
        text.truncate(12);
        text
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        let mut text = [0; 64];
        for (pair, byte) in text.chunks_exact_mut(2).zip(self.0) {
            pair[0] = DIGITS[usize::from(byte >> 4)];
            pair[1] = DIGITS[usize::from(byte & 15)];
        }
        f.write_str(core::str::from_utf8(&text).expect("hexadecimal digits are ASCII"))
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}

/// The error returned when a string is not 64 hexadecimal digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an id has 64 hexadecimal digits")]
pub struct ParseDigestError;

impl FromStr for Digest {
    type Err = ParseDigestError;

    fn from_str(text: &str) -> Result<Self, ParseDigestError> {
        let digits = text.as_bytes();
        if digits.len() != 64 {
            return Err(ParseDigestError);
        }
        let mut bytes = [0; 32];
        for (byte, pair) in bytes.iter_mut().zip(digits.chunks_exact(2)) {
            let digit = |d: u8| (d as char).to_digit(16).ok_or(ParseDigestError);
            *byte = (digit(pair[0])? * 16 + digit(pair[1])?) as u8;
        }
        Ok(Self(bytes))
    }
}

/// Serializes as a hexadecimal string in human-readable formats (JSON), and as raw bytes in others (postcard).
impl Serialize for Digest {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            self.0.serialize(serializer)
        }
    }
}

#[cfg(feature = "schema")]
impl schemars::JsonSchema for Digest {
    fn schema_name() -> alloc::borrow::Cow<'static, str> {
        "Digest".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let description = "A 256-bit BLAKE3 digest in hexadecimal.";
        schemars::json_schema!({ "type": "string", "pattern": "^[0-9a-f]{64}$", "description": description })
    }
}

impl<'de> Deserialize<'de> for Digest {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
        } else {
            <[u8; 32]>::deserialize(deserializer).map(Self)
        }
    }
}

/// An incremental hasher that produces a [`Digest`].
#[derive(Default)]
pub struct Digester(blake3::Hasher);

impl Digester {
    /// Appends `bytes` to the input.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the digest of all input so far.
    pub fn finish(&self) -> Digest {
        Digest(*self.0.finalize().as_bytes())
    }
}

/// Sorts the digests and removes duplicates.
#[doc(hidden)]
pub fn distinct(digests: impl IntoIterator<Item = Digest>) -> Vec<Digest> {
    let mut all: Vec<Digest> = digests.into_iter().collect();
    all.sort_unstable();
    all.dedup();
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn hex_round_trips_and_invalid_input_is_rejected() {
        let id = Digest::of(b"abc");
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in ["", "abc", &"g".repeat(64), &"é".repeat(32)] {
            assert_eq!(bad.parse::<Digest>(), Err(ParseDigestError));
        }
    }

    #[test]
    fn digests_are_ordered_by_their_bytes() {
        let with = |at: usize, byte| {
            let mut bytes = [7; 32];
            bytes[at] = byte;
            Digest::from_bytes(bytes)
        };
        let mut all: Vec<Digest> = (0..32).flat_map(|at| [with(at, 0), with(at, 7), with(at, 200)]).collect();
        all.extend((0..100u8).map(|n| Digest::of(&[n])));
        for (a, b) in all.iter().flat_map(|a| all.iter().map(move |b| (a, b))) {
            assert_eq!(a.cmp(b), a.as_bytes().cmp(b.as_bytes()), "{a} {b}");
        }
    }

    #[test]
    fn children_differ_by_parent_and_role() {
        let a = Digest::of(b"a");
        let b = Digest::of(b"b");
        assert_ne!(a.child("fit"), a.child("evaluate"));
        assert_ne!(a.child("fit"), b.child("fit"));
    }

    #[test]
    fn blake3_matches_its_test_vector() {
        // The empty input of the BLAKE3 paper's test vectors.
        let hex = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262";
        assert_eq!(Digest::of(b"").to_string(), hex);
    }
}
