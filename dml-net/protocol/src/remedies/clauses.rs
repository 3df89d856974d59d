//! Splits a message into clauses, and finds their flags. Quoted text is the user's data or a whole command, and is skipped.

use std::ops::Range;

use super::options::{self, KnownOption};

/// The part of a message up to the next `; ` or `: `.
pub(super) struct Clause<'a> {
    /// The punctuation before it. Empty for the first clause.
    pub(super) separator: &'a str,
    pub(super) text: &'a str,
    pub(super) flags: Vec<Flag<'a>>,
}

/// A mention of a request's option. The flags of nodes, such as `--memory`, are the same for every interface.
pub(super) struct Flag<'a> {
    pub(super) option: &'static KnownOption,
    /// The value without its quotes.
    pub(super) value: Option<&'a str>,
    /// The flag and its value, as written.
    pub(super) text: &'a str,
    range: Range<usize>,
}

impl Clause<'_> {
    pub(super) fn replace_flags(&self, spell: impl Fn(&Flag<'_>) -> String) -> String {
        let mut text = self.text.to_string();
        for flag in self.flags.iter().rev() {
            text.replace_range(flag.range.clone(), &spell(flag));
        }
        text
    }
}

pub(super) fn split(message: &str) -> Vec<Clause<'_>> {
    let mut clauses = Vec::new();
    let mut separator = "";
    let mut rest = message;
    loop {
        let (length, flags) = scan_clause(rest);
        clauses.push(Clause { separator, text: &rest[..length], flags });
        let Some(next) = rest[length..].split_at_checked(2) else { return clauses };
        (separator, rest) = next;
    }
}

/// Returns the length and the flags of the first clause.
fn scan_clause(text: &str) -> (usize, Vec<Flag<'_>>) {
    let mut flags = Vec::new();
    let mut at = 0;
    while let Some(next) = text[at..].chars().next() {
        let rest = &text[at..];
        if rest.starts_with("; ") || rest.starts_with(": ") {
            break;
        }
        let starts_word = at == 0 || text[..at].ends_with([' ', '(']);
        if starts_word && let Some(content) = quoted(rest) {
            at += content.len() + 2;
        } else if starts_word && let Some(flag) = flag_at(text, at) {
            at = flag.range.end;
            flags.push(flag);
        } else {
            at += next.len_utf8();
        }
    }
    (at, flags)
}

/// Returns the content of the quotation that starts `text`. An apostrophe within a word does not end it.
fn quoted(text: &str) -> Option<&str> {
    let quote = text.chars().next().filter(|first| matches!(first, '\'' | '"' | '`'))?;
    let rest = &text[1..];
    let is_end = |at: &usize| rest[at + 1..].chars().next().is_none_or(|next| " ,;:.)".contains(next));
    rest.match_indices(quote).map(|(at, _)| at).find(is_end).map(|end| &rest[..end])
}

fn flag_at(text: &str, start: usize) -> Option<Flag<'_>> {
    let name = text[start..]
        .strip_prefix("--")?
        .split(|c: char| !(c.is_alphanumeric() || matches!(c, '-' | '_' | '=')))
        .next()?;
    let option = options::find(name)?;
    let name_end = start + 2 + name.len();
    let rest = text[name_end..].strip_prefix(' ').filter(|_| option.takes_value());
    let value = rest.and_then(|rest| leading_value(name, rest));
    let range = start..value.map_or(name_end, |(_, length)| name_end + 1 + length);
    Some(Flag { option, value: value.map(|(value, _)| value), text: &text[range.clone()], range })
}

/// Returns the value that starts `text` and its length as written, unless the sentence continues there.
fn leading_value<'a>(flag: &str, text: &'a str) -> Option<(&'a str, usize)> {
    if let Some(content) = quoted(text) {
        return Some((content, content.len() + 2));
    }
    let word = text.split([' ', ',', ';', ':', ')']).next()?;
    let is_prose =
        word.bytes().all(|byte| byte.is_ascii_lowercase()) && !matches!(word, "dmy" | "mdy" | "ymd");
    // An unquoted marker, as in `--missing none`, ends its message.
    let is_marker = flag == "missing" && word == text && !word.is_empty();
    (!word.starts_with("--") && !is_prose || is_marker).then_some((word, word.len()))
}
