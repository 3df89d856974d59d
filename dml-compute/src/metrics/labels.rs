//! Matches a true label with a model's classes by its meaning.

/// The spellings that training reads as each boolean.
const BOOLEANS: [[&str; 5]; 2] = [["false", "no", "f", "n", "0"], ["true", "yes", "t", "y", "1"]];

/// Returns the index of the class that a label means. An equal spelling wins. Otherwise case, surrounding spaces and the
/// notation of numbers are ignored, and of two classes, `yes`, `true` and `1` are the same.
pub fn matching_class(label: &str, classes: &[String]) -> Option<usize> {
    // Beside `M`, the class `F` is no boolean.
    let is_boolean = classes.len() == 2 && classes.iter().all(|class| boolean(class).is_some());
    let is_synonym = |class: &String| {
        class.trim().to_lowercase() == label.trim().to_lowercase()
            || number(class).is_some_and(|value| number(label) == Some(value))
            || is_boolean && boolean(class) == boolean(label)
    };
    let equal = |text: &str| classes.iter().position(|class| class == text);
    equal(label).or_else(|| equal(label.trim())).or_else(|| classes.iter().position(is_synonym))
}

/// Returns the number that a label means, which is 0 or 1 for a boolean.
pub(crate) fn label_value(label: &str) -> Option<f64> {
    number(label).or_else(|| Some(boolean(label)? as f64))
}

/// Parses a number, unless it is so large that different integers would be equal.
fn number(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|value: &f64| value.abs() < 9e15)
}

fn boolean(text: &str) -> Option<usize> {
    let text = text.trim();
    let word = text.strip_suffix(".0").unwrap_or(text);
    BOOLEANS.iter().position(|words| words.iter().any(|known| known.eq_ignore_ascii_case(word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_finds_its_class_in_any_spelling() {
        let find = |label: &str, classes: &str| {
            matching_class(label, &Vec::from_iter(classes.split(',').map(String::from)))
        };
        assert_eq!(["Yes", "0.0", "maybe"].map(|label| find(label, "false,true")), [Some(1), Some(0), None]);
        assert_eq!(
            ["1.10", "1.100", " ÉTÉ"].map(|label| find(label, "1.1,1.10,été")),
            [Some(1), Some(0), Some(2)]
        );
        assert_eq!(find("yes", "0,1,2"), None);
        assert_eq!([find("0", "F,M"), find("true", "1,2")], [None, None]);
        assert_eq!(find("9007199254740993", "9007199254740992,1"), None);
    }
}
