//! Workbooks, read back by calamine and by DML's reader.

use std::{
    io::{Cursor, Read},
    sync::Arc,
};

use arrow_array::{
    ArrayRef, BooleanArray, Date32Array, Float64Array, Int64Array, StringArray, TimestampMillisecondArray,
};
use calamine::{Data, Reader, Xlsx};

use super::*;
use crate::{Limits, OutputFormat, ReadOptions, TableReader, TableWriter, read_rows};

fn column(values: impl Array + 'static) -> RecordBatch {
    RecordBatch::try_from_iter([("x", Arc::new(values) as ArrayRef)]).unwrap()
}

fn sheets(rows: &RecordBatch) -> Vec<Vec<Data>> {
    let mut workbook = Xlsx::new(Cursor::new(OutputFormat::Xlsx.encode(rows).unwrap())).unwrap();
    let cells = |(_, sheet): (String, calamine::Range<Data>)| sheet.rows().flatten().cloned().collect();
    workbook.worksheets().into_iter().map(cells).collect()
}

fn sheet_xml(rows: &RecordBatch) -> String {
    let mut archive = zip::ZipArchive::new(Cursor::new(OutputFormat::Xlsx.encode(rows).unwrap())).unwrap();
    let mut xml = String::new();
    archive.by_name("xl/worksheets/sheet1.xml").unwrap().read_to_string(&mut xml).unwrap();
    xml
}

fn text(value: &str) -> Data {
    Data::String(value.into())
}

#[test]
fn a_workbook_reads_back_as_the_same_table() {
    let csv = "n,f,b,t,d,at,time\n\
               1,0.1,true,a,1900-03-01,2026-01-31T10:00:00,1970-01-01T08:30:00\n\
               -999999999999999,,,é 日本,,,\n\
               3,0.0012345678901234567,false,c,9999-12-31,1969-12-31T23:59:59.999,1970-01-01T00:00:00\n";
    let table = read_rows(csv.as_bytes(), &Limits::default()).unwrap();
    let mut writer = TableWriter::new(OutputFormat::Xlsx);
    let parts = [writer.write(&table.slice(0, 1)), writer.write(&table.slice(1, 2)), writer.finish()];
    let bytes = parts.map(Result::unwrap).concat();
    let (read, _) = TableReader::new(ReadOptions::default()).read_batch(&bytes[..], 1 << 20).unwrap();
    assert_eq!(read, table);
}

#[test]
fn values_are_cells_of_their_types() {
    assert_eq!(sheets(&column(Int64Array::from(vec![7]))), [[text("x"), Data::Float(7.0)]]);
    assert_eq!(sheets(&column(BooleanArray::from(vec![true]))), [[text("x"), Data::Bool(true)]]);
    let serial = |rows: RecordBatch| {
        let Data::DateTime(time) = sheets(&rows)[0][1] else { panic!("the cell has no date format") };
        time.as_f64()
    };
    // Excel's numbers for 2008-01-01, noon of that day, and 06:00.
    assert_eq!(serial(column(Date32Array::from(vec![13_879]))), 39_448.0);
    assert_eq!(serial(column(TimestampMillisecondArray::from(vec![1_199_188_800_000]))), 39_448.5);
    assert_eq!(serial(column(TimestampMillisecondArray::from(vec![21_600_000]))), 0.25);
    assert_eq!(serial(column(TimestampMillisecondArray::from(vec![0, 1_199_188_800_000]))), 25_569.0);
}

#[test]
fn text_stays_text() {
    let strings = [
        "=1+1",
        "@a",
        "007",
        "1e5",
        "https://a.example",
        " b ",
        "c\r\nd\te",
        "\u{1}\u{ffff}",
        "_x0041_",
        "<&>",
    ];
    let rows = column(StringArray::from(strings.to_vec()));
    assert_eq!(sheets(&rows)[0][1..], strings.map(text));
    let xml = sheet_xml(&rows);
    assert!(!xml.contains("<f>") && !xml.contains("hyperlink") && !xml.contains('\u{1}'), "{xml}");
}

#[test]
fn values_that_excel_would_change_become_text_with_a_note() {
    let cases = [
        (
            column(Int64Array::from(vec![1_000_000_000_000_001, i64::MIN])),
            ["1000000000000001", "-9223372036854775808"],
        ),
        (column(Date32Array::from(vec![-25_509, -43_829])), ["1900-02-28", "1850-01-01"]),
        (column(Float64Array::from(vec![f64::NEG_INFINITY, f64::NAN])), ["-inf", "NaN"]),
    ];
    for (rows, expected) in cases {
        let sheets = sheets(&rows);
        assert_eq!(sheets[0][1..], expected.map(text));
        assert!(sheets[1][0].to_string().contains("2 values written as text"), "{:?}", sheets[1]);
    }
}

#[test]
fn the_header_is_frozen_and_columns_fit_their_values() {
    let csv = format!("a,b,c\n1,{},{}\n", "x".repeat(20), "x".repeat(200));
    let xml = sheet_xml(&read_rows(csv.as_bytes(), &Limits::default()).unwrap());
    assert!(xml.contains(r#"<pane ySplit="1" topLeftCell="A2" activePane="bottomLeft" state="frozen"/>"#));
    let widths = xml.split(" width=\"").skip(1).map(|rest| rest.split('.').next().unwrap());
    assert_eq!(Vec::from_iter(widths), ["8", "21", "50"]);
}

#[test]
fn tables_past_the_limits_are_refused() {
    let check = |rows, columns| OutputFormat::Xlsx.check_size(rows, columns);
    assert!(check(1_048_575, 16_384).is_ok() && OutputFormat::Csv.check_size(u64::MAX, 1 << 20).is_ok());
    assert!(check(1, 16_385).unwrap_err().to_string().contains("16,384 columns"));

    let mut writer = TableWriter::new(OutputFormat::Xlsx);
    writer.write(&column(Int64Array::new_null(1_048_575))).unwrap();
    let error = writer.write(&column(Int64Array::new_null(1))).unwrap_err();
    assert!(error.to_string().contains("1,048,575 rows"), "{error}");

    let encode = |text: String| OutputFormat::Xlsx.encode(&column(StringArray::from(vec![text])));
    assert!(encode("é".repeat(32_767)).is_ok());
    let error = encode("😀".repeat(16_384)).unwrap_err();
    assert!(error.to_string().starts_with("row 1, column 'x': an Excel cell holds 32,767"), "{error}");
}

#[test]
fn a_large_workbook_ends_in_bounded_and_reproducible_parts() {
    let rows = column(Float64Array::from_iter_values((1..150_000).map(|n| 1.0 / f64::from(n))));
    let mut writer = TableWriter::new(OutputFormat::Xlsx);
    assert!(writer.write(&rows).unwrap().is_empty());
    let parts: Vec<Vec<u8>> = writer.finish_in_parts().map(Result::unwrap).collect();
    assert!(parts.len() > 1 && parts.iter().all(|part| part.len() <= 1 << 20));

    let bytes = parts.concat();
    assert!(bytes == OutputFormat::Xlsx.encode(&rows).unwrap());
    let mut archive = zip::ZipArchive::new(Cursor::new(bytes)).unwrap();
    let properties = io::read_to_string(archive.by_name("docProps/core.xml").unwrap()).unwrap();
    assert_eq!(properties.matches(">2000-01-01T00:00:00Z<").count(), 2, "{properties}");
}
