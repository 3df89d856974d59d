//! Image files in JSON.

use axum::body::Bytes;
use base64::prelude::{BASE64_STANDARD, Engine};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;

use super::json::Datum;

/// Decodes a list of images. See [`decode`].
pub(crate) fn decode_all(images: &[Datum<'_>]) -> Result<Vec<Bytes>, Problem> {
    images.iter().enumerate().map(|(index, image)| decode(image, index)).collect()
}

/// Decodes the image at `index` in a request: a base64 string, a `data:` URL, or TensorFlow Serving's `{"b64": …}`.
pub(crate) fn decode(image: &Datum<'_>, index: usize) -> Result<Bytes, Problem> {
    let invalid = || {
        let row = index as u64 + 1;
        let detail =
            format!("image {row} is {}: send a JPEG or PNG file as a base64 string", image.describe());
        Problem::of(ErrorCode::BadField, detail).at(Some(row), None)
    };
    if let Datum::Object(fields) = image
        && let [(key, value)] = &fields[..]
        && key == "b64"
    {
        return decode(value, index);
    }
    let Datum::Text(text) = image else { return Err(invalid()) };
    let in_url = text.strip_prefix("data:").and_then(|url| url.split_once(";base64,"));
    let encoded = in_url.map_or(&**text, |(_, encoded)| encoded);
    // MLflow and the `base64` command break lines.
    let compact: Vec<u8> = encoded.bytes().filter(|byte| !byte.is_ascii_whitespace()).collect();
    BASE64_STANDARD.decode(compact).map(Bytes::from).map_err(|_| invalid())
}
