//! Converts XGBoost's dialect of JSON to standard JSON.

use crate::{ImportError, error::check_limit};

/// The maximum nesting of arrays and objects.
pub(super) const MAX_NESTING: usize = 32;

/// The maximum number of strings, arrays and objects, which take far more memory than their text.
const MAX_ELEMENTS: usize = 1 << 24;

/// Puts quotes around the non-finite numbers, and checks the limits on the document's structure.
pub(super) fn standardize(mut rest: &[u8]) -> Result<Vec<u8>, ImportError> {
    let mut json = Vec::with_capacity(rest.len());
    let mut depth = 0_usize;
    let mut elements = 0;
    let mut in_string = false;
    while let Some(byte) = rest.first() {
        let mut length = 1;
        match byte {
            b'"' => {
                in_string = !in_string;
                elements += usize::from(in_string);
            }
            b'\\' => length = rest.len().min(2),
            _ if in_string => {}
            b'[' | b'{' => {
                depth += 1;
                elements += 1;
                check_limit(depth, MAX_NESTING, "levels of nesting")?;
            }
            b']' | b'}' => depth = depth.saturating_sub(1),
            b'N' | b'I' | b'-' => {
                if let Some(word) =
                    ["NaN", "Infinity", "-Infinity"].iter().find(|word| rest.starts_with(word.as_bytes()))
                {
                    json.extend(format!("\"{word}\"").bytes());
                    rest = &rest[word.len()..];
                    continue;
                }
            }
            _ => {}
        }
        json.extend(&rest[..length]);
        rest = &rest[length..];
    }
    check_limit(elements, MAX_ELEMENTS, "JSON elements")?;
    Ok(json)
}
