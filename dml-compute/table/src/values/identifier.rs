//! Recognizes the names of identifier columns. Distinct integers alone are no evidence: they may be a measurement.

/// Whole names, in lowercase and without separators.
const NAMES: [&str; 19] = [
    "index",
    "idx",
    "key",
    "no",
    "order",
    "ordernumber",
    "pk",
    "recordnumber",
    "row",
    "rowindex",
    "rowname",
    "rownames",
    "rowno",
    "rownum",
    "rownumber",
    "serial",
    "serialno",
    "serialnumber",
    "unnamed0",
];

/// Last words of a name.
const SUFFIXES: [&str; 5] = ["id", "uid", "uuid", "guid", "key"];

/// Words that `id` often follows without a separator. Any word will not do, because of `paid` and `bid`.
const ENTITIES: [&str; 12] = [
    "case", "client", "customer", "item", "member", "object", "order", "patient", "product", "record", "row",
    "user",
];

/// Returns `true` if a column's name says that it identifies rows.
pub fn is_identifier_name(name: &str) -> bool {
    let words = name_words(name);
    let joined = words.concat();
    let is_acronym = name.len() == 3 && name.ends_with("ID") && name != "BID";
    NAMES.contains(&joined.as_str())
        || words.last().is_some_and(|last| SUFFIXES.contains(&last.as_str()))
        || words.first().is_some_and(|first| first == "id")
        || joined.strip_suffix("id").is_some_and(|entity| ENTITIES.contains(&entity))
        || is_acronym
}

/// Splits a name at punctuation and at the humps of camel case, and returns the words in lowercase.
fn name_words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lowercase = false;
    for letter in name.chars() {
        if follows_lowercase && letter.is_ascii_uppercase() {
            spaced.push(' ');
        }
        follows_lowercase = letter.is_ascii_lowercase();
        let is_separator = letter.is_ascii() && !letter.is_ascii_alphanumeric();
        spaced.push(if is_separator { ' ' } else { letter.to_ascii_lowercase() });
    }
    spaced.split_ascii_whitespace().map(Into::into).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_told_from_measurements() {
        let identifiers = [
            "id",
            "ID",
            "user_id",
            "PassengerId",
            "CustomerID",
            "userid",
            "PID",
            "id_str",
            "Unnamed: 0",
            "Row Number",
        ];
        for name in identifiers {
            assert!(is_identifier_name(name), "{name}");
        }
        for name in ["x", "paid", "PAID", "BID", "price_index", "idle", "order_total", "rows", "größe", ""]
        {
            assert!(!is_identifier_name(name), "{name}");
        }
    }
}
