//! Reads one sheet of an xls workbook with calamine.

use std::{
    fs::File,
    io::{BufReader, Read, Seek, SeekFrom, Write},
};

use calamine::{Cell, Data, Reader, Xls};
use cfb::CompoundFile;
use tempfile::SpooledTempFile;

use super::{
    ExpansionBudget,
    biff::{self, SheetSummary, StreamSummary},
    cell::CellValue,
    check_memory, corrupt, encrypted,
    grid::SheetGrid,
    refusal,
    sheets::{FormulaCounts, SheetInfo, Workbook},
    too_large,
};
use crate::error::TableError;

/// Maximum size of the file. Its records are held in memory.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// Size up to which the prepared copy is kept in memory.
const IN_MEMORY_COPY_BYTES: usize = 4 << 20;

/// Memory for the placeholder text that calamine keeps for a formula.
const FORMULA_BYTES: u64 = 128;

const STREAM_NAME: &str = "Workbook";

/// An xls workbook.
pub(super) struct XlsWorkbook {
    /// A compound file with the stream that [`biff::prepare`] has edited.
    copy: SpooledTempFile,
    summary: StreamSummary,
    /// The memory that is needed whichever sheet is read.
    base_memory: u64,
    sheets: Vec<SheetInfo>,
}

impl XlsWorkbook {
    pub(super) fn open(file: File, budget: ExpansionBudget) -> Result<Self, TableError> {
        if budget.stored > MAX_FILE_BYTES {
            return Err(too_large(format_args!(
                "an xls or encrypted file may have {} MiB",
                MAX_FILE_BYTES >> 20
            )));
        }
        check_memory("its records", budget.stored)?;
        let mut stream = read_stream(file, budget.stored)?;
        let summary = biff::prepare(&mut stream)?;
        let base_memory = stream.len() as u64 + summary.shared_string_bytes;
        check_memory("its distinct strings", base_memory)?;

        let mut container = CompoundFile::create(SpooledTempFile::new(IN_MEMORY_COPY_BYTES))?;
        let mut records = container.create_stream(STREAM_NAME)?;
        records.write_all(&stream)?;
        records.flush()?;
        drop(records);
        drop(stream);
        let mut copy = container.into_inner();
        let sheets = load(&mut copy)?.sheets_metadata().iter().map(SheetInfo::from).collect();
        Ok(Self { copy, summary, base_memory, sheets })
    }

    /// Estimates the peak memory for loading a sheet.
    fn memory(&self, sheet: &SheetSummary) -> u64 {
        let dense = sheet.area() * size_of::<Data>() as u64;
        let sparse = sheet.cells * size_of::<Cell<Data>>() as u64;
        let formulas = match sheet.formulas.total {
            0 => 0,
            count => count * FORMULA_BYTES + sheet.area() * size_of::<String>() as u64,
        };
        // calamine builds the rectangle from a list of cells, frees the stream, and then returns a copy.
        let loading = self.base_memory + sparse;
        let copying = dense + sheet.string_bytes;
        dense + sheet.string_bytes + formulas + loading.max(copying)
    }
}

impl Workbook for XlsWorkbook {
    fn sheets(&self) -> Vec<SheetInfo> {
        self.sheets.clone()
    }

    fn has_values(&mut self, sheet: usize) -> Result<bool, TableError> {
        let summary = &self.summary.sheets[sheet];
        Ok(summary.cells > summary.empty_strings)
    }

    fn read(&mut self, sheet: usize, grid: &mut SheetGrid) -> Result<FormulaCounts, TableError> {
        let summary = &self.summary.sheets[sheet];
        let what = format!("the {} cells between the corners of this xls sheet", summary.area());
        check_memory(&what, self.memory(summary))?;

        // Restoring this one pointer makes calamine load this sheet only.
        set_pointer(&mut self.copy, summary.pointer, summary.start)?;
        let mut workbook = load(&mut self.copy)?;
        let is_1904 = workbook.has_1904_epoch();
        let range = workbook.worksheet_range(&self.sheets[sheet].name).map_err(corrupt)?;
        drop(workbook);
        set_pointer(&mut self.copy, summary.pointer, self.summary.empty_sheet)?;
        for merged in &summary.merged {
            let [top, bottom, left, right] = merged.map(u64::from);
            grid.merged.add(top..bottom + 1, left..right + 1)?;
        }
        let (first_row, first_column) = range.start().unwrap_or_default();
        for (row, column, data) in range.used_cells() {
            let error_code;
            let value = match data {
                Data::Empty => CellValue::Empty,
                Data::Int(integer) => CellValue::Number(*integer as f64),
                Data::Float(number) => CellValue::Number(*number),
                Data::Bool(flag) => CellValue::Boolean(*flag),
                Data::String(text) | Data::DateTimeIso(text) | Data::DurationIso(text) => {
                    CellValue::Text(text)
                }
                Data::DateTime(serial) => CellValue::from_serial(serial, is_1904),
                Data::Error(error) => {
                    error_code = error.to_string();
                    CellValue::Error(&error_code)
                }
            };
            grid.set(first_row + row as u32, first_column + column as u32, value)?;
        }
        Ok(summary.formulas)
    }
}

/// Returns the workbook's records. They cannot be larger than the file.
fn read_stream(file: File, file_bytes: u64) -> Result<Vec<u8>, TableError> {
    let mut container = CompoundFile::open(BufReader::new(file)).map_err(corrupt)?;
    if container.exists("EncryptedPackage") {
        return Err(encrypted());
    }
    // Excel 5 and 95 use the second name.
    let Some(name) = [STREAM_NAME, "Book"].into_iter().find(|name| container.is_stream(name)) else {
        return Err(refusal("it is an Office file but not a workbook: save the table as xlsx or CSV"));
    };
    let mut stream = Vec::new();
    container
        .open_stream(name)
        .map_err(corrupt)?
        .take(file_bytes)
        .read_to_end(&mut stream)
        .map_err(corrupt)?;
    Ok(stream)
}

fn set_pointer(copy: &mut SpooledTempFile, position: usize, target: u32) -> Result<(), TableError> {
    let mut container = CompoundFile::open(copy)?;
    let mut records = container.open_stream(STREAM_NAME)?;
    records.seek(SeekFrom::Start(position as u64))?;
    records.write_all(&target.to_le_bytes())?;
    Ok(records.flush()?)
}

fn load(copy: &mut SpooledTempFile) -> Result<Xls<&mut SpooledTempFile>, TableError> {
    copy.rewind()?;
    Xls::new(copy).map_err(corrupt)
}
