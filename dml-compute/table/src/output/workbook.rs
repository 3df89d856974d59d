//! Excel workbooks (.xlsx) with one table.
//!
//! Rows go to a temporary file as they arrive, because the widths of the columns precede them in the format. A value that no
//! numeric cell holds exactly is written as text, and the sheet `Notes` says so.

use std::{
    fs::File,
    io::{self, BufWriter, Seek},
};

use arrow_array::{Array, RecordBatch};
use dml_core::Note;
use rust_xlsxwriter::{DocProperties, ExcelDateTime, Format, FormatBorder, Workbook, Worksheet, XlsxError};

use crate::{
    error::{Location, TableError},
    notes::counted,
    values::column::{Cell, ColumnView},
};

/// Excel's limits. The header takes one of its 2^20 rows, and it counts the UTF-16 code units of a string.
const MAX_ROWS: u64 = (1 << 20) - 1;
const MAX_COLUMNS: usize = 1 << 14;
const MAX_TEXT_UNITS: usize = 32_767;

/// Excel keeps 15 digits of a number, and shows an integer of more than 11 with an exponent unless it has a format.
const MAX_INTEGER: u64 = 999_999_999_999_999;
const MAX_PLAIN_INTEGER: u64 = 99_999_999_999;

/// Excel's serial number of 1970-01-01.
const EPOCH_SERIAL: i64 = 25_569;

/// The serial numbers from 1900-03-01 to 9999-12-31. Programs disagree on earlier ones, as Excel has a 1900-02-29.
const SERIALS: std::ops::RangeInclusive<i64> = 61..=2_958_465;

const DAY_MS: i64 = 86_400_000;

/// Widths in characters. A spreadsheet rounds the decimals that do not fit, and the header has a filter button.
const MIN_WIDTH: usize = 8;
const MAX_WIDTH: usize = 50;
const MAX_DECIMAL_WIDTH: usize = 9;
const FILTER_BUTTON_WIDTH: usize = 3;
const NOTES_WIDTH: u16 = 100;

/// Upper bounds on the XML for a cell, and for a byte of its text.
const CELL_XML_BYTES: u64 = 96;
const ESCAPED_BYTES: u64 = 7;

const OTHER_FORMAT: &str = "write CSV or Parquet instead";

/// Fails unless a sheet can hold a table of this size.
pub(super) fn check_size(rows: u64, columns: usize) -> Result<(), TableError> {
    let why = if rows > MAX_ROWS {
        format!(
            "an Excel sheet holds 1,048,575 rows below its header, and the table has more: {OTHER_FORMAT}"
        )
    } else if columns > MAX_COLUMNS {
        format!("an Excel sheet holds 16,384 columns, and the table has {columns}: {OTHER_FORMAT}")
    } else {
        return Ok(());
    };
    Err(TableError::Unwritable { why })
}

/// An incremental writer of a workbook.
pub(super) struct WorkbookWriter {
    workbook: Workbook,
    formats: CellFormats,
    columns: Vec<Column>,
    rows: u32,
    max_xml_bytes: u64,
}

/// The width and cell format of a column, according to the rows written so far.
struct Column {
    name: String,
    width: usize,
    /// Whether it holds times of day, which a table has as times on 1970-01-01. The first chunk with a value decides.
    has_times_of_day: Option<bool>,
    /// The number of numbers and dates that were written as text.
    as_text: u64,
}

struct CellFormats {
    header: Format,
    /// Keeps a string from becoming a formula when the user edits its cell.
    literal: Format,
    integer: Format,
    date: Format,
    /// Without and with milliseconds.
    date_time: [Format; 2],
    time: [Format; 2],
}

impl CellFormats {
    fn new() -> Self {
        let number = |pattern: &str| Format::new().set_num_format(pattern);
        Self {
            header: Format::new().set_bold().set_border_bottom(FormatBorder::Thin),
            literal: Format::new().set_quote_prefix(),
            integer: number("0"),
            date: number("yyyy-mm-dd"),
            date_time: ["yyyy-mm-dd hh:mm:ss", "yyyy-mm-dd hh:mm:ss.000"].map(number),
            time: ["hh:mm:ss", "hh:mm:ss.000"].map(number),
        }
    }

