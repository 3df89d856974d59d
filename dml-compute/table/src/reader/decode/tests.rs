use dml_core::{ColumnType, rng};

use crate::{reader::signature::Origin, values::value::number::DecimalMark, *};

const CELLS: [&str; 28] = [
    "7",
    "-0",
    "-0.0",
    "1.5",
    "2.",
    "1.125",
    "-123.456",
    "0.125",
    "1234.567",
    "0.12345678901234567",
    "9007199254740993",
    "007",
    "1e3",
    "-9",
    "\"2.250\"",
    "\"1,5\"",
    "\"1,250\"",
    "5%",
    "",
    "NA",
    "\"NA\"",
    "inf",
    " 3",
    "True",
    "word",
    "\"a\"\"b\"",
    "\"a\nb\"",
    "2026-01-31",
];

/// Returns a decoder for the columns `a`, `b` and `c`, with random types, formats and options.
fn random_decoder(pick: &mut impl FnMut(usize) -> usize) -> RowDecoder {
    use ColumnType::{Boolean, Float, Integer, Text};
    let columns = ["a", "b", "c"].map(|name| (name.into(), [Float, Float, Integer, Text, Boolean][pick(5)]));
    let mut signature = InputSignature::declared(columns);
    signature.origin = [Origin::Recorded, Origin::Unrecorded, Origin::Declared][pick(3)];
    for column in signature.columns.iter_mut().filter(|column| column.r#type.is_numeric()) {
        column.format.decimal = [None, None, Some(DecimalMark::Point), Some(DecimalMark::Comma)][pick(4)];
        column.plausible = [None, Some((0.0, 2000.0))][pick(2)];
        column.required = pick(5) > 0;
    }
    let options = [("missing", "-9"), ("missing", "word"), ("decimal", ","), ("decimal", ".")];
    let options = ReadOptions::from_pairs(options.get(pick(10)).copied()).unwrap();
    RowDecoder::new(signature, options).with_bad_rows(BadRows::Mark)
}

#[test]
fn blocks_are_decoded_like_single_rows() {
    for seed in 0..200 {
        let mut draws = 0..;
        let mut pick = |count: usize| rng::below(seed, draws.next().unwrap(), count as u64) as usize;
        let reader = random_decoder(&mut pick).reader();
        let delimiter = [",", ",", ";"][pick(3)];
        let mut rows = String::new();
        // Each column changes its spelling a few times, so that later batches still have something new.
        for _ in 0..4 {
            let cells = [11, 17, CELLS.len(), CELLS.len()].map(|count| CELLS[pick(count)]);
            rows += &(cells.join(delimiter) + ["\n", "\n", "\r\n", "\n\n"][pick(4)]).repeat(1 + pick(90));
        }
        let read_after = |row: &str| {
            let start = format!("a,b,c,other\n{}{row}\n", "1,1,1,1\n".repeat(20)).replace(',', delimiter);
            let (batch, mut notes) = reader.read_batch((start + &rows).as_bytes(), 1 << 20).unwrap();
            // This warning is about `row` itself.
            notes.retain(|note| !(note.code == "empty-rows" && note.warning));
            (batch.slice(21, batch.num_rows() - 21), notes)
        };
        // A block with a ragged row is decoded row by row.
        assert_eq!(read_after(",,,"), read_after("1,1,1,1,1"), "seed {seed}");
    }
}

#[test]
fn errors_in_late_blocks_name_their_row_and_first_column() {
    let signature = InputSignature::declared(["a", "b"].map(|name| (name.into(), ColumnType::Float)));
    let reader = RowDecoder::new(signature, ReadOptions::default()).reader().skipping_unused_columns();
    let good = format!("1.5,2,{}\n", "z".repeat(100)).repeat(6000);
    let file = format!("a,b,c\n{good}\n{good}1,early,z\nleft,right,z\n{good}1,2,3,4\n{good}last,2,z");
    let error = reader.read_batch(file.as_bytes(), 1 << 24).unwrap_err().to_string();
    assert!(error.starts_with("row 12001 (line 12003), column 'b'"), "{error}");

    let (rows, _) = reader.with_bad_rows(BadRows::Mark).read_batch(file.as_bytes(), 1 << 24).unwrap();
    assert_eq!((rows.num_rows(), RowErrors::split(&rows).1.failed()), (24_004, 4));
    for (row, text) in [(12_000, "early"), (12_001, "left"), (18_002, "4 value"), (24_003, "last")] {
        let (_, errors) = RowErrors::split(&rows.slice(row, 1));
        assert!(errors.first().unwrap().contains(text), "{row}");
    }
}
