//! The deliberate breaks of the latest release's interfaces, which `tests/compat/breaks.txt` declares.

use std::sync::LazyLock;

use regex::{Regex, RegexSet};

/// Matches the differences that remove or restrict an interface. A changed value is not among them.
static BREAK: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(": (.* )?(is gone|lost (type|value|field|required) .*|now requires .*|is now required)$")
        .unwrap()
});

static DECLARED: LazyLock<RegexSet> =
    LazyLock::new(|| parse(include_str!("../../../tests/compat/breaks.txt")));

fn parse(list: &str) -> RegexSet {
    RegexSet::new(list.lines().filter(|line| !line.trim().is_empty() && !line.starts_with('#'))).unwrap()
}

pub(super) fn is_declared(difference: &str) -> bool {
    excuses(&DECLARED, difference)
}

fn excuses(declared: &RegexSet, difference: &str) -> bool {
    BREAK.is_match(difference) && declared.is_match(difference)
}

#[test]
fn a_declaration_excuses_a_removal_but_no_changed_value() {
    let declared = parse("# A comment.\n\n/rows\n");
    assert!(excuses(&declared, "db/datasets/a/rows: is gone"));
    assert!(!excuses(&declared, "db/datasets/a/rows: was 3, is 2"));
    assert!(!excuses(&declared, "db/datasets/a/name: is gone"));
}
