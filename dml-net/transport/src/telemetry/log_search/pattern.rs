//! Regular expressions that find matching lines in a buffer of many lines.
//!
//! As in ripgrep, the pattern is rewritten so that it cannot match a line feed. The regex engine can then run over the
//! whole buffer with its literal optimizations, and line boundaries are located only around matches.

use std::ops::Range;

use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::{
    ParserBuilder,
    hir::{
        Capture, Class, ClassBytes, ClassBytesRange, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Look,
        Repetition,
    },
};

/// Maximum length of a pattern, in bytes.
const MAX_PATTERN_BYTES: usize = 1024;

/// Maximum size of a compiled pattern. The worst-case time per byte searched is proportional to it.
const MAX_COMPILED_BYTES: usize = 256 << 10;

/// Maximum nesting of groups, classes and repetitions.
const MAX_NESTING: u32 = 32;

/// A compiled pattern.
#[derive(Debug)]
pub(super) struct LinePattern(Regex);

impl LinePattern {
    pub(super) fn compile(pattern: &str) -> Result<Self, Problem> {
        if pattern.len() > MAX_PATTERN_BYTES {
            let detail =
                format!("the pattern has {} bytes, but the limit is {MAX_PATTERN_BYTES}", pattern.len());
            return Err(bad_pattern(detail));
        }
        // Classes are ASCII unless the pattern sets `(?u)`, because a Unicode `\w` alone compiles to about 50 KiB.
        let mut parser =
            ParserBuilder::new().unicode(false).utf8(false).multi_line(true).nest_limit(MAX_NESTING).build();
        let parsed = parser.parse(pattern).map_err(|error| syntax_problem(pattern, &error))?;
        let rewritten = within_line(parsed)?.to_string();
        match RegexBuilder::new(&rewritten).size_limit(MAX_COMPILED_BYTES).build() {
            Ok(regex) => Ok(Self(regex)),
            Err(regex::Error::CompiledTooBig(_)) => {
                let detail = format!(
                    "the pattern is too expensive: it compiles to more than {} KiB; use smaller repetition counts or \
                     fewer Unicode classes",
                    MAX_COMPILED_BYTES >> 10
                );
                Err(Problem::of(ErrorCode::PatternTooExpensive, detail))
            }
            Err(error) => Err(bad_pattern(error.to_string())),
        }
    }

    /// Returns the first matching line that starts at or after `from`, without its line feed. `lines` must end with a
    /// line feed, and `from` must be the start of a line.
    pub(super) fn find_line(&self, lines: &[u8], from: usize) -> Option<Range<usize>> {
        let match_end = self.0.shortest_match_at(lines, from)?;
        // An empty match after the last line feed belongs to no line.
        let end = match_end + memchr::memchr(b'\n', &lines[match_end..])?;
        let start = memchr::memrchr(b'\n', &lines[from..match_end]).map_or(from, |at| from + at + 1);
        Some(start..end)
    }
}

/// Removes the line feed from all classes, and turns text anchors into line anchors.
fn within_line(hir: Hir) -> Result<Hir, Problem> {
    let all = |parts: Vec<Hir>| parts.into_iter().map(within_line).collect::<Result<Vec<_>, _>>();
    Ok(match hir.into_kind() {
        HirKind::Empty => Hir::empty(),
        HirKind::Literal(literal) if literal.0.contains(&b'\n') => {
            let detail =
                r"the pattern contains a line break, which no line does: to find one in a message, use \\n";
            return Err(bad_pattern(detail.into()));
        }
        HirKind::Literal(literal) => Hir::literal(literal.0),
        HirKind::Class(Class::Bytes(mut class)) => {
            class.difference(&ClassBytes::new([ClassBytesRange::new(b'\n', b'\n')]));
            Hir::class(Class::Bytes(class))
        }
        HirKind::Class(Class::Unicode(mut class)) => {
            class.difference(&ClassUnicode::new([ClassUnicodeRange::new('\n', '\n')]));
            Hir::class(Class::Unicode(class))
        }
        HirKind::Look(Look::Start) => Hir::look(Look::StartLF),
        HirKind::Look(Look::End) => Hir::look(Look::EndLF),
        HirKind::Look(look) => Hir::look(look),
        HirKind::Repetition(Repetition { min, max, greedy, sub }) => {
            let mut sub = within_line(*sub)?;
            if matches!(sub.kind(), HirKind::Repetition(_)) {
                // Without a group, `(a+)?` would be printed as the lazy repetition `a+?`.
                sub = Hir::capture(Capture { index: 1, name: None, sub: Box::new(sub) });
            }
            Hir::repetition(Repetition { min, max, greedy, sub: Box::new(sub) })
        }
        HirKind::Capture(capture) => within_line(*capture.sub)?,
        HirKind::Concat(parts) => Hir::concat(all(parts)?),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)?),
    })
}

fn syntax_problem(pattern: &str, error: &regex_syntax::Error) -> Problem {
    let (reason, span, remedy) = if let regex_syntax::Error::Parse(error) = error {
        (error.kind().to_string(), error.span(), "to match a special character, put a backslash before it")
    } else if let regex_syntax::Error::Translate(error) = error {
        (error.kind().to_string(), error.span(), "Unicode classes need (?u) at the start of the pattern")
    } else {
        return bad_pattern(error.to_string());
    };
    let character = pattern[..span.start.offset].chars().count() + 1;
    bad_pattern(format!("invalid regular expression at character {character}: {reason}; {remedy}"))
}

fn bad_pattern(detail: String) -> Problem {
    Problem::of(ErrorCode::BadPattern, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn searching_a_buffer_equals_searching_each_line() {
        let lines = ["ab", "", "b a", "aab", "é c", "c"];
        let buffer = lines.join("\n") + "\n";
        let patterns = [
            "",
            "a",
            "^b",
            "b$",
            "^$",
            r"\Ab",
            r"a\z",
            r"b\s*b",
            "a[^x]*c",
            "(?s)a.*c",
            "^(a+)?b",
            "é",
            r"\bc",
            "(?i)AB",
            r"(?u)^\w c",
            "x*",
            "(ab|c)$",
            r"[^\s\S]",
        ];
        for pattern in patterns {
            let compiled = LinePattern::compile(pattern).unwrap();
            let next = |from| compiled.find_line(buffer.as_bytes(), from);
            let found = std::iter::successors(next(0), |line| next(line.end + 1));
            let found: Vec<&str> = found.map(|line| &buffer[line]).collect();
            let reference = regex::Regex::new(pattern).unwrap();
            let expected: Vec<&str> = lines.into_iter().filter(|line| reference.is_match(line)).collect();
            assert_eq!(found, expected, "{pattern}");
        }
    }

    #[test]
    fn invalid_and_expensive_patterns_are_explained() {
        for (pattern, code, detail) in [
            ("é(a", "bad-pattern", "at character 2: unclosed group"),
            (r"(a)\1", "bad-pattern", "backreferences are not supported"),
            (r"\pL", "bad-pattern", "need (?u)"),
            (r"a\nb", "bad-pattern", "line break"),
            (&"a".repeat(1025), "bad-pattern", "the limit is 1024"),
            (&format!("{}a{}", "(".repeat(40), ")".repeat(40)), "bad-pattern", "nested"),
            ("(a{1000}){1000}", "pattern-too-expensive", "256 KiB"),
            (r"(?u)\w{100}", "pattern-too-expensive", "256 KiB"),
        ] {
            let problem = LinePattern::compile(pattern).unwrap_err();
            assert!(problem.code == code && problem.detail.contains(detail), "{pattern}: {problem:?}");
        }
    }
}
