//! The sum of the notes from decoding the batches of one table.

use dml_compute::table::Note;

/// Adds the notes of a batch to `total`, which has one for each column and finding, with the first example.
#[doc(hidden)]
pub fn add_decoding_notes(total: &mut Vec<Note>, batch: &[Note]) {
    for note in batch.iter().flat_map(by_column) {
        let same = total.iter_mut().find(|known| {
            known.code == note.code && known.warning == note.warning && known.columns == note.columns
        });
        let Some(known) = same else {
            total.push(note);
            continue;
        };
        known.more_columns = known.more_columns.max(note.more_columns);
        if known.value_count > 0 {
            *known = known.clone().counting(known.value_count.saturating_add(note.value_count));
        }
    }
}

/// Returns a note for each listed column. Columns that share a note in one batch may have different counts in the next.
fn by_column(note: &Note) -> Vec<Note> {
    let mut first = note.clone();
    first.columns.truncate(1);
    let others = note.columns.iter().skip(1).map(|column| {
        let mut other = note.clone();
        other.columns = vec![column.clone()];
        other.more_columns = 0;
        other
    });
    std::iter::once(first).chain(others).collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow_array::{ArrayRef, RecordBatch, StringArray};
    use dml_compute::table::{InputSignature, ReadOptions, RowDecoder};
    use dml_core::ColumnType;

    use super::*;

    #[test]
    fn the_notes_of_batches_add_up_to_those_of_the_table() {
        let text = |cells: Vec<&str>| -> ArrayRef { Arc::new(StringArray::from(cells)) };
        let columns = [("a", text(vec!["$1", "$2", "$1"])), ("b", text(vec!["$1", "2", "$3"]))];
        let rows = RecordBatch::try_from_iter(columns).unwrap();
        let signature = InputSignature::declared(["a", "b"].map(|name| (name.to_owned(), ColumnType::Float)));
        let decoder = RowDecoder::new(signature, ReadOptions::default());
        let mut total = Vec::new();
        for row in 0..3 {
            add_decoding_notes(&mut total, &decoder.decode_batch(&rows.slice(row, 1), 0).unwrap().notes);
        }
        assert_eq!(total, decoder.decode_batch(&rows, 0).unwrap().notes);
        assert!(total[0].message.starts_with("3 values"), "{total:?}");
    }
}
