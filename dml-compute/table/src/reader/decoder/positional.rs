//! Decoding for a model that takes its columns by position, so that their names come from each table.

use dml_core::ColumnType;

use super::{ERROR_COLUMN, RowDecoder};
use crate::{InputSignature, ReadOptions};

impl RowDecoder {
    /// Creates a decoder that reads the columns of a table, apart from those to keep, as these types. It infers the types of
    /// a table with another number of columns.
    pub fn by_position(types: Vec<ColumnType>, options: ReadOptions) -> Self {
        Self { positions: types, ..Self::new(InputSignature::declared([]), options) }
    }

    /// Returns a decoder for these columns, if this one reads [by position](Self::by_position) and their number matches.
    pub fn with_names<'a>(&self, names: impl IntoIterator<Item = &'a str>) -> Option<Self> {
        if !self.is_positional() {
            return None;
        }
        let mut names: Vec<String> =
            names.into_iter().filter(|name| *name != ERROR_COLUMN).map(Into::into).collect();
        if names.len() > self.positions.len() {
            names.retain(|name| !self.options.keep.contains(name));
        }
        (names.len() == self.positions.len()).then(|| {
            let signature = InputSignature::declared(names.into_iter().zip(self.positions.iter().copied()));
            Self::new(signature, self.options.clone()).with_bad_rows(self.bad_rows)
        })
    }

    pub(crate) fn is_positional(&self) -> bool {
        !self.positions.is_empty()
    }

    /// Returns true if the signature names any columns.
    pub fn has_names(&self) -> bool {
        !self.signature.columns.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{BadRows, RowErrors, to_json_rows};

    #[test]
    fn columns_get_the_types_of_their_positions() {
        let options = ReadOptions::from_pairs([("keep", "id")]).unwrap();
        let decoder = RowDecoder::by_position(vec![ColumnType::Text, ColumnType::Float], options);
        let reader = decoder.with_bad_rows(BadRows::Mark).reader();
        let (rows, _) = reader.read_batch(&b"id;code;size\na;1.10;2,5\nb;1.1;large\n"[..], 1 << 20).unwrap();
        let (valid, errors) = RowErrors::split(&rows);
        assert_eq!(json!(to_json_rows(&valid)), json!([{"id": "a", "code": "1.10", "size": 2.5}]));
        assert_eq!(errors.failed(), 1);
    }
}
