//! Tables whose blocks are parsed through requests, against the same tables parsed locally.

use std::fmt::Write as _;

use dml_core::rng;

use super::*;
use crate::InputSignature;

/// A sink that sends two of three blocks through [`parse_block`].
#[derive(Default)]
struct RemoteSink {
    chunks: Vec<RecordBatch>,
    accepted: usize,
    blocks: usize,
}

impl ChunkSink for RemoteSink {
    fn push(&mut self, chunk: RecordBatch) -> io::Result<()> {
        ChunkSink::push(&mut self.chunks, chunk)
    }

    fn restart(&mut self) {
        self.chunks.clear();
    }

    fn parse_blocks(&mut self, batch: &mut dyn BlockBatch) {
        let instructions = batch.instructions();
        let requests = Vec::from_iter(batch.texts().iter().map(|text| [&instructions, *text].concat()));
        for (block, request) in requests.iter().enumerate() {
            self.blocks += 1;
            let response = if self.blocks.is_multiple_of(3) { None } else { parse_block(request) };
            if response.is_some_and(|response| batch.accept(block, response.into())) {
                self.accepted += 1;
            } else {
                batch.parse(block..block + 1);
            }
        }
    }
}

/// Asserts that both ways give the same chunks, notes or error, and returns the number of accepted blocks.
pub(in crate::reader) fn compare(reader: &TableReader, text: &str) -> usize {
    let mut chunks = Vec::new();
    let expected = reader.read(text.as_bytes(), &mut chunks).map_err(|error| error.to_string());
    let mut remote = RemoteSink::default();
    assert_eq!(reader.read(text.as_bytes(), &mut remote).map_err(|error| error.to_string()), expected);
    assert!(expected.is_err() || remote.chunks.iter().map(encode).eq(chunks.iter().map(encode)));
    remote.accepted
}

/// Returns an export of three batches, with `late` as a row of the second.
fn export(late: &str) -> String {
    let mut text = String::from("Sales\n\nday;amount;region;remark;count;share\n");
    for row in 0..90_000 {
        let pick = |column: u64, count: u64| rng::below(column, row, count);
        let region = ["EU", "NA", "APAC", ""][pick(1, 4) as usize];
        let remark = ["\"two\nlines\"", "None", "\"a \"\"b\"\"\"", "plain"][pick(2, 4) as usize];
        let count = if pick(3, 500) == 0 { "-".into() } else { pick(4, 90).to_string() };
        let day = format!("{:02}.{:02}.2026", 1 + pick(5, 28), 1 + pick(6, 12));
        let amount = format!("1.{:03},{:02} €", pick(7, 1000), pick(8, 100));
        writeln!(text, "{day};{amount};{region};{remark};{count};{:>60}%", pick(9, 100)).unwrap();
        if row == 60_000 {
            writeln!(text, "{late}").unwrap();
        }
    }
    text
}

const LATE_ROWS: [&str; 5] = [
    "",
    "01.02.2026;3,50 $;EU;x;1;2%",
    "01.02.2026;3,50 €;EU;x;1,5;2%",
    "soon;3,50 €;EU;x;many;2%",
    "01.02.2026;3,50 €;EU;x;1;2%;extra",
];

#[test]
fn inference_finds_the_same_types_notes_and_errors() {
    let plain = TableReader::new(ReadOptions::default());
    for late in LATE_ROWS {
        assert!(compare(&plain, &export(late)) >= 20, "{late}");
    }
    let options = [("missing", "-"), ("date_format", "%d.%m.%Y"), ("type", "count=float")];
    assert!(compare(&TableReader::new(ReadOptions::from_pairs(options).unwrap()), &export("")) >= 20);
}

#[test]
fn decoding_finds_the_same_values_notes_and_errors() {
    let table =
        TableReader::new(ReadOptions::default()).read(export("").as_bytes(), &mut Vec::new()).unwrap();
    let columns =
        Vec::from_iter(table.columns.iter().map(|column| InputColumn::new(&column.name, column.r#type)));
    let signature = InputSignature::of_columns(&columns, |_| true, &table.formats);
    let decoder = RowDecoder::new(signature, ReadOptions::default());
    for late in LATE_ROWS {
        for bad_rows in [BadRows::Fail, BadRows::Mark] {
            assert!(compare(&decoder.reader().with_bad_rows(bad_rows), &export(late)) >= 10, "{late}");
        }
    }
}

#[test]
fn the_first_unit_of_the_file_applies_to_every_block() {
    let signature = InputSignature::declared([("price".into(), ColumnType::Float)]);
    let reader = RowDecoder::new(signature, ReadOptions::default()).reader().skipping_unused_columns();
    let rows = |unit: &str| format!("{unit}5,{}\n", "x".repeat(100)).repeat(8000);
    assert!(compare(&reader, &format!("price,other\n{}{}", rows("$"), rows("€"))) > 0);
}
