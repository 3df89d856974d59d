//! Deserialization of requests that extend a type of release 0.1.0.

use std::{fmt, marker::PhantomData};

use serde::{
    Deserialize, Deserializer,
    de::{
        MapAccess, SeqAccess, Visitor,
        value::{MapAccessDeserializer, SeqAccessDeserializer},
    },
};

/// Reads a request from an object with `Fields`, or from an array with the fields of `Basic` in their order, which
/// release 0.1.0 accepts. Error messages call the type `name`.
pub fn object_or_array<
    'de,
    Basic: Deserialize<'de>,
    Fields: Deserialize<'de>,
    T: From<Basic>,
    D: Deserializer<'de>,
>(
    deserializer: D,
    name: &'static str,
    from_fields: fn(Fields) -> T,
) -> Result<T, D::Error> {
    deserializer.deserialize_any(RequestVisitor { name, from_fields, basic: PhantomData::<Basic> })
}

struct RequestVisitor<Basic, Fields, T> {
    name: &'static str,
    from_fields: fn(Fields) -> T,
    basic: PhantomData<Basic>,
}

impl<'de, Basic: Deserialize<'de>, Fields: Deserialize<'de>, T: From<Basic>> Visitor<'de>
    for RequestVisitor<Basic, Fields, T>
{
    type Value = T;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "struct {}", self.name)
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
        Fields::deserialize(MapAccessDeserializer::new(map)).map(self.from_fields)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, items: A) -> Result<T, A::Error> {
        Basic::deserialize(SeqAccessDeserializer::new(items)).map(T::from)
    }
}
