//! The limits on what is tracked. They are MLflow's, except that long values are kept whole instead of being truncated.

use std::{collections::BTreeMap, iter::successors};

use dml_core::ErrorCode;
use dml_net_protocol::{
    format::{abbreviate, count},
    problem::Problem,
    tracking::Pair,
};
use percent_encoding::percent_decode_str;

use super::change::Change;

/// The limits on lengths, in characters.
const MAX_KEY: usize = 250;
pub(super) const MAX_NAME: usize = 500;
pub(super) const MAX_VALUE: usize = 65_535;
pub(super) const MAX_DATASET_FIELD: usize = 1 << 20;

/// The limits on one batch.
pub(super) const MAX_BATCH: usize = 1000;
pub(super) const MAX_BATCH_PAIRS: usize = 100;

/// The limit on the tags, parameters, metric names, artifacts, inputs and outputs of one subject.
pub(super) const MAX_ENTRIES: usize = 100_000;

/// The limit on one owner's experiments, runs and logged models. A worker holds their state in memory.
pub(super) const MAX_SUBJECTS: usize = 200_000;

/// The limit on the memory of their tags, parameters, latest points, datasets and paths.
pub(super) const MAX_STATE_BYTES: usize = 1 << 30;

const MAX_PATH_BYTES: usize = 1024;

pub(super) fn invalid(detail: impl Into<String>) -> Problem {
    Problem::of(ErrorCode::BadField, detail)
}

/// Formats a user's text for a message.
pub(super) fn quoted(text: &str) -> String {
    format!("'{}'", abbreviate(text, 100).escape_debug())
}

pub(super) fn check_length(what: &str, text: &str, limit: usize) -> Result<(), Problem> {
    if text.len() <= limit || text.chars().count() <= limit {
        return Ok(());
    }
    Err(invalid(format!(
        "{what} may have at most {} characters: shorten it, or log the text as an artifact",
        count(limit as u64)
    )))
}

pub(super) fn check_count(what: &str, actual: usize, limit: usize) -> Result<(), Problem> {
    if actual <= limit {
        return Ok(());
    }
    Err(invalid(format!("a request may have at most {limit} {what}, not {actual}: split it")))
}

/// Checks the name of a metric, a parameter or a tag.
pub(super) fn check_key(key: &str) -> Result<(), Problem> {
    check_length(&format!("the name {}", quoted(key)), key, MAX_KEY)?;
    let is_allowed = |c: char| c.is_alphanumeric() || "_-. :/".contains(c);
    if !key.chars().all(is_allowed) || has_ambiguous_part(key) || key.starts_with("..") {
        return Err(invalid(format!(
            "the name {} is invalid: use letters, digits, spaces and _ - . : /, with no part that is empty, . or ..",
            quoted(key)
        )));
    }
    Ok(())
}

pub(super) fn check_pair(pair: &Pair) -> Result<(), Problem> {
    check_key(&pair.key)?;
    check_length(&format!("the value of {}", quoted(&pair.key)), &pair.value, MAX_VALUE)
}

/// Returns the changes that set tags. Of several values for one key, the last counts.
pub(super) fn tag_changes(tags: Vec<Pair>) -> Result<Vec<Change>, Problem> {
    tags.iter().try_for_each(check_pair)?;
    let distinct = BTreeMap::from_iter(tags.into_iter().map(|tag| (tag.key, tag.value)));
    Ok(distinct.into_iter().map(|(key, value)| Change::Tag(key, Some(value))).collect())
}

/// Checks the path of an artifact. It must stay within its directory on any client that downloads it.
pub(super) fn check_path(path: &str) -> Result<(), Problem> {
    if path.len() > MAX_PATH_BYTES {
        return Err(invalid(format!(
            "the path of an artifact may have at most {MAX_PATH_BYTES} bytes: shorten it"
        )));
    }
    // MLflow's client decodes a listed path repeatedly, and refuses the whole directory if the result is unsafe.
    let decode = |text: &String| {
        Some(percent_decode_str(text).decode_utf8_lossy().into_owned()).filter(|decoded| decoded != text)
    };
    if path.contains(char::is_control)
        || successors(Some(path.to_owned()), decode).any(|form| may_escape(&form))
    {
        return Err(invalid(format!(
            "the artifact path {} is invalid: use a relative path without . or .., backslashes or #, even percent-encoded",
            quoted(path)
        )));
    }
    Ok(())
}

fn may_escape(path: &str) -> bool {
    let is_drive = |part: &str| matches!(part.as_bytes(), [letter, b':', ..] if letter.is_ascii_alphabetic());
    has_ambiguous_part(path) || path.split('/').any(is_drive) || path.contains(['\\', '#'])
}

fn has_ambiguous_part(path: &str) -> bool {
    path.split('/').any(|part| ["", ".", ".."].contains(&part))
}