    /// Returns the number, format and width of a cell, or `None` unless a spreadsheet holds its value exactly as a number.
    fn numeric(&self, cell: Cell, is_time_of_day: bool) -> Option<(f64, Option<&Format>, usize)> {
        match cell {
            Cell::Integer(value) if value.unsigned_abs() <= MAX_INTEGER => {
                let format = (value.unsigned_abs() > MAX_PLAIN_INTEGER).then_some(&self.integer);
                Some((value as f64, format, itoa::Buffer::new().format(value).len()))
            }
            // Excel reads a subnormal number as 0.
            Cell::Float(value) if value.is_normal() || value == 0.0 => {
                let whole = (value.abs().min(MAX_INTEGER as f64) as u64).max(1).ilog10() as usize + 1;
                let is_integral = value.fract() == 0.0;
                let is_long = (MAX_PLAIN_INTEGER as f64..=MAX_INTEGER as f64).contains(&value.abs());
                let width = if is_integral { whole + 1 } else { MAX_DECIMAL_WIDTH.max(whole + 4) };
                Some((value, (is_integral && is_long).then_some(&self.integer), width))
            }
            Cell::Date(days) => {
                let serial = i64::from(days) + EPOCH_SERIAL;
                SERIALS.contains(&serial).then_some((serial as f64, Some(&self.date), 10))
            }
            Cell::DateTime(ms) => {
                let precision = usize::from(ms % 1000 != 0);
                let time = ms.rem_euclid(DAY_MS) as f64 / DAY_MS as f64;
                let serial = ms.div_euclid(DAY_MS) + EPOCH_SERIAL;
                if is_time_of_day && serial == EPOCH_SERIAL {
                    return Some((time, Some(&self.time[precision]), 8 + 4 * precision));
                }
                let format = Some(&self.date_time[precision]);
                SERIALS.contains(&serial).then_some((serial as f64 + time, format, 19 + 4 * precision))
            }
            Cell::Missing | Cell::Integer(_) | Cell::Float(_) | Cell::Boolean(_) | Cell::Text(_) => None,
        }
    }
}

impl WorkbookWriter {
    /// Starts a workbook with the header of `rows`.
    pub(super) fn new(rows: &RecordBatch) -> Result<Self, TableError> {
        check_size(0, rows.num_columns())?;
        let mut workbook = Workbook::new();
        // A fixed time makes the bytes reproducible, which resumed downloads rely on.
        let created = ExcelDateTime::from_ymd(2000, 1, 1).map_err(table_error)?;
        workbook.set_properties(&DocProperties::new().set_creation_datetime(&created));
        let formats = CellFormats::new();
        let sheet = workbook.add_worksheet_with_constant_memory().map_err(table_error)?;
        sheet.set_name("Table").map_err(table_error)?;
        sheet.set_freeze_panes(1, 0).map_err(table_error)?;
        let mut columns = Vec::new();
        for (at, field) in rows.schema_ref().fields().iter().enumerate() {
            let name = field.name().clone();
            sheet.write_string_with_format(0, at as u16, &name, &formats.header).map_err(table_error)?;
            let width = text_width(&name) + FILTER_BUTTON_WIDTH;
            columns.push(Column { name, width, has_times_of_day: None, as_text: 0 });
        }
        Ok(Self { workbook, formats, columns, rows: 0, max_xml_bytes: 0 })
    }

    pub(super) fn write(&mut self, rows: &RecordBatch) -> Result<(), TableError> {
        check_size(u64::from(self.rows) + rows.num_rows() as u64, rows.num_columns())?;
        let mut views = Vec::new();
        for (column, array) in self.columns.iter_mut().zip(rows.columns()) {
            let view = ColumnView::new(array).ok_or_else(|| TableError::UnknownType {
                place: Location { column: Some(column.name.clone()), ..Location::default() },
                found: array.data_type().to_string(),
            })?;
            if let ColumnView::DateTime(times) = view
                && times.null_count() < times.len()
            {
                let is_first_day = || times.iter().flatten().all(|ms| (0..DAY_MS).contains(&ms));
                column.has_times_of_day.get_or_insert_with(is_first_day);
            }
            views.push(view);
        }
        let sheet = self.workbook.worksheet_from_index(0).map_err(table_error)?;
        for row in 0..rows.num_rows() {
            self.rows += 1;
            for (at, (column, view)) in self.columns.iter_mut().zip(&views).enumerate() {
                let cell = view.cell(row);
                let text_bytes = if let Cell::Text(text) = cell { text.len() as u64 } else { 0 };
                self.max_xml_bytes += CELL_XML_BYTES + ESCAPED_BYTES * text_bytes;
                column.write(sheet, (self.rows, at as u16), cell, &self.formats)?;
            }
        }
        Ok(())
    }

