//! Tests of previews: the lines that they show, and the options that they return.

use std::io::Cursor;

use super::*;
use crate::{LineRole, TablePreview};

const REPORT: &str = "Sales report\n\nregion;units;price\nNorth;3;1,5\nSouth;4;2,5\nEast;5;3,5\nWest;9;4,25\n\n\
                      Source: the shop's own records\n\n";

fn preview(file: impl AsRef<[u8]>, options: &[(&str, &str)]) -> TablePreview {
    let reader = TableReader::new(ReadOptions::from_pairs(options.iter().copied()).unwrap());
    let preview = reader.preview(Cursor::new(file.as_ref())).unwrap();
    assert_eq!(reader.preview_stream(&mut Trickle(file.as_ref())).unwrap(), preview);
    preview
}

/// Returns each line as its number, its role and its cells.
fn grid(preview: &TablePreview) -> Vec<String> {
    let lines = preview.lines.iter();
    lines.map(|line| format!("{} {} {}", line.number, line.role.name(), line.cells.join("|"))).collect()
}

fn numbered_rows(count: usize) -> String {
    (1..=count).map(|n| format!("item {n},{n},{}.5\n", n % 7)).collect()
}

fn workbook() -> Vec<u8> {
    let mut workbook = rust_xlsxwriter::Workbook::new();
    workbook.add_worksheet().set_name("Cover").unwrap().write(0, 0, "Prices of 2026").unwrap();
    let sheet = workbook.add_worksheet().set_name("Data").unwrap();
    sheet.write(0, 0, "Prices").unwrap().write_row(2, 0, ["item", "price"]).unwrap();
    for row in 3..12 {
        sheet.write(row, 0, format!("item {row}")).unwrap().write(row, 1, f64::from(row) / 4.0).unwrap();
    }
    workbook.save_to_buffer().unwrap()
}

fn zipped(members: &[(&str, &str)]) -> Vec<u8> {
    let mut archive = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in members {
        archive.start_file(*name, zip::write::SimpleFileOptions::default()).unwrap();
        archive.write_all(text.as_bytes()).unwrap();
    }
    archive.finish().unwrap().into_inner()
}

