//! Measures the record stream of an xls workbook ([MS-XLS] 2.1.4), and disables what calamine need not parse.
//!
//! calamine loads every sheet as a dense rectangle, copies a shared string into each cell that uses it, and
//! decompiles every formula. A small file can make any of these arbitrarily large.
//!
//! [MS-XLS]: https://learn.microsoft.com/en-us/openspecs/office_file_formats/ms-xls

use std::ops::Range;

use dml_core::sort::SharedSort;

use super::{check_sheet_count, corrupt, encrypted, sheets::FormulaCounts};
use crate::error::TableError;

const FORMULA: u16 = 0x0006;
const EOF: u16 = 0x000A;
const EXTERN_SHEET: u16 = 0x0017;
const DEFINED_NAME: u16 = 0x0018;
const FILE_PASS: u16 = 0x002F;
const CONTINUE: u16 = 0x003C;
const BOUND_SHEET: u16 = 0x0085;
const MUL_RK: u16 = 0x00BD;
const RICH_LABEL: u16 = 0x00D6;
const MERGE_CELLS: u16 = 0x00E5;
const SST: u16 = 0x00FC;
const LABEL_SST: u16 = 0x00FD;
const TAB_IDS: u16 = 0x013D;
const DIMENSIONS: u16 = 0x0200;
const NUMBER: u16 = 0x0203;
const LABEL: u16 = 0x0204;
const BOOL_ERR: u16 = 0x0205;
const STRING: u16 = 0x0207;
const ARRAY: u16 = 0x0221;
const RK: u16 = 0x027E;
const SHARED_FORMULA: u16 = 0x04BC;
const BOF: u16 = 0x0809;

/// A record type that no reader knows.
const IGNORED: u16 = 0xFFFF;

/// Maximum number of continuations of a record, for which calamine needs quadratic time.
const MAX_CONTINUATIONS: usize = 16_384;

/// Memory for a string in addition to its text.
const STRING_OVERHEAD_BYTES: u64 = 16;

/// The result of [`prepare`].
#[derive(Debug)]
pub(super) struct StreamSummary {
    pub(super) sheets: Vec<SheetSummary>,
    /// The position of the empty sheet at which all sheets point.
    pub(super) empty_sheet: u32,
    /// The memory for the shared string table.
    pub(super) shared_string_bytes: u64,
}

/// Measurements of one sheet.
#[derive(Debug, Default)]
pub(super) struct SheetSummary {
    /// The position in the stream of the pointer to this sheet.
    pub(super) pointer: usize,
    /// The pointer's original value.
    pub(super) start: u32,
    pub(super) cells: u64,
    /// The number of cells that hold an empty string.
    pub(super) empty_strings: u64,
    pub(super) string_bytes: u64,
    pub(super) formulas: FormulaCounts,
    /// The first and last row and the first and last column of each merged range.
    pub(super) merged: Vec<[u16; 4]>,
    /// The rows and the columns that have cells.
    bounds: Option<(Range<u64>, Range<u64>)>,
}

impl SheetSummary {
    /// Returns the number of cells in the bounding rectangle.
    pub(super) fn area(&self) -> u64 {
        self.bounds
            .as_ref()
            .map_or(0, |(rows, columns)| (rows.end - rows.start) * (columns.end - columns.start))
    }

    /// Counts `count` adjacent cells, starting at the position with which every cell record begins.
    fn add_cells(&mut self, data: &[u8], count: u64) -> Result<(), TableError> {
        let row = u64::from(read_u16(data, 0)?);
        let column = u64::from(read_u16(data, 2)?);
        let (rows, columns) = self.bounds.get_or_insert((row..row, column..column));
        *rows = rows.start.min(row)..rows.end.max(row + 1);
        *columns = columns.start.min(column)..columns.end.max(column + count);
        self.cells += count;
        Ok(())
    }
}

/// A record, as positions in the stream.
struct BiffRecord {
    record_type: u16,
    data: Range<usize>,
    continuations: Vec<Range<usize>>,
}

