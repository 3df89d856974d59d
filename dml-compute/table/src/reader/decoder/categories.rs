//! Mapping typed values back to the categories that parse to them: for example, 250.1 to `250.10`.

use std::collections::BTreeMap;

use dml_core::ColumnType;

use crate::convert::canonical_texts;

/// The categories of a text feature, by their canonical text in another type.
#[doc(hidden)]
pub struct CategoriesByValue<'a>(BTreeMap<String, Vec<&'a str>>);

impl<'a> CategoriesByValue<'a> {
    pub fn new(categories: &'a [String], found: ColumnType) -> Self {
        let mut by_value: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (category, canonical) in categories.iter().zip(canonical_texts(categories, found)) {
            if let Some(canonical) = canonical {
                by_value.entry(canonical).or_default().push(category);
            }
        }
        Self(by_value)
    }

    /// Returns the category of a value, or else its own text. Fails with the candidates if there are several.
    pub fn find<'t>(&'t self, text: &'t str) -> Result<&'t str, Vec<String>> {
        match self.0.get(text).map(Vec::as_slice) {
            None => Ok(text),
            Some([only]) => Ok(only),
            // `1` and `true` both parse to 1, but only one of them is its spelling.
            Some(several) if is_sole_spelling(text, several) => Ok(text),
            Some(several) => Err(several.iter().copied().map(Into::into).collect()),
        }
    }
}

/// Returns true if `text` is among `categories`, and no other is the same plain number or boolean.
fn is_sole_spelling(text: &str, categories: &[&str]) -> bool {
    let is_alike = |other: &&&str| {
        other.eq_ignore_ascii_case(text)
            || other.parse::<f64>().is_ok_and(|number| text.parse() == Ok(number))
    };
    categories.contains(&text) && categories.iter().filter(is_alike).count() == 1
}
