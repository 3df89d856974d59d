//! The headers that carry the notes of a response whose body is not JSON.

use axum::{
    http::{HeaderMap, HeaderValue},
    response::Response,
};
use dml_compute::table::omission_note;
use dml_net_protocol::{routes::NOTES_HEADER, view::Note};

/// The response header with the warnings as text.
const WARNINGS_HEADER: &str = "dml-warnings";

/// Maximum size of each header. Proxies commonly allow 4 KiB for all headers.
const MAX_HEADER_BYTES: usize = 1_500;

/// A response extension with the notes of a prediction, which the middleware rewords.
#[derive(Clone)]
pub(super) struct PredictionNotes(pub(super) Vec<Note>);

/// Marks a response as having these notes. A JSON body must also contain them, unless it is streamed.
pub(super) fn attach(mut response: Response, notes: &[Note]) -> Response {
    if !notes.is_empty() {
        response.extensions_mut().insert(PredictionNotes(notes.to_vec()));
    }
    response
}

pub(super) fn insert(headers: &mut HeaderMap, notes: &[Note]) {
    for (name, text) in [(WARNINGS_HEADER, warnings_line(notes)), (NOTES_HEADER, bounded_json(notes))] {
        if let Some(value) = HeaderValue::try_from(text).ok().filter(|value| !value.is_empty()) {
            headers.insert(name, value);
        }
    }
}

/// Returns the warnings as one line of ASCII, shortened to fit.
fn warnings_line(notes: &[Note]) -> String {
    let warnings: Vec<String> = notes.iter().filter(|note| note.warning).map(Note::to_string).collect();
    let mut line = String::new();
    for c in warnings.join(" | ").chars() {
        if line.len() >= MAX_HEADER_BYTES {
            line.push_str("...");
            break;
        }
        if c == ' ' || c.is_ascii_graphic() { line.push(c) } else { line.extend(c.escape_unicode()) }
    }
    line
}

/// Returns the notes that fit as a JSON array, with warnings first. A last note has the codes of the others.
fn bounded_json(notes: &[Note]) -> String {
    let mut notes = notes.to_vec();
    notes.sort_by_key(|note| !note.warning);
    let mut json = ascii_json(&notes);
    let mut omitted = Vec::new();
    while json.len() > MAX_HEADER_BYTES
        && let Some(last) = notes.pop()
    {
        omitted.push(last);
        json = ascii_json(&[&notes[..], &[omission_note(&omitted)]].concat());
    }
    json
}

fn ascii_json(notes: &[Note]) -> String {
    let json = serde_json::to_string(notes).expect("notes are plain data");
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') => char::from(byte).to_string(),
        Ok(_) | Err(_) => format!("\\u{unit:04x}"),
    };
    json.encode_utf16().map(escape).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_that_do_not_fit_leave_a_warning_with_their_codes() {
        let mut notes = vec![Note::warning("unseen-categories", "'Köln 🏠'"); 40];
        notes.push(Note::warning("skipped-lines", "a title"));
        let json = bounded_json(&notes);
        assert!(json.is_ascii() && json.len() <= MAX_HEADER_BYTES);
        let sent: Vec<Note> = serde_json::from_str(&json).unwrap();
        assert_eq!(sent[0], notes[0]);
        let last = sent.last().unwrap();
        assert!(last.warning && last.message.contains("skipped-lines"), "{last}");
    }
}
