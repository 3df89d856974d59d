//! Optional data before or after a serialized result.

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

/// Puts `marker` and `header` in front, if there is a header. No result may start with the marker.
pub(super) fn prepend(marker: [u8; 5], header: Option<impl Serialize>, bytes: Vec<u8>) -> Vec<u8> {
    let Some(header) = header else { return bytes };
    [postcard::to_allocvec(&(marker, header)).expect("a header is plain data"), bytes].concat()
}

/// Returns the header that follows `marker`, if the bytes start with that, and the rest.
pub(super) fn take_header<T: DeserializeOwned>(
    marker: [u8; 5],
    bytes: &[u8],
) -> Result<(Option<T>, &[u8]), postcard::Error> {
    let Some(rest) = bytes.strip_prefix(&marker) else { return Ok((None, bytes)) };
    postcard::take_from_bytes(rest).map(|(header, rest)| (Some(header), rest))
}

/// Parses a value and its trailer.
pub(super) fn parse<T: DeserializeOwned, U: DeserializeOwned>(
    bytes: &[u8],
) -> Result<(T, Option<U>), postcard::Error> {
    let (value, rest) = postcard::take_from_bytes(bytes)?;
    let trailer = if rest.is_empty() { None } else { Some(postcard::from_bytes(rest)?) };
    Ok((value, trailer))
}