/// Measures the sheets, and points each of them at an empty sheet so that calamine loads none.
pub(super) fn prepare(stream: &mut [u8]) -> Result<StreamSummary, TableError> {
    let mut sheets = Vec::new();
    let mut string_lengths = Vec::new();
    let mut shared_string_bytes = 0;
    let mut at = 0;
    let globals_eof = loop {
        let start = at;
        let record = next_record(stream, &mut at)?;
        match record.record_type {
            EOF => break start as u32,
            FILE_PASS => return Err(encrypted()),
            BOUND_SHEET => {
                let start = read_u32(&stream[record.data.clone()], 0)?;
                sheets.push(SheetSummary { pointer: record.data.start, start, ..SheetSummary::default() });
                check_sheet_count(sheets.len())?;
            }
            SST => {
                string_lengths = shared_string_lengths(stream, &record).ok_or_else(truncated)?;
                let with_overhead =
                    |length: &u16| u64::from(*length) + size_of::<String>() as u64 + STRING_OVERHEAD_BYTES;
                shared_string_bytes += string_lengths.iter().map(with_overhead).sum::<u64>();
            }
            DEFINED_NAME | EXTERN_SHEET | TAB_IDS => disable(stream, &record),
            _ => {}
        }
    };
    let mut in_stream_order: Vec<&mut SheetSummary> = sheets.iter_mut().collect();
    in_stream_order.shared_sort_by_key(|sheet| sheet.start);
    for sheet in in_stream_order {
        stream[sheet.pointer..][..4].copy_from_slice(&globals_eof.to_le_bytes());
        if sheet.start == 0 {
            // A macro module has no records of its own.
            sheet.start = globals_eof;
            continue;
        }
        if (sheet.start as usize) < at {
            return Err(corrupt("its sheets overlap"));
        }
        at = sheet.start as usize;
        measure_sheet(stream, &mut at, &string_lengths, sheet)?;
    }
    Ok(StreamSummary { sheets, empty_sheet: globals_eof, shared_string_bytes })
}

fn measure_sheet(
    stream: &mut [u8],
    at: &mut usize,
    string_lengths: &[u16],
    sheet: &mut SheetSummary,
) -> Result<(), TableError> {
    let mut empty_results = 0;
    let mut depth = 0_usize;
    loop {
        let record = next_record(stream, at)?;
        let data = &mut stream[record.data.clone()];
        match record.record_type {
            BOF => depth += 1,
            EOF if depth <= 1 => break,
            EOF => depth -= 1,
            // An embedded chart has a substream with cell records of its own.
            _ if depth > 1 => {}
            NUMBER | RK | BOOL_ERR => sheet.add_cells(data, 1)?,
            MUL_RK => sheet.add_cells(data, data.len().saturating_sub(6) as u64 / 6)?,
            LABEL | RICH_LABEL | LABEL_SST => {
                let length = if record.record_type == LABEL_SST {
                    let index = read_u32(data, 6)? as usize;
                    *string_lengths.get(index).ok_or_else(|| corrupt("a cell refers to a missing string"))?
                } else {
                    read_u16(data, 6)?
                };
                sheet.add_cells(data, 1)?;
                sheet.empty_strings += u64::from(length == 0);
                sheet.string_bytes += u64::from(length) + STRING_OVERHEAD_BYTES;
            }
            STRING => {
                // calamine assigns this result to the last formula, or to A1 if there is none.
                if sheet.formulas.total == 0 {
                    return Err(corrupt("a formula result has no formula"));
                }
                sheet.string_bytes +=
                    u64::from(read_u16(data, 0)?) + size_of::<calamine::Cell<calamine::Data>>() as u64;
            }
            FORMULA => {
                sheet.add_cells(data, 1)?;
                let result = data.get(6..14).ok_or_else(truncated)?;
                sheet.formulas.total += 1;
                sheet.formulas.zero += u64::from(result == [0; 8]);
                empty_results += u64::from(matches!(result, [3, .., 0xFF, 0xFF]));
                // Only the result is needed, so the expression's length becomes zero.
                data.get_mut(20..).ok_or_else(truncated)?.fill(0);
            }
            MERGE_CELLS => {
                for range in data.get(2..).unwrap_or_default().as_chunks::<8>().0 {
                    sheet.merged.push([0, 2, 4, 6].map(|at| u16::from_le_bytes([range[at], range[at + 1]])));
                }
                disable(stream, &record);
            }
            DIMENSIONS | SHARED_FORMULA | ARRAY => disable(stream, &record),
            _ => {}
        }
    }
    sheet.empty_strings += empty_results;
    // xlwt saves an empty string as the result of every formula.
    if empty_results == sheet.formulas.total {
        sheet.formulas.without_value = empty_results;
    }
    Ok(())
}

