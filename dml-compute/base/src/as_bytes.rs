//! Serializes a `Vec<u8>` as one byte string instead of byte by byte. In postcard the encoding is the same, but
//! it is copied at once into a buffer of the right size.

use serde::{Deserialize, Deserializer, Serializer, de};

/// Writes the bytes as one value.
pub fn serialize<S: Serializer>(bytes: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// Reads the result of [`serialize`].
pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    struct BytesVisitor;
    impl<'de> de::Visitor<'de> for BytesVisitor {
        type Value = Vec<u8>;

        fn expecting(&self, formatter: &mut std::fmt::Formatter) -> std::fmt::Result {
            formatter.write_str("bytes")
        }

        fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
            Ok(bytes.to_vec())
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, bytes: A) -> Result<Vec<u8>, A::Error> {
            Vec::deserialize(de::value::SeqAccessDeserializer::new(bytes))
        }
    }
    deserializer.deserialize_bytes(BytesVisitor)
}
