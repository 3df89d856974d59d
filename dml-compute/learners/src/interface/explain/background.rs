//! The storage of a model's [background](crate::Predict::background), as a trailer of `Model::learner`.
//!
//! | bytes | content |
//! |---|---|
//! | n | the algorithm's serialized model |
//! | m | the background, in the algorithm's own encoding |
//! | 8 | m, little-endian |
//! | 14 | `MARKER` |
//!
//! A model without a background has only the first part.

use dml_core::Recipe;
use serde::{Serialize, de::DeserializeOwned};

use super::ExplainError;
use crate::{
    WorkError,
    interface::{
        learner::{Fit, Predict},
        memory::exact,
    },
};

const MARKER: &[u8] = b"DMLBACKGROUND\xff";

/// Serializes a fitted model, with its background. The trials of a study are never delivered, so they have none.
pub(crate) fn serialize_model<M: Predict + Serialize>(fit: &Fit, model: M) -> Result<Vec<u8>, WorkError> {
    let is_trial = Recipe::from_params(fit.params).is_nested;
    let background = if is_trial { None } else { model.background(fit.rows)? };
    let mut bytes = exact::to_vec(&model)
        .map_err(|error| WorkError::Corrupt { what: "a result", why: error.to_string() })?;
    // Growing the bytes may copy them, so free the model first.
    drop(model);
    if let Some(background) = background {
        append(&mut bytes, &background);
    }
    Ok(bytes)
}

fn append(bytes: &mut Vec<u8>, background: &[u8]) {
    bytes.reserve_exact(background.len() + size_of::<u64>() + MARKER.len());
    bytes.extend(background);
    bytes.extend((background.len() as u64).to_le_bytes());
    bytes.extend(MARKER);
}

/// Splits the bytes of a learner into the serialized model and its background.
pub fn split(bytes: &[u8]) -> (&[u8], Option<&[u8]>) {
    let parts = || {
        let (rest, len) = bytes.strip_suffix(MARKER)?.split_last_chunk()?;
        let len = usize::try_from(u64::from_le_bytes(*len)).ok()?;
        Some(rest.split_at(rest.len().checked_sub(len)?))
    };
    parts().map_or((bytes, None), |(model, background)| (model, Some(background)))
}

/// Encodes the background of a built-in algorithm.
pub(crate) fn encode<T: Serialize>(numbers: &[T]) -> Vec<u8> {
    postcard::to_allocvec(numbers).expect("numbers are plain data")
}

/// Decodes the result of [`encode`], which must have `len` numbers.
pub(crate) fn decode<T: DeserializeOwned>(bytes: Option<&[u8]>, len: usize) -> Result<Vec<T>, ExplainError> {
    let decoded = postcard::take_from_bytes::<Vec<T>>(bytes.ok_or(ExplainError::NoBackground)?);
    match decoded {
        Ok((numbers, [])) if numbers.len() == len => Ok(numbers),
        Ok(_) | Err(_) => Err(ExplainError::Corrupt),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trailer_is_split_off_only_if_it_is_complete() {
        let mut bytes = b"model".to_vec();
        assert_eq!(split(&bytes), (&b"model"[..], None));
        append(&mut bytes, b"covers");
        assert_eq!(split(&bytes), (&b"model"[..], Some(&b"covers"[..])));
        let too_long = [&b"model"[..], &u64::MAX.to_le_bytes(), MARKER].concat();
        assert_eq!(split(&too_long), (&too_long[..], None));
        assert_eq!(split(MARKER), (MARKER, None));
    }

    #[test]
    fn a_background_must_have_the_expected_length() {
        let bytes = encode(&[1_u16, 300]);
        assert_eq!(decode::<u16>(Some(&bytes), 2), Ok(vec![1, 300]));
        assert_eq!(decode::<u16>(Some(&bytes), 3), Err(ExplainError::Corrupt));
        assert_eq!(decode::<u16>(Some(&bytes[..2]), 2), Err(ExplainError::Corrupt));
        assert_eq!(decode::<u16>(None, 2), Err(ExplainError::NoBackground));
    }
}
