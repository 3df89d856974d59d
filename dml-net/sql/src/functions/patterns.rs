//! Regular expressions, in the syntax of RE2, which DuckDB uses.

use std::sync::Arc;

use regex::{Captures, Regex, RegexBuilder};
use rusqlite::{functions::Context, types::Value};

use super::{
    OVER_LIMIT, Outcome, Scalar,
    arguments::{integer, text, unexpected},
    text::check_size,
};

const MAX_PATTERN_BYTES: usize = 16 << 10;
const MAX_COMPILED_BYTES: usize = 2 << 20;

pub(super) const FUNCTIONS: &[Scalar] = &[
    ("regexp_matches", &[2, 3], |call| is_match(call, Extent::Anywhere)),
    ("regexp_full_match", &[2, 3], |call| is_match(call, Extent::Whole)),
    ("regexp_extract", &[2, 3, 4], extract),
    ("regexp_replace", &[3, 4], replace),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Extent {
    Anywhere,
    Whole,
}

struct Pattern {
    regex: Regex,
    options: String,
}

/// Compiles the second argument. SQLite keeps the result for later rows if that argument is constant.
fn compile(call: &Context<'_>, options_at: usize, extent: Extent) -> Outcome<Arc<Pattern>> {
    let options = if options_at < call.len() { text(call, options_at).into_owned() } else { String::new() };
    if let Ok(Some(cached)) = call.get_aux::<Pattern>(1)
        && cached.options == options
    {
        return Ok(cached);
    }
    if !options.chars().all(|option| "cilsg".contains(option)) {
        return Err(unexpected(call, options_at, "some of the options c, i, l, s and g"));
    }
    let written = text(call, 1);
    if written.len() > MAX_PATTERN_BYTES {
        return Err(format!(
            "{OVER_LIMIT}: the pattern is longer than {} KiB: split it",
            MAX_PATTERN_BYTES >> 10
        ));
    }
    let source = if options.contains('l') { regex::escape(&written) } else { from_re2(&written) };
    let source = if extent == Extent::Whole { format!(r"\A(?:{source})\z") } else { source };
    let regex = RegexBuilder::new(&source)
        .case_insensitive(options.rfind('i') > options.rfind('c'))
        .dot_matches_new_line(options.contains('s'))
        .size_limit(MAX_COMPILED_BYTES)
        .build()
        .map_err(|error| {
            if matches!(error, regex::Error::CompiledTooBig(_)) {
                let limit = MAX_COMPILED_BYTES >> 20;
                return format!(
                    "{OVER_LIMIT}: the compiled pattern takes more than {limit} MiB: simplify it"
                );
            }
            let message = error.to_string();
            let reason = message.lines().next_back().unwrap_or_default().trim_start_matches("error: ");
            unexpected(call, 1, &format!("a valid pattern ({reason})"))
        })?;
    call.set_aux(1, Pattern { regex, options }).map_err(|error| error.to_string())
}

/// Respells what the `regex` crate would read differently. In RE2, `\w` and its relatives match only ASCII, and
/// `\<`, `\>`, `&&` and `~~` are literal.
fn from_re2(pattern: &str) -> String {
    let mut source = String::new();
    let mut symbols = pattern.chars();
    while let Some(symbol) = symbols.next() {
        let escaped = if symbol == '\\' { symbols.next() } else { None };
        match escaped {
            Some('d') => source.push_str("[0-9]"),
            Some('D') => source.push_str("[^0-9]"),
            Some('w') => source.push_str("[0-9A-Za-z_]"),
            Some('W') => source.push_str("[^0-9A-Za-z_]"),
            Some('s') => source.push_str(r"[\t\n\f\r ]"),
            Some('S') => source.push_str(r"[^\t\n\f\r ]"),
            Some('b') => source.push_str(r"(?-u:\b)"),
            Some('B') => source.push_str(r"(?-u:\B)"),
            Some(literal @ ('<' | '>')) => source.push(literal),
            Some(other) => source.extend(['\\', other]),
            None if matches!(symbol, '&' | '~') => source.extend(['\\', symbol]),
            None => source.push(symbol),
        }
    }
    source
}

fn is_match(call: &Context<'_>, extent: Extent) -> Outcome {
    Ok(compile(call, 2, extent)?.regex.is_match(&text(call, 0)).into())
}

fn extract(call: &Context<'_>) -> Outcome {
    let pattern = compile(call, 3, Extent::Anywhere)?;
    let group = if call.len() > 2 { integer(call, 2)? } else { 0 };
    let group = usize::try_from(group).ok().filter(|group| *group < pattern.regex.captures_len());
    let group = group.ok_or_else(|| unexpected(call, 2, "the number of a group of the pattern"))?;
    let string = text(call, 0);
    let found = pattern.regex.captures(&string).and_then(|groups| groups.get(group));
    Ok(Value::Text(found.map_or("", |found| found.as_str()).into()))
}

fn replace(call: &Context<'_>) -> Outcome {
    let pattern = compile(call, 3, Extent::Anywhere)?;
    let string = text(call, 0);
    let replacement = text(call, 2);
    let limit = if pattern.options.contains('g') { usize::MAX } else { 1 };
    let mut result = String::new();
    let mut copied = 0;
    for groups in pattern.regex.captures_iter(&string).take(limit) {
        let whole = groups.get_match();
        result.push_str(&string[copied..whole.start()]);
        expand(&replacement, &groups, &mut result)?;
        copied = whole.end();
    }
    result.push_str(&string[copied..]);
    Ok(Value::Text(result))
}

/// Appends a replacement, in which `\0` to `\9` stand for groups.
fn expand(replacement: &str, groups: &Captures<'_>, result: &mut String) -> Outcome<()> {
    let mut symbols = replacement.chars().peekable();
    while let Some(symbol) = symbols.next() {
        if symbol != '\\' || symbols.next_if_eq(&'\\').is_some() {
            result.push(symbol);
        } else {
            let group = symbols.next().and_then(|digit| digit.to_digit(10)).map(|group| group as usize);
            let Some(group) = group.filter(|group| *group < groups.len()) else {
                return Err(r"in the replacement, \ must be followed by \ or the number of a group".into());
            };
            result.push_str(groups.get(group).map_or("", |found| found.as_str()));
        }
        check_size(result.len())?;
    }
    Ok(())
}
