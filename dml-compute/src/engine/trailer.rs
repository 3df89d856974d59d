//! Optional data after a serialized result. Recipes that have none keep their bytes.

use serde::{Serialize, de::DeserializeOwned};

/// Appends `trailer`, if there is one.
pub(super) fn append(mut bytes: Vec<u8>, trailer: Option<impl Serialize>) -> Vec<u8> {
    if let Some(trailer) = trailer {
        let encoded = postcard::to_allocvec(&trailer).expect("a trailer is plain data");
        bytes.reserve_exact(encoded.len());
        bytes.extend(encoded);
    }
    bytes
}

/// Parses a value and its trailer.
pub(super) fn parse<T: DeserializeOwned, U: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, Option<U>), postcard::Error> {
    let (value, rest) = postcard::take_from_bytes(bytes)?;
    let trailer = if rest.is_empty() { None } else { Some(postcard::from_bytes(rest)?) };
    Ok((value, trailer))
}
