//! Generates the table of limits from `docs/limits/*.txt`, with the values of the constants that enforce them.
//!
//! A line is a heading, `# SUBJECT`, or a row, `INPUT | LIMIT`. In a row, `{FILE CONSTANT}` stands for the value of a
//! constant. It is a count, unless its type is `Duration` or its name ends in `BYTES` or `_MS`. A third word, `bytes`, `ms` or
//! `count`, overrides that.

use std::fs;

use crate::generated;

#[test]
fn the_table_of_limits_is_current() {
    let mut files = Vec::from_iter(fs::read_dir("docs/limits").unwrap().map(|entry| entry.unwrap().path()));
    files.sort();
    let template: String = files.iter().map(|file| fs::read_to_string(file).unwrap()).collect();
    generated::check("docs/reference/limits.md", "limits", &render(&template));
}

fn render(template: &str) -> String {
    let line = |line: &str| match line.strip_prefix("# ") {
        Some(subject) => format!("\n## {subject}\n\n| Input | Limit |\n|---|---|\n"),
        None => format!("| {} |\n", fill_in(line)),
    };
    template.lines().filter(|line| !line.is_empty()).map(line).collect()
}

fn fill_in(row: &str) -> String {
    let mut parts = row.split('{');
    let mut text = parts.next().unwrap().to_string();
    for part in parts {
        let (reference, rest) = part.split_once('}').unwrap();
        text += &(constant(reference) + rest);
    }
    text
}

/// Formats the value that `FILE CONSTANT [UNIT]` refers to.
fn constant(reference: &str) -> String {
    let words = Vec::from_iter(reference.split(' '));
    let source = fs::read_to_string(words[0]).expect(reference);
    let (kind, expression) = definition(&source, words[1]);
    let value = evaluate(&source, expression);
    match words.get(2).copied() {
        Some("ms") => duration(value),
        None if kind == "Duration" || words[1].ends_with("_MS") => duration(value),
        Some("bytes") => size(value),
        None if words[1].ends_with("BYTES") => size(value),
        _ => count(value),
    }
}

/// Returns the type and the expression of a constant.
fn definition<'a>(source: &'a str, name: &str) -> (&'a str, &'a str) {
    let (_, rest) = source.split_once(&format!("const {name}: ")).expect(name);
    rest.split(';').next().unwrap().split_once(" = ").expect(name)
}

/// Evaluates products and shifts of integers and of the same file's constants. A `Duration` gives milliseconds.
fn evaluate(source: &str, expression: &str) -> u64 {
    if let Some(call) = expression.strip_prefix("Duration::from_") {
        let (unit, argument) = call.trim_end_matches(')').split_once('(').unwrap();
        let units = [("millis", 1), ("secs", 1000), ("mins", 60_000), ("hours", 3_600_000)];
        return units.iter().find(|(name, _)| *name == unit).expect(unit).1 * evaluate(source, argument);
    }
    if let Some((value, shift)) = expression.split_once(" << ") {
        return evaluate(source, value) << evaluate(source, shift);
    }
    let factor = |text: &str| {
        text.replace('_', "").parse().unwrap_or_else(|_| evaluate(source, definition(source, text).1))
    };
    expression.split(" * ").map(factor).product()
}

fn count(value: u64) -> String {
    if value < 1000 { value.to_string() } else { format!("{},{:03}", count(value / 1000), value % 1000) }
}

/// Formats a value in the first unit that divides it.
fn in_units(value: u64, units: &[(u64, &str)]) -> String {
    let (factor, unit) = units.iter().find(|(factor, _)| value.is_multiple_of(*factor)).unwrap();
    let unit = if value == *factor && unit.len() > 3 { unit.trim_end_matches('s') } else { unit };
    format!("{} {unit}", count(value / factor))
}

fn size(bytes: u64) -> String {
    in_units(bytes, &[(1 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")])
}

fn duration(ms: u64) -> String {
    in_units(ms, &[(86_400_000, "days"), (3_600_000, "hours"), (60_000, "minutes"), (1000, "s"), (1, "ms")])
}

#[test]
fn constants_are_evaluated_and_formatted() {
    let source = "const DAY: u64 = 24 * 3_600; const A: Duration = Duration::from_secs(7 * DAY);";
    assert_eq!(duration(evaluate(source, "A")), "7 days");
    assert_eq!([size(evaluate("", "3 * 2 << 19")), duration(3_600_000)], ["3 MiB", "1 hour"]);
    assert_eq!(count(1_002_030), "1,002,030");
}
