//! String functions. Positions and lengths count code points.

use std::collections::BTreeMap;

use rusqlite::{functions::Context, types::Value};

use super::{
    OVER_LIMIT, Outcome, Scalar,
    arguments::{integer, text, unexpected},
};
use crate::limits::MAX_VALUE_BYTES;

pub(super) const FUNCTIONS: &[Scalar] = &[
    ("starts_with", &[2], |call| Ok(text(call, 0).starts_with(&*text(call, 1)).into())),
    ("ends_with", &[2], |call| Ok(text(call, 0).ends_with(&*text(call, 1)).into())),
    ("contains", &[2], |call| Ok(text(call, 0).contains(&*text(call, 1)).into())),
    ("len", &[1], |call| Ok(length(&text(call, 0)).into())),
    ("strpos", &[2], strpos),
    ("split_part", &[3], split_part),
    ("left", &[2], left),
    ("right", &[2], right),
    ("lpad", &[3], |call| pad(call).map(|(kept, padding)| Value::Text(padding + kept.as_str()))),
    ("rpad", &[3], |call| pad(call).map(|(kept, padding)| Value::Text(kept + padding.as_str()))),
    ("repeat", &[2], repeat),
    ("translate", &[3], translate),
];

/// Maps each character to one, regardless of its neighbors.
pub(super) fn lower(call: &Context<'_>) -> Outcome {
    Ok(Value::Text(text(call, 0).chars().flat_map(|letter| letter.to_lowercase().take(1)).collect()))
}

pub(super) fn upper(call: &Context<'_>) -> Outcome {
    Ok(Value::Text(text(call, 0).chars().map(|letter| capital(letter).unwrap_or(letter)).collect()))
}

/// Returns the capital that is a single character. The standard library expands some letters to several.
fn capital(letter: char) -> Option<char> {
    match letter {
        'ß' => Some('ẞ'),
        // Greek vowels with an iota subscript.
        '\u{1F80}'..='\u{1FAF}' => char::from_u32(u32::from(letter) | 8),
        '\u{1FB3}' | '\u{1FC3}' | '\u{1FF3}' => char::from_u32(u32::from(letter) + 9),
        _ if letter.to_uppercase().len() == 1 => letter.to_uppercase().next(),
        _ => None,
    }
}

/// Fails before a string that SQLite would reject is allocated.
pub(super) fn check_size(bytes: usize) -> Outcome<()> {
    if bytes as u64 > MAX_VALUE_BYTES {
        return Err(format!(
            "{OVER_LIMIT}: the result is larger than {} MiB: shorten it",
            MAX_VALUE_BYTES >> 20
        ));
    }
    Ok(())
}

fn length(string: &str) -> i64 {
    string.chars().count() as i64
}

fn non_negative(count: i64) -> usize {
    usize::try_from(count.max(0)).unwrap_or(usize::MAX)
}

fn strpos(call: &Context<'_>) -> Outcome {
    let string = text(call, 0);
    Ok(Value::Integer(string.find(&*text(call, 1)).map_or(0, |at| length(&string[..at]) + 1)))
}

fn split_part(call: &Context<'_>) -> Outcome {
    let string = text(call, 0);
    let separator = text(call, 1);
    // An empty separator splits into characters, and also matches at both ends.
    let parts = || string.split(&*separator).filter(|part| !(separator.is_empty() && part.is_empty()));
    let position = integer(call, 2)?;
    let index = if position < 0 { parts().count() as i64 + position } else { position - 1 };
    let part = usize::try_from(index).ok().and_then(|index| parts().nth(index));
    Ok(Value::Text(part.unwrap_or_default().into()))
}

fn left(call: &Context<'_>) -> Outcome {
    let string = text(call, 0);
    let count = integer(call, 1)?;
    let kept = if count < 0 { length(&string) + count } else { count };
    Ok(Value::Text(string.chars().take(non_negative(kept)).collect()))
}

fn right(call: &Context<'_>) -> Outcome {
    let string = text(call, 0);
    let count = integer(call, 1)?;
    let skipped = if count < 0 { count.saturating_neg() } else { length(&string) - count };
    Ok(Value::Text(string.chars().skip(non_negative(skipped)).collect()))
}

/// Returns the part of the string that fits the width, and the padding for the rest.
fn pad(call: &Context<'_>) -> Outcome<(String, String)> {
    let width = non_negative(integer(call, 1)?);
    check_size(width)?;
    let kept: String = text(call, 0).chars().take(width).collect();
    let missing = width - kept.chars().count();
    let filler = text(call, 2);
    if missing > 0 && filler.is_empty() {
        return Err(unexpected(call, 2, "at least one character"));
    }
    Ok((kept, filler.chars().cycle().take(missing).collect()))
}

fn repeat(call: &Context<'_>) -> Outcome {
    let string = text(call, 0);
    let count = non_negative(integer(call, 1)?);
    check_size(string.len().saturating_mul(count))?;
    Ok(Value::Text(string.repeat(count)))
}

fn translate(call: &Context<'_>) -> Outcome {
    let targets = text(call, 2);
    let mut targets = targets.chars();
    let mut mapping: BTreeMap<char, Option<char>> = BTreeMap::new();
    for source in text(call, 1).chars() {
        let target = targets.next();
        mapping.entry(source).or_insert(target);
    }
    let translated = |letter: char| mapping.get(&letter).copied().unwrap_or(Some(letter));
    Ok(Value::Text(text(call, 0).chars().filter_map(translated).collect()))
}
