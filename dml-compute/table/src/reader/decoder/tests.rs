use std::sync::Arc;

use arrow_array::{ArrayRef, Float64Array, RecordBatch, StringArray};
use dml_core::ColumnType;
use serde_json::{Value, json};

use crate::*;

type Options<'a> = &'a [(&'a str, &'a str)];

fn options(pairs: Options) -> ReadOptions {
    ReadOptions::from_pairs(pairs.iter().copied()).unwrap()
}

fn upload(file: &str, pairs: Options) -> (RecordBatch, TableSummary) {
    let mut chunks = Vec::new();
    let summary = TableReader::new(options(pairs)).read(file.as_bytes(), &mut chunks).unwrap();
    (chunks.remove(0), summary)
}

/// Returns a decoder for all columns of a training file.
fn trained_on(file: &str, pairs: Options) -> RowDecoder {
    let (rows, summary) = upload(file, pairs);
    let columns = summary.columns.iter().zip(rows.columns());
    let columns: Vec<_> =
        columns.filter_map(|(column, array)| InputColumn::describe(&column.name, array)).collect();
    let formats = InputFormats::from_json(&summary.formats.to_json()).unwrap();
    RowDecoder::new(InputSignature::of_columns(&columns, |_| true, &formats), options(&[]))
        .with_bad_rows(BadRows::Mark)
}

/// Returns the column `x`, with `!` for a failed row, followed by the codes of the warnings.
fn show(rows: &RecordBatch, notes: &[Note]) -> String {
    let cells = to_json_rows(rows).into_iter().map(|row| match &row["x"] {
        _ if row.get(ERROR_COLUMN).is_some_and(Value::is_string) => "!".into(),
        Value::String(text) => text.clone(),
        Value::Number(number) => number.as_f64().unwrap().to_string(),
        other @ (Value::Null | Value::Bool(_) | Value::Array(_) | Value::Object(_)) => other.to_string(),
    });
    let warnings = notes.iter().filter(|note| note.warning).map(|note| note.code.clone());
    cells.chain(warnings).collect::<Vec<_>>().join(" ")
}

fn read(decoder: &RowDecoder, file: &str) -> String {
    let (rows, notes) = decoder.reader().read_batch(file.as_bytes(), 1 << 24).unwrap();
    show(&rows, &notes)
}

const GERMAN: &str = "x;k\n1.250,5;1\n3.400;2\n17;3\n";
const CLEAN: &str = "x,k\n1.5,1\n1.125,2\n";