    /// Returns a temporary file with the workbook, positioned at its start.
    pub(super) fn finish(mut self, mut notes: Vec<Note>) -> Result<File, TableError> {
        notes.extend(self.columns.iter().filter_map(Column::note));
        self.complete_sheets(&notes).map_err(table_error)?;
        // Some programs cannot read ZIP64, so it is used only where the sheet may need it.
        self.workbook.use_zip_large_file(self.max_xml_bytes > u64::from(u32::MAX));
        let mut out = BufWriter::new(tempfile::tempfile()?);
        self.workbook.save_to_writer(&mut out).map_err(table_error)?;
        let mut file = out.into_inner().map_err(io::IntoInnerError::into_error)?;
        file.rewind()?;
        Ok(file)
    }

    fn complete_sheets(&mut self, notes: &[Note]) -> Result<(), XlsxError> {
        let sheet = self.workbook.worksheet_from_index(0)?;
        for (at, column) in self.columns.iter().enumerate() {
            sheet.set_column_width(at as u16, (column.width + 1).clamp(MIN_WIDTH, MAX_WIDTH) as f64)?;
        }
        if let Some(last) = self.columns.len().checked_sub(1) {
            sheet.autofilter(0, 0, self.rows, last as u16)?;
        }
        if notes.is_empty() {
            return Ok(());
        }
        let sheet = self.workbook.add_worksheet().set_name("Notes")?.set_column_width(0, NOTES_WIDTH)?;
        let wrapped = Format::new().set_text_wrap();
        for (row, note) in notes.iter().enumerate() {
            let text = note.to_string();
            let mut rest = text.chars();
            let first = rest.next().into_iter().flat_map(char::to_uppercase);
            let sentence: String = first.chain(rest).chain(['.']).collect();
            sheet.write_string_with_format(row as u32, 0, sentence, &wrapped)?;
        }
        Ok(())
    }
}

impl Column {
    fn write(
        &mut self,
        sheet: &mut Worksheet,
        (row, at): (u32, u16),
        cell: Cell,
        formats: &CellFormats,
    ) -> Result<(), TableError> {
        let (written, width) = match (cell, formats.numeric(cell, self.has_times_of_day == Some(true))) {
            (Cell::Missing, _) => return Ok(()),
            (_, Some((number, None, width))) => (sheet.write_number(row, at, number), width),
            (_, Some((number, Some(format), width))) => {
                (sheet.write_number_with_format(row, at, number, format), width)
            }
            (Cell::Boolean(value), None) => (sheet.write_boolean(row, at, value), "FALSE".len()),
            (Cell::Text(text), None) => {
                self.check_length(row, text)?;
                let written = match text.starts_with(['=', '+', '-', '@']) {
                    true => sheet.write_string_with_format(row, at, text, &formats.literal),
                    false => sheet.write_string(row, at, text),
                };
                (written, text_width(text))
            }
            (Cell::Integer(_) | Cell::Float(_) | Cell::Date(_) | Cell::DateTime(_), None) => {
                let mut text = String::new();
                cell.write(&mut text);
                self.as_text += 1;
                (sheet.write_string(row, at, &text), text.len())
            }
        };
        self.width = self.width.max(width);
        written.map(drop).map_err(table_error)
    }

    fn check_length(&self, row: u32, text: &str) -> Result<(), TableError> {
        if text.len() <= MAX_TEXT_UNITS || text.encode_utf16().count() <= MAX_TEXT_UNITS {
            return Ok(());
        }
        let place = Location { row: Some(row.into()), line: None, column: Some(self.name.clone()) };
        let why = format!(
            "{place}: an Excel cell holds 32,767 characters, and the text has more: leave the column out, or {OTHER_FORMAT}"
        );
        Err(TableError::Unwritable { why })
    }

    fn note(&self) -> Option<Note> {
        let message = format!(
            "{} written as text, because Excel has no exact value for an integer of more than 15 digits, a date before \
             March 1900 or after 9999, or a number that is not finite or is below 1e-307",
            counted(self.as_text, "value")
        );
        (self.as_text > 0).then(|| Note::info("written-as-text", message).in_column(&self.name))
    }
}

/// Estimates the width of a text in digits. Capitals are wider, and East Asian characters and emoji twice as wide.
fn text_width(text: &str) -> usize {
    let quarters = text.chars().take(MAX_WIDTH).map(|c| match c {
        '\u{2e80}'.. => 8,
        _ if c.is_uppercase() => 5,
        _ => 4,
    });
    quarters.sum::<usize>().div_ceil(4)
}

#[allow(clippy::wildcard_enum_match_arm, reason = "only the errors of files have a remedy")]
fn table_error(error: XlsxError) -> TableError {
    match error {
        XlsxError::IoError(error) => TableError::Io(error),
        XlsxError::TempFileError(..) | XlsxError::ZipError(_) => io::Error::other(error.to_string()).into(),
        error => TableError::Unwritable { why: format!("the workbook cannot be written: {error}") },
    }
}

#[cfg(test)]
mod tests;
