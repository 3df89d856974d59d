//! Serialization of large vectors without reallocation. A vector that grows by doubling briefly needs up to
//! three times its length.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer, Serialize,
    de::{SeqAccess, Visitor},
};

/// Returns `value` in the postcard encoding.
pub fn to_vec(value: &impl Serialize) -> postcard::Result<Vec<u8>> {
    let size: usize = postcard::serialize_with_flavor(value, postcard::ser_flavors::Size::default())?;
    postcard::to_extend(value, Vec::with_capacity(size))
}

/// Deserializes a vector of numbers, for `#[serde(deserialize_with)]`.
pub fn vec<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Vec<T>, D::Error> {
    from.deserialize_seq(ExactVec(PhantomData))
}

struct ExactVec<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de>> Visitor<'de> for ExactVec<T> {
    type Value = Vec<T>;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a sequence")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
        // Postcard gives no hint for a length beyond the remaining input, so corrupt data cannot force a huge
        // allocation.
        let mut all = Vec::with_capacity(items.size_hint().unwrap_or(0));
        while let Some(item) = items.next_element()? {
            all.push(item);
        }
        Ok(all)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectors_round_trip_without_spare_capacity() {
        let read = |bytes: &[u8]| vec::<_, f64>(&mut postcard::Deserializer::from_bytes(bytes));
        let values = vec![0.5; 200_000];
        let bytes = to_vec(&values).unwrap();
        assert_eq!(bytes, postcard::to_allocvec(&values).unwrap());
        assert_eq!(bytes.capacity(), bytes.len());
        let copy = read(&bytes).unwrap();
        assert_eq!((copy.capacity(), &copy), (values.len(), &values));
        assert!(read(&postcard::to_allocvec(&(1_u64 << 60)).unwrap()).is_err());
    }
}
