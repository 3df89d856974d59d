//! Masks secrets in text that leaves the worker.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine};
use dml_net_protocol::routes::escape;

const MASK: &str = "***";

/// Length below which a secret is masked only as a whole word. It could otherwise be part of any name or ID.
const MIN_SUBSTRING_BYTES: usize = 8;

/// All forms in which secrets may appear.
#[derive(Default)]
pub(super) struct Redactor {
    forms: BTreeSet<String>,
}

impl Redactor {
    pub(super) fn new(secrets: &[String]) -> Self {
        let forms = secrets.iter().flat_map(|secret| forms(secret));
        Self { forms: forms.filter(|form| !form.trim().is_empty()).collect() }
    }

    pub(super) fn redact(&self, text: &str) -> String {
        // Find all matches in the original text, because masking one secret could hide an overlapping one.
        let mut matches = Vec::new();
        for form in &self.forms {
            let found = text.match_indices(form).map(|(start, _)| (start, start + form.len()));
            matches.extend(found.filter(|&(start, end)| {
                let is_in_word = text[..start].ends_with(char::is_alphanumeric)
                    || text[end..].starts_with(char::is_alphanumeric);
                form.len() >= MIN_SUBSTRING_BYTES || !is_in_word
            }));
        }
        matches.sort_unstable();
        let mut redacted = String::with_capacity(text.len());
        let mut position = 0;
        for (start, end) in matches {
            if start >= position {
                redacted.push_str(&text[position..start]);
                redacted.push_str(MASK);
            }
            position = position.max(end);
        }
        redacted + &text[position..]
    }
}

/// Returns a secret as it is, and in the encodings that servers and error messages commonly apply.
fn forms(secret: &str) -> Vec<String> {
    let unquote = |quoted: String| quoted[1..quoted.len() - 1].to_string();
    let json = unquote(serde_json::Value::from(secret).to_string());
    let percent = escape(secret);
    let mut forms = vec![
        secret.to_string(),
        json.replace('/', "\\/"),
        json,
        unquote(format!("{secret:?}")),
        maud::html! { (secret) }.into_string(),
        url::form_urlencoded::byte_serialize(secret.as_bytes()).collect(),
        percent.replace("%2F", "/"),
        lowercase_escapes(&percent),
        percent,
    ];
    let hex: String = secret.bytes().map(|byte| format!("{byte:02x}")).collect();
    if secret.len() >= MIN_SUBSTRING_BYTES {
        forms.extend([hex.to_uppercase(), hex]);
    }
    for engine in [BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD] {
        forms.push(engine.encode(secret));
        // Inside longer text, the secret starts at one of three alignments. Keep the digits that depend on it alone.
        for offset in (0..3_usize).filter(|_| secret.len() >= MIN_SUBSTRING_BYTES) {
            let encoded = engine.encode([&[0; 2][..offset], secret.as_bytes()].concat());
            forms.push(encoded[(offset * 8).div_ceil(6)..(offset + secret.len()) * 8 / 6].into());
        }
    }
    forms
}

/// Turns `%2F` into `%2f`.
fn lowercase_escapes(encoded: &str) -> String {
    let mut lowercase = encoded.to_string();
    for (position, _) in encoded.match_indices('%') {
        lowercase[position..position + 3].make_ascii_lowercase();
    }
    lowercase
}
