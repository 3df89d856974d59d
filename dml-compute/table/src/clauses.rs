//! Splits a message into clauses with their flags, for an interface to reword.
//!
//! A message without a typed remedy is parsed. Quoted text is the user's data or a whole command, and is skipped.

use std::ops::Range;

use dml_core::OptionRemedy;

/// Returns whether a flag takes a value, or `None` if it is not an option of a request.
pub type TakesValue = fn(&str) -> Option<bool>;

/// The part of a message up to the next `; ` or `: `.
#[derive(Debug)]
pub struct Clause<'a> {
    /// The punctuation before it. Empty for the first clause.
    pub separator: &'a str,
    pub text: &'a str,
    pub flags: Vec<Flag<'a>>,
}

/// A mention of a request's option. The flags of nodes, such as `--memory`, are the same for every interface.
#[derive(Debug)]
pub struct Flag<'a> {
    /// The flag without its dashes.
    pub name: &'a str,
    /// The value without its quotes.
    pub value: Option<&'a str>,
    /// The flag and its value, as written.
    pub text: &'a str,
    range: Range<usize>,
}

impl Clause<'_> {
    pub fn replace_flags(&self, spell: impl Fn(&Flag<'_>) -> String) -> String {
        let mut text = self.text.to_string();
        for flag in self.flags.iter().rev() {
            text.replace_range(flag.range.clone(), &spell(flag));
        }
        text
    }
}

/// Returns the clauses of a message. `remedy` is ignored if the message no longer ends with it.
pub fn split<'a>(
    message: &'a str,
    remedy: Option<&'a OptionRemedy>,
    takes_value: TakesValue,
) -> Vec<Clause<'a>> {
    if let Some(remedy) = remedy
        && let Some(finding) = message.strip_suffix(&remedy.text)
        && let Some((separator, text)) = remedy.text.split_at_checked(2)
    {
        let flags = remedy.options.iter().map(|option| Flag {
            name: &option.flag,
            value: option.value.as_deref(),
            text: &remedy.text[option.range.clone()],
            range: option.range.start - separator.len()..option.range.end - separator.len(),
        });
        let finding = Clause { separator: "", text: finding, flags: Vec::new() };
        return vec![finding, Clause { separator, text, flags: flags.collect() }];
    }
    let mut clauses = Vec::new();
    let mut separator = "";
    let mut rest = message;
    loop {
        let (length, flags) = scan_clause(rest, takes_value);
        clauses.push(Clause { separator, text: &rest[..length], flags });
        let Some(next) = rest[length..].split_at_checked(2) else { return clauses };
        (separator, rest) = next;
    }
}

/// Returns the length and the flags of the first clause.
fn scan_clause(text: &str, takes_value: TakesValue) -> (usize, Vec<Flag<'_>>) {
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
        } else if starts_word && let Some(flag) = flag_at(text, at, takes_value) {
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

fn flag_at(text: &str, start: usize, takes_value: TakesValue) -> Option<Flag<'_>> {
    let name = text[start..]
        .strip_prefix("--")?
        .split(|c: char| !(c.is_alphanumeric() || matches!(c, '-' | '_' | '=')))
        .next()?;
    let has_value = takes_value(name)?;
    let name_end = start + 2 + name.len();
    let rest = text[name_end..].strip_prefix(' ').filter(|_| has_value);
    let value = rest.and_then(|rest| leading_value(name, rest));
    let range = start..value.map_or(name_end, |(_, length)| name_end + 1 + length);
    Some(Flag { name, value: value.map(|(value, _)| value), text: &text[range.clone()], range })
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