#[test]
fn formats_are_golden_and_empty_for_a_clean_file() {
    assert!(upload("a;b;c;d\n1.125;2024-01-31;NA;7\n2.5;;u;8\n", &[]).1.formats.is_empty());
    let file = "a;b;c;d;e\n1.250;31/01/2024;1,5 €;0.25;\"NA\"\n2,5;01/02/2024;-999;1;NA\n";
    let expected = concat!(
        r#"{"missing":["-999"],"decimal":"comma","columns":{"a":{"thousands_point":true},"b":{"date_format":"dmy"},"#,
        r#""c":{"unit":"€"},"d":{"decimal":"point"}}}"#
    );
    assert_eq!(upload(file, &[("missing", "-999")]).1.formats.to_json(), expected);
    assert_eq!(InputFormats::from_json(r#"{"columns":{"b":{"date_format":"%Q"}}}"#), None);
}

#[test]
fn text_is_read_in_the_format_of_the_training_file() {
    for (training, file, expected) in [
        (GERMAN, "x;k\n1.251;1\n", "1251"),
        (GERMAN, "x;k\n1,251;1\n12.5;1\n", "1.251 12.5 ambiguous-number"),
        (
            GERMAN,
            "{\"x\": 1.125, \"k\": 1}\n{\"x\": \"1.125\"}\n{\"x\": [1]}\n{\"x\": {\"a\": 1}}",
            "1.125 1125 ! !",
        ),
        ("x,k\n1.250.000,1\n12,2\n", "x,k\n850.000,1\n850.125,1\n", "850000 850125"),
        ("x;k\n7;1,5\n8;2\n", "x;k\n1.000;1\n", "1000"),
        ("x\n1,5\n2,5\n", "x\n1,5\nopen\n2,25\n", "1.5 ! 2.25"),
        ("x;k\n$1,250.50;1\n$3;2\n", "x;k\n1,250;1\n3 €;1\n", "1250 3 mixed-formats"),
        ("x,k\n31/01/2024,1\n", "x,k\n11/02/2025,1\n2025-03-04,1\n12/31/2025,1\n", "2025-02-11 2025-03-04 !"),
        ("x,k\n01/31/2024,1\n", "x,k\n11/02/2025,1\n", "2025-11-02"),
        ("x,k\n\"NA\",1\nNA,2\n\"DE\",3\n", "x,k\nNA,1\n", "null"),
        (CLEAN, "x,k\n1.125,1\n", "1.125"),
        (CLEAN, "x,k\n-,1\ninf,1\n", "null null missing-marker infinite"),
    ] {
        assert_eq!(read(&trained_on(training, &[]), file), expected, "{file}");
    }
}

#[test]
fn each_row_of_a_training_file_and_of_its_download_keeps_its_value() {
    for training in [
        GERMAN,
        "x;k\n1,125;1\n2.125;2\n0,5;3\n",
        "x;k\n112,5%;1\n3%;2\n",
        "x,k\n\"1,125\",1\n\"1.000,5\",2\n",
    ] {
        let decoder = trained_on(training, &[]);
        let (rows, _) = upload(training, &[]);
        let mut download = Vec::new();
        write_csv(&rows, true, &mut download);
        for file in [training, str::from_utf8(&download).unwrap()] {
            assert_eq!(read(&decoder, file), show(&rows, &[]), "{file}");
            let (header, lines) = file.split_once('\n').unwrap();
            for (row, line) in lines.lines().enumerate() {
                let alone = read(&decoder, &format!("{header}\n{line}"));
                assert_eq!(alone.split(' ').next().unwrap(), show(&rows.slice(row, 1), &[]), "{line}");
            }
        }
    }
}

#[test]
fn markers_apply_to_typed_values_and_options_win() {
    let decoder = trained_on(GERMAN, &[("missing", "-999"), ("missing", "-99,9")]);
    assert_eq!(read(&decoder, "x;k\n-999;1\n-999.0;1\n-99,9;1\n"), "null null null");
    let rows = json!([{"x": -999}, {"X": 1.125}, {"x": "1.125"}, {"x": "open"}, {"z": 1}, {}]);
    let decoded = decoder.decode_json(&serde_json::from_value::<Vec<_>>(rows).unwrap(), &[]).unwrap();
    assert_eq!(show(&decoded.rows, &decoded.notes), "null 1.125 1125 ! ! !");
    let floats: ArrayRef = Arc::new(Float64Array::from(vec![-999.0, 1.125, f64::from(-99.9_f32)]));
    let strings: ArrayRef = Arc::new(StringArray::from(vec!["-999", "1.125", "open"]));
    for (array, expected) in [(floats, "null 1.125 null"), (strings, "null 1125 !")] {
        let rows = RecordBatch::try_from_iter([("x", array.clone()), ("k", array)]).unwrap();
        let once = decoder.decode_batch(&rows, 0).unwrap().rows;
        assert_eq!(show(&once, &[]), expected);
        assert_eq!(decoder.decode_batch(&once, 0).unwrap().rows, once);
        assert_eq!(decoder.reader().read_batch(&encode(&rows)[..], 1 << 20).unwrap().0, once);
    }
    let overridden = RowDecoder { options: options(&[("missing", "0"), ("decimal", ".")]), ..decoder };
    assert_eq!(read(&overridden, "x;k\n-999;1\n0;1\n1.250;1\n"), "-999 null 1.25");
}

#[test]
fn a_marker_matches_by_value_unless_it_is_a_code_or_a_dash() {
    let decoder = trained_on(GERMAN, &[("missing", "-999"), ("missing", "00000"), ("missing", "$ -")]);
    assert_eq!(read(&decoder, "x;k\n-999,00;1\n0;1\n00000;1\n$ -;1\n"), "null 0 null null");
}

#[test]
fn an_upload_matches_a_marker_by_value_too() {
    for file in ["x,k\n-999.0,1\n-999,1\n2.5,2\n", "x;k\n-999,00;1\n-999;1\n2,5;2\n"] {
        let (_, summary) = upload(file, &[("missing", "-999")]);
        assert_eq!(summary.columns[0].nulls, 2, "{file}");
    }
}

#[test]
fn an_integer_is_a_date_in_the_pattern_of_the_training_file() {
    let decoder = trained_on("x,k\n20240131,1\n", &[("date_format", "%Y%m%d")]);
    let rows = json!([{"x": 20_240_229}, {"x": 7}]);
    let decoded = decoder.decode_json(&serde_json::from_value::<Vec<_>>(rows).unwrap(), &[]).unwrap();
    assert_eq!(show(&decoded.rows, &decoded.notes), "2024-02-29 !");
}

#[test]
fn every_row_gets_a_value_or_an_error() {
    let decoder = trained_on(CLEAN, &[]);
    let file = format!("x,k\npending,pending\n{}1,2,3\n4\n,\n\nlate,late\n5,1.5", "7,1\n".repeat(6));
    assert_eq!(read(&decoder, &file), "! 7 7 7 7 7 7 ! ! null ! 5 empty-rows");
    assert_eq!(read(&decoder, "x,k\n1,2,3\n2,3,4\n3,4,5\n7,1\n"), "! ! ! 7");
    assert_eq!(read(&decoder, "x\tk\n1\t2\t3\n5\t3\t4\n3\t4\t5\n7\t1\n"), "! ! ! 7");
    assert_eq!(read(&decoder, "x,k\n\"a\",7,1\n"), "!");
    assert!(read(&decoder, "x,k\n\"a\",7,1\n\"b\",8,1\n").starts_with("7 8 index-column"));
    assert_eq!(read(&decoder, "Report\n\nx,k\nopen,open\n"), "! skipped-lines");
    assert_eq!(read(&trained_on("x\n1\n", &[]), "x\n1\n\n2\n"), "1 2 skipped-lines");

    let (rows, _) = decoder.reader().read_batch(file.as_bytes(), 1 << 20).unwrap();
    let (valid, errors) = RowErrors::split(&rows);
    assert_eq!((valid.num_rows(), errors.failed(), errors.rows()), (8, 4, 12));
    assert!(errors.first().unwrap().starts_with("row 1 (line 2), column 'x': 'pending'"));
    assert_eq!(errors.merge(&valid).columns(), rows.columns());

    let strict = decoder.with_bad_rows(BadRows::Fail);
    let below = |line: &str| format!("x,k\n{line}\n{}", "7,1\n".repeat(5));
    let error = strict.reader().read_batch(below("pending,pending").as_bytes(), 1 << 20).unwrap_err();
    assert_eq!(error.row(), Some(1));
    assert_eq!(read(&strict, &below("kg,[m/s]")), "7 7 7 7 7 units-row");
}

#[test]
fn declared_types_are_not_inferred() {
    let decoder = |r#type| {
        RowDecoder::new(InputSignature::declared([("x".into(), r#type)]), options(&[]))
            .with_bad_rows(BadRows::Mark)
    };
    assert_eq!(read(&decoder(ColumnType::Text), "x,k\n1.10,1\nNA,1\n,\n"), "1.10 NA null empty-rows");
    assert_eq!(read(&decoder(ColumnType::Text), "\"x\",\"k\"\n\"NA\",1\nNA,1\n"), "NA null");
    assert_eq!(read(&decoder(ColumnType::Integer), "x,k\n3.0,1\n3.5,1\n"), "3 !");
}

#[test]
fn a_second_header_row_is_joined_only_if_the_model_needs_its_names() {
    let file = "x,Sales,\n,a,b\n1,2,3\n4,5,6\n";
    assert_eq!(read(&trained_on(file, &[]), file), "1 4 two-row-header");
    assert_eq!(read(&trained_on("x,Sales\n1,2\n", &[]), file).split(' ').take(3).collect::<String>(), "!14");
}

#[test]
fn an_invalid_time_of_day_gets_a_time_as_its_example() {
    let decoder = trained_on("x,k\n08:15,1\n17:45,2\n", &[]).with_bad_rows(BadRows::Fail);
    let error = decoder.reader().read_batch("x,k\n09:00,1\n25:61,2\n".as_bytes(), 1 << 20).unwrap_err();
    assert!(error.to_string().contains("is not a time of day; use a value like 08:30"), "{error}");
    assert_eq!((error.code(), error.row()), ("wrong-type", Some(2)));
}

#[test]
fn a_float_in_any_segment_widens_a_column_of_integers() {
    let decoder = trained_on("x,k\n1,1\n2,2\n", &[]);
    for position in [0, 40_000, 69_999] {
        let mut values = vec!["3"; 70_000];
        values[position] = "2.5";
        let file = format!("x,k\n{},1\n", values.join(",1\n"));
        assert!(read(&decoder, &file) == values.join(" "), "{position}");
    }
}

#[test]
fn a_month_needs_no_leading_zero() {
    let decoder = trained_on("x,k\n03/2021,1\n04/2021,2\n11/2021,3\n", &[]);
    assert_eq!(read(&decoder, "x,k\n03/2021,1\n3/2021,2\n0/2021,3\n"), "2021-03-01 2021-03-01 !");
}

#[test]
fn a_padded_source_line_is_not_a_row() {
    let decoder = trained_on(CLEAN, &[]);
    assert_eq!(read(&decoder, "x,k\n1,1\n2,2\n\nSource: a survey,\n"), "1 2 skipped-footer");
    assert_eq!(read(&decoder, "x,k\n1,1\n2,2\nSource: a survey,3\n"), "1 2 !");
}
