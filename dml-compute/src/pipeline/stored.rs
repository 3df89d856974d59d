//! The serialization of a [`Pipeline`]. A feature without derived columns has the bytes of its [`EncodedFeature`].

use std::borrow::Cow;

use dml_core::ColumnType;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

use super::{EncodedFeature, FeatureEncoding, Pipeline};
use crate::features::Derived;

#[derive(Serialize, Deserialize)]
struct Stored<T> {
    columns: Vec<T>,
}

/// A feature in a self-describing format, such as JSON.
#[derive(Serialize, Deserialize)]
struct Readable<'a> {
    name: Cow<'a, str>,
    r#type: ColumnType,
    code: Cow<'a, FeatureEncoding>,
    #[serde(default, skip_serializing_if = "<[Derived]>::is_empty")]
    derived: Cow<'a, [Derived]>,
}

/// A feature in postcard, which cannot omit a field.
#[derive(Serialize, Deserialize)]
struct Compact<'a> {
    name: Cow<'a, str>,
    r#type: ExtendedType<'a>,
    code: Cow<'a, FeatureEncoding>,
}

/// The variants of [`ColumnType`] in order, and one that adds derived columns.
#[derive(Serialize, Deserialize)]
enum ExtendedType<'a> {
    Integer,
    Float,
    Boolean,
    Text,
    Date,
    DateTime,
    WithDerived(ColumnType, Cow<'a, [Derived]>),
}

impl<'a> From<Readable<'a>> for Compact<'a> {
    fn from(Readable { name, r#type, code, derived }: Readable<'a>) -> Self {
        let r#type = match r#type {
            _ if !derived.is_empty() => ExtendedType::WithDerived(r#type, derived),
            ColumnType::Integer => ExtendedType::Integer,
            ColumnType::Float => ExtendedType::Float,
            ColumnType::Boolean => ExtendedType::Boolean,
            ColumnType::Text => ExtendedType::Text,
            ColumnType::Date => ExtendedType::Date,
            ColumnType::DateTime => ExtendedType::DateTime,
        };
        Self { name, r#type, code }
    }
}

impl<'a> From<Compact<'a>> for Readable<'a> {
    fn from(Compact { name, r#type, code }: Compact<'a>) -> Self {
        let r#type = match r#type {
            ExtendedType::WithDerived(r#type, derived) => return Self { name, r#type, code, derived },
            ExtendedType::Integer => ColumnType::Integer,
            ExtendedType::Float => ColumnType::Float,
            ExtendedType::Boolean => ColumnType::Boolean,
            ExtendedType::Text => ColumnType::Text,
            ExtendedType::Date => ColumnType::Date,
            ExtendedType::DateTime => ColumnType::DateTime,
        };
        Self { name, r#type, code, derived: Cow::default() }
    }
}

impl Serialize for Pipeline {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let features = self.columns.iter().zip(&self.derived).map(|(column, derived)| Readable {
            name: Cow::Borrowed(&column.name),
            r#type: column.r#type,
            code: Cow::Borrowed(&column.code),
            derived: Cow::Borrowed(derived),
        });
        if serializer.is_human_readable() {
            Stored { columns: features.collect() }.serialize(serializer)
        } else {
            Stored { columns: features.map(Compact::from).collect() }.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Pipeline {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let features = if deserializer.is_human_readable() {
            Stored::<Readable>::deserialize(deserializer)?.columns
        } else {
            Stored::<Compact>::deserialize(deserializer)?.columns.into_iter().map(Readable::from).collect()
        };
        let mut pipeline =
            Self { columns: Vec::with_capacity(features.len()), derived: Vec::with_capacity(features.len()) };
        for Readable { name, r#type, code, derived } in features {
            if !derived.iter().all(|derived| code.width() > 0 && derived.is_valid(r#type)) {
                return Err(D::Error::custom(format!("the derived columns of '{name}' are inconsistent")));
            }
            pipeline.columns.push(EncodedFeature {
                name: name.into_owned(),
                r#type,
                code: code.into_owned(),
            });
            pipeline.derived.push(derived.into_owned());
        }
        Ok(pipeline)
    }
}