#[test]
fn each_line_has_its_number_role_and_cells() {
    let expected = [
        "1 above Sales report",
        "2 above ",
        "3 header region|units|price",
        "4 row North|3|1,5",
        "5 row South|4|2,5",
        "6 row East|5|3,5",
        "7 row West|9|4,25",
        "8 below ",
        "9 below Source: the shop's own records",
    ];
    for file in [REPORT.into(), gzip(REPORT.as_bytes()), zipped(&[("report.csv", REPORT)])] {
        let shown = preview(file, &[]);
        assert_eq!(grid(&shown), expected);
        assert_eq!((shown.rows, &shown.error), (Some(4), &None));
        assert_eq!(shown.first_rows[3], ["West", "9", "4.25"]);
        let types = Vec::from_iter(shown.columns.iter().filter_map(|column| column.r#type));
        assert_eq!(types, [ColumnType::Text, ColumnType::Integer, ColumnType::Float]);
        assert!(shown.notes.iter().any(|note| note.code == "skipped-lines"), "{:?}", shown.notes);
    }
}

#[test]
fn the_options_of_a_preview_give_the_same_table() {
    let rows = numbered_rows(40);
    let files: [Vec<u8>; 13] = [
        REPORT.into(),
        workbook(),
        rows.clone().into(),
        format!("name,n,x\n,m,kg\n{rows}").into(),
        format!("Title\n\n,Counts,Sizes\nname,n,x\n{rows}\nNote: made up\n").into(),
        format!("name,n,x\n{rows}Total,820,140.0\n").into(),
        format!("sep=,\nname,n,x\n{rows}").into(),
        format!("# one\n# two\n\"long\nname\",n,x\n\n{rows}").into(),
        format!("name,n,x\n{rows}item 41,[c],1.5\nitem 42,[c],2.5\nNA,[c],3.5\n").into(),
        "x   y\n1   2.5\n3   4.5\n5   6.5\n".into(),
        b"city;size\r\nM\xE1laga;1,5\r\nK\xF6ln;2,5\r\n".into(),
        "{\"a\": 1}\n{\"a\": 2}\n".into(),
        zipped(&[("part-1.csv", "Title\n\na,b\n1,2\n3,4\n"), ("part-2.csv", "a,b\n5,6\n7,8\n")]),
    ];
    for file in files {
        let shown = preview(&file, &[]);
        let options = Vec::from_iter(shown.option_pairs());
        let [detected, repeated] = [read(&file), read_with(&file, &options)];
        assert_eq!(repeated.csv(), detected.csv(), "{options:?}");
        assert!(repeated.identity() == detected.identity(), "{options:?}");
        assert_eq!(preview(&file, &options).lines, shown.lines, "{options:?}");
        // The first and the last row are always shown, and no blank line lies between them in these files.
        let mut rows = shown.lines.iter().filter(|line| line.role == LineRole::Row && !line.cells.is_empty());
        if let Some((first, last)) = rows.next().zip(rows.next_back()) {
            assert_eq!(last.number + 1 - first.number, detected.summary.rows, "{options:?}");
        }
    }
}

#[test]
fn given_options_are_kept_and_move_the_roles() {
    let given =
        [("skip_rows", "2"), ("skip_after_header", "1"), ("skip_footer", "3"), ("type", "units=text")];
    let shown = preview(REPORT, &given);
    assert_eq!(
        grid(&shown)[3..7],
        ["4 skipped North|3|1,5", "5 row South|4|2,5", "6 row East|5|3,5", "7 below West|9|4,25"]
    );
    assert_eq!((shown.rows, shown.lines[5].lines_below), (Some(2), 3));
    assert!(given.iter().all(|pair| shown.option_pairs().any(|found| found == *pair)), "{:?}", shown.options);
}

#[test]
fn a_failed_reading_shows_the_line_at_fault() {
    let file = format!("name,n,x\n{}one,too,many,cells\n{}", numbered_rows(500), numbered_rows(500));
    let shown = preview(&file, &[]);
    let error = shown.error.clone().unwrap();
    assert_eq!((error.line, error.detail), (Some(502), try_read(&file, &[]).unwrap_err().to_string()));
    assert!(grid(&shown).contains(&"502 row one|too|many|cells".into()), "{:?}", grid(&shown));
    assert_eq!(Vec::from_iter(shown.columns.iter().map(|column| &column.name)), ["name", "n", "x"]);

    let unclosed = preview("a,b\n1,2\n3,\"4\n5,6\n", &[]);
    assert_eq!(grid(&unclosed), ["1 header a|b", "2 row 1|2", "3 row 3,\"4"]);
    let undecoded = preview(b"a,b\n1,x\n2,\xE9\n", &[("encoding", "utf-8")]);
    assert_eq!(grid(&undecoded)[2], "3 row 2|\u{fffd}");
    assert_eq!(grid(&preview("a,b\n1,2\n", &[("skip_rows", "9")])), ["1 unknown a|b", "2 unknown 1|2"]);
    for file in ["", "PK\x03\x04 is no archive"] {
        let shown = preview(file, &[]);
        assert!(shown.error.is_some() && shown.lines.is_empty());
    }
}

#[test]
fn a_workbook_lists_its_sheets_even_if_one_has_no_table() {
    let shown = preview(workbook(), &[]);
    assert_eq!((shown.sheets.join("|").as_str(), shown.sheet.as_deref()), ("Cover|Data", Some("Data")));
    assert_eq!(grid(&shown)[2..4], ["3 header item|price", "4 row item 3|0.75"]);
    let cover = preview(workbook(), &[("sheet", "Cover")]);
    assert!(cover.error.is_some() && cover.sheets == shown.sheets);
    assert_eq!(cover.lines[0].cells, ["Prices of 2026"]);
    assert_eq!(preview(workbook(), &[("sheet", "Other")]).sheets, shown.sheets);
}

#[test]
fn a_preview_is_bounded_and_shows_both_ends_of_the_table() {
    let comments = "# a comment\n".repeat(300);
    let notes = "a note\n".repeat(50);
    let file = format!("{comments}name,n,x\n{}{notes}{}", numbered_rows(5_000), "\n".repeat(100));
    let shown = preview(file, &[("skip_footer", "50")]);
    let lines = grid(&shown);
    assert!(lines.len() < 60, "{lines:?}");
    for line in
        ["301 header name|n|x", "5301 row item 5000|5000|2.5", "5302 below a note", "5351 below a note"]
    {
        assert!(lines.contains(&line.into()), "{line} in {lines:?}");
    }

    let names = Vec::from_iter((0..300).map(|n| format!("c{n}"))).join(",");
    let wide = preview(format!("{names}\n{}\n", vec!["é".repeat(500); 300].join(",")), &[]);
    let row = &wide.lines[1];
    assert_eq!((row.cells.len(), row.more_cells, &row.cells[0]), (100, 200, &("é".repeat(100) + "…")));
    assert_eq!((wide.columns.len(), &wide.first_rows[0]), (300, &row.cells));
}

#[test]
fn lines_and_columns_keep_their_places_in_the_file() {
    let shown = preview(",text,n\n0,\"two\nlines\",5\n1,one,6\n2,more,7\n", &[]);
    assert_eq!(grid(&shown)[1..3], ["2 row 0|two\nlines|5", "4 row 1|one|6"]);
    assert_eq!(Vec::from_iter(shown.columns.iter().map(|column| column.cell)), [Some(1), Some(2)]);
    let open_title = preview("\"A title\nn,x\n1,2\n3,4\n", &[("skip_rows", "1")]);
    assert_eq!(grid(&open_title)[..2], ["1 above \"A title", "2 header n|x"]);
}

#[test]
fn typed_formats_show_their_first_rows() {
    let rows = concat(&read(format!("name,n,x\n{}", numbered_rows(30))).chunks);
    for format in [OutputFormat::Parquet, OutputFormat::Arrow, OutputFormat::NdJson] {
        let shown = preview(format.encode(&rows).unwrap(), &[]);
        assert_eq!((shown.lines.len(), shown.first_rows.len(), shown.rows), (0, 10, Some(30)));
        assert_eq!(shown.first_rows[0], ["item 1", "1", "1.5"]);
    }
}