fn disable(stream: &mut [u8], record: &BiffRecord) {
    stream[record.data.start - 4..][..2].copy_from_slice(&IGNORED.to_le_bytes());
}

/// Reads the record at `at` and its continuations, and advances past them.
fn next_record(stream: &[u8], at: &mut usize) -> Result<BiffRecord, TableError> {
    let read_data = |at: &mut usize| {
        let data = *at + 4..*at + 4 + usize::from(read_u16(stream, *at + 2)?);
        *at = data.end;
        if data.end <= stream.len() { Ok(data) } else { Err(truncated()) }
    };
    let record_type = read_u16(stream, *at)?;
    let data = read_data(at)?;
    let mut continuations = Vec::new();
    while stream.get(*at..*at + 2) == Some(&CONTINUE.to_le_bytes()) {
        if continuations.len() == MAX_CONTINUATIONS {
            return Err(corrupt("a record is too long"));
        }
        continuations.push(read_data(at)?);
    }
    Ok(BiffRecord { record_type, data, continuations })
}

/// Returns the number of characters in each shared string ([MS-XLS] 2.5.293), or `None` if one is cut short.
fn shared_string_lengths(stream: &[u8], table: &BiffRecord) -> Option<Vec<u16>> {
    const IS_WIDE: u8 = 1;
    const HAS_PHONETICS: u8 = 4;
    const HAS_RUNS: u8 = 8;
    let mut continuations = table.continuations.iter().map(|range| &stream[range.clone()]);
    let mut data = stream[table.data.clone()].get(8..)?;
    let mut lengths = Vec::new();
    loop {
        if data.is_empty() {
            let Some(next) = continuations.next() else { return Some(lengths) };
            data = next;
        }
        if data.is_empty() {
            lengths.push(0);
            continue;
        }
        let length = read_u16(data.split_off(..2)?, 0).ok()?;
        let mut flags = *data.split_off_first()?;
        let mut trailer = 0;
        if flags & HAS_RUNS != 0 {
            trailer += 4 * u64::from(read_u16(data.split_off(..2)?, 0).ok()?);
        }
        if flags & HAS_PHONETICS != 0 {
            trailer += u64::from(read_u32(data.split_off(..4)?, 0).ok()?);
        }
        let mut remaining = usize::from(length);
        loop {
            let width = 1 + usize::from(flags & IS_WIDE);
            let characters = remaining.min(data.len() / width);
            data = &data[characters * width..];
            remaining -= characters;
            if remaining == 0 {
                break;
            }
            // Each continuation of the text states its character width again.
            data = continuations.next()?;
            flags = *data.split_off_first()?;
        }
        while trailer > data.len() as u64 {
            trailer -= data.len() as u64;
            data = continuations.next()?;
        }
        data = &data[trailer as usize..];
        lengths.push(length);
    }
}

fn read_u16(data: &[u8], at: usize) -> Result<u16, TableError> {
    data.get(at..).and_then(<[u8]>::first_chunk).map(|bytes| u16::from_le_bytes(*bytes)).ok_or_else(truncated)
}

fn read_u32(data: &[u8], at: usize) -> Result<u32, TableError> {
    data.get(at..).and_then(<[u8]>::first_chunk).map(|bytes| u32::from_le_bytes(*bytes)).ok_or_else(truncated)
}

fn truncated() -> TableError {
    corrupt("a record is cut short")
}
