//! Parsing of one block of complete CSV records, independently of other blocks.
//!
//! The block is first split into fields: in place in the common case, and otherwise through [`RecordReader`].
//! Each column is then parsed in its own loop, which has no data dependency between values.

use std::{borrow::Cow, ops::Range};

use arrow_array::ArrayRef;
use dml_core::ColumnType;
use serde::{Deserialize, Serialize};

use super::{
    format::ColumnFormat,
    number::{BATCH_SIZE, NumberParser},
    records::{RecordReader, is_blank_line},
    structural_index::{StructuralIndex, build_index},
};
use crate::{
    error::TableError,
    values::column::{ColumnBuilder, ConversionError},
};

/// Number of fields at the start of a batch that show whether its integers are mostly single digits.
const SAMPLED_FIELDS: usize = 4;

/// The fields of a block, indexed by row and column.
pub(crate) struct CsvBlock<'a> {
    /// The block as it is in the file.
    pub(crate) source: &'a [u8],
    /// Each field with its quotes, if any, followed by one separator byte. A carriage return at the end of a
    /// row is not part of the field.
    text: Cow<'a, str>,
    /// The start offset of each field in row-major order, followed by the end offset.
    starts: Vec<u32>,
    width: usize,
    /// A flag per column, set if no field has quotes or a carriage return to strip.
    is_bare: Vec<bool>,
    pub(crate) rows: Vec<RowPosition>,
    pub(crate) extent: BlockExtent,
}

/// The position of a row within its block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RowPosition {
    /// The line on which the row starts, counted from 1.
    pub(crate) line: u64,
    /// The line on which it ends.
    pub(crate) last_line: u64,
    /// The byte offset of the end of the row.
    pub(crate) end: u64,
}

/// The size of a block.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BlockExtent {
    pub(crate) bytes: u64,
    pub(crate) rows: u64,
    /// The number of lines, including blank ones.
    pub(crate) lines: u64,
    /// The number of rows that omit named columns.
    pub(crate) short_rows: u64,
}

impl BlockExtent {
    pub(crate) fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.rows += other.rows;
        self.lines += other.lines;
        self.short_rows += other.short_rows;
    }
}

/// The fields of a column that are parsed without the general rules of its format.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FastPaths {
    /// The type of the plain numbers that go through the vectorized parser.
    pub(crate) numbers: Option<ColumnType>,
    /// True if the remaining fields are first offered to [`ColumnBuilder::push_canonical`].
    pub(crate) canonical: bool,
}

impl FastPaths {
    /// Returns all fast paths that a format allows.
    pub(crate) fn of(format: &ColumnFormat) -> Self {
        Self { numbers: format.plain_numbers(), canonical: format.allows_canonical() }
    }
}

impl<'a> CsvBlock<'a> {
    /// Splits a block into fields. `header` is a reader positioned at the end of the header. `before` is the
    /// extent between the header and this block, and only affects error locations.
    pub(crate) fn split(
        header: &RecordReader,
        before: BlockExtent,
        bytes: &'a [u8],
    ) -> Result<Self, TableError> {
        Self::split_in_place(header, bytes).map_or_else(|| Self::split_with_copy(header, before, bytes), Ok)
    }

    /// Splits a block without copying. Returns `None` unless every line is a valid row and quotes occur only
    /// at both ends of a field.
    fn split_in_place(header: &RecordReader, bytes: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let width = header.names().len();
        let delimiter = header.delimiter();
        let StructuralIndex { starts, lines, mut quotes } = build_index(bytes, delimiter);
        if starts.len() != lines * width + 1 {
            return None;
        }
        let max_line_bytes = header.limits().max_field_bytes.min(header.limits().max_record_bytes);
        let mut rows = Vec::with_capacity(lines);
        let mut is_bare = vec![true; width];
        for row in 0..lines {
            let start = starts[row * width] as usize;
            let end = starts[(row + 1) * width] as usize;
            let line = bytes[start..end].strip_suffix(b"\n")?;
            let values = line.strip_suffix(b"\r").unwrap_or(line);
            if line.len() > max_line_bytes || is_blank_line(values, Some(delimiter)) {
                return None;
            }
            is_bare[width - 1] &= values.len() == line.len();
            rows.push(RowPosition { line: row as u64 + 1, last_line: row as u64 + 1, end: end as u64 });
        }
        let extent =
            BlockExtent { bytes: bytes.len() as u64, rows: lines as u64, lines: lines as u64, short_rows: 0 };
        let mut block = Self { source: bytes, text: text.into(), starts, width, is_bare, rows, extent };
        // The index assumed that every quote opens or closes a field. That holds only if the quoted fields
        // account for all quotes.
        for column in 0..width {
            if quotes > 0 {
                let quoted = (0..lines).filter(|row| block.span(*row, column).1).count();
                block.is_bare[column] &= quoted == 0;
                quotes -= 2 * quoted;
            }
        }
        (quotes == 0).then_some(block)
    }

    fn split_with_copy(
        header: &RecordReader,
        before: BlockExtent,
        source: &'a [u8],
    ) -> Result<Self, TableError> {
        let mut bytes = source;
        let mut records = header.resume_at(before.rows, before.lines);
        let first_line = records.lines();
        let width = header.names().len();
        let mut text = String::with_capacity(bytes.len());
        let mut starts = vec![0];
        let mut rows = Vec::new();
        while let Some(found) = records.advance(&mut bytes)? {
            for (column, (value, is_quoted)) in records.record(found).fields().enumerate() {
                text.extend(is_quoted.then_some('"'));
                text.push_str(value);
                text.extend(is_quoted.then_some('"'));
                // `span` strips one carriage return from the last field. Add one, so that a value that really
                // ends in a carriage return keeps it.
                text.extend((column + 1 == width).then_some('\r'));
                text.push('\n');
                starts.push(u32::try_from(text.len()).expect("a record is far below 4 GiB"));
            }
            rows.push(RowPosition {
                line: records.line() - first_line,
                last_line: records.lines() - first_line,
                end: records.consumed(),
            });
        }
        let lines = records.lines() - first_line;
        let extent = BlockExtent {
            bytes: records.consumed(),
            rows: rows.len() as u64,
            lines,
            short_rows: records.short_rows(),
        };
        Ok(Self { source, text: text.into(), starts, width, is_bare: vec![false; width], rows, extent })
    }

    /// Parses a column, or returns the first row that does not convert. Each field that is not read by the vectorized
    /// parser is passed to `on_canonical` or `on_slow_path`, with a flag that is set if it is quoted.
    pub(crate) fn column(
        &self,
        column: usize,
        format: &ColumnFormat,
        fast: FastPaths,
        parser: &mut NumberParser,
        mut on_canonical: impl FnMut(&str, bool),
        mut on_slow_path: impl FnMut(&str, bool),
    ) -> Result<ArrayRef, (usize, ConversionError)> {
        let mut builder = ColumnBuilder::with_capacity(format.r#type, self.rows.len());
        for rows in self.batches() {
            let numbers = self.numbers(rows.clone(), column, fast.numbers, parser);
            if numbers.iter().fold(true, |all, number| all & !number.is_nan()) {
                builder.push_numbers(numbers);
                continue;
            }
            let mut pushed = 0;
            for (at, row) in rows.enumerate().filter(|(at, _)| numbers[*at].is_nan()) {
                builder.push_numbers(&numbers[pushed..at]);
                let (text, is_quoted) = self.value(row, column);
                if fast.canonical && builder.push_canonical(text) {
                    on_canonical(text, is_quoted);
                } else {
                    format.push(&mut builder, text, is_quoted).map_err(|error| (row, error))?;
                    on_slow_path(text, is_quoted);
                }
                pushed = at + 1;
            }
            builder.push_numbers(&numbers[pushed..]);
        }
        Ok(builder.finish())
    }

    /// Returns the row ranges of the batches that [`NumberParser`] parses together.
    pub(crate) fn batches(&self) -> impl Iterator<Item = Range<usize>> {
        (0..self.rows.len()).step_by(BATCH_SIZE).map(|first| first..self.rows.len().min(first + BATCH_SIZE))
    }

    /// Parses the plain numbers of type `plain` in one of [`Self::batches`]. Every other value yields NaN.
    pub(crate) fn numbers<'r>(
        &self,
        rows: Range<usize>,
        column: usize,
        plain: Option<ColumnType>,
        parser: &'r mut NumberParser,
    ) -> &'r [f64] {
        let text = self.text.as_bytes();
        let integers_only = plain == Some(ColumnType::Integer);
        if plain.is_none() {
            &[f64::NAN; BATCH_SIZE][..rows.len()]
        } else if self.is_bare[column] {
            // Equivalent to `raw_span`, but without a bounds check per row.
            let starts = &self.starts[rows.start * self.width..=rows.end * self.width];
            let rows = starts.chunks_exact(self.width).zip(starts[1..].chunks_exact(self.width));
            let spans = rows.map(|(row, next)| row[column] as usize..next[column] as usize - 1);
            match integers_only && spans.clone().take(SAMPLED_FIELDS).all(|span| span.len() == 1) {
                true => parser.parse_digits(text, spans),
                false => parser.parse(text, spans, integers_only),
            }
        } else {
            parser.parse(text, rows.map(|row| self.span(row, column).0), integers_only)
        }
    }

    /// Returns a field's text and whether it was quoted.
    #[inline(always)]
    pub(crate) fn value(&self, row: usize, column: usize) -> (&str, bool) {
        let (span, is_quoted) = self.span(row, column);
        (&self.text[span], is_quoted)
    }

    #[inline(always)]
    fn span(&self, row: usize, column: usize) -> (Range<usize>, bool) {
        let text = self.text.as_bytes();
        let Range { start, mut end } = self.raw_span(row, column);
        end -= usize::from(column + 1 == self.width && text[start..end].ends_with(b"\r"));
        // Test the first byte before the length, because that branch is easier to predict.
        match text[start] == b'"' && text[start + 1..end].ends_with(b"\"") {
            true => (start + 1..end - 1, true),
            false => (start..end, false),
        }
    }

    /// Returns a field's range including any quotes and carriage return.
    #[inline(always)]
    fn raw_span(&self, row: usize, column: usize) -> Range<usize> {
        let at = row * self.width + column;
        self.starts[at] as usize..self.starts[at + 1] as usize - 1
    }
}

#[cfg(test)]
mod tests {
    use std::{fmt::Write, io::Cursor};

    use proptest::prelude::*;

    use super::*;
    use crate::{CHUNK_CELLS, Importer, Limits, encode, read_rows_as, read_table};

    fn header_reader(text: &str) -> RecordReader {
        let mut header = RecordReader::new(Limits::default());
        header.advance_header(&mut text.as_bytes()).unwrap();
        header
    }

    /// Asserts that both ways of splitting agree with `RecordReader`. Returns true if the block was split in
    /// place.
    fn check_split(header: &str, text: &str) -> bool {
        let header = header_reader(header);
        let split_with_copy = CsvBlock::split_with_copy(&header, BlockExtent::default(), text.as_bytes());
        let split_in_place = CsvBlock::split_in_place(&header, text.as_bytes());
        if let Some(block) = &split_in_place {
            let split_with_copy = split_with_copy.as_ref().unwrap();
            assert_eq!((&block.rows, block.extent), (&split_with_copy.rows, split_with_copy.extent));
        }
        for block in split_with_copy.iter().chain(&split_in_place) {
            let mut records = header.resume_at(0, 0);
            let mut rest = text.as_bytes();
            for row in 0..block.rows.len() {
                let found = records.advance(&mut rest).unwrap().unwrap();
                let values = (0..block.width).map(|column| block.value(row, column));
                assert!(values.eq(records.record(found).fields()), "row {row} of {text:?}");
            }
        }
        split_in_place.is_some()
    }

    proptest! {
        #[test]
        fn ordinary_blocks_are_split_in_place(
            text in r#"(([1é ]{0,9}|"[a,]{0,70}"),([1é ]{0,9}|"[a,\r]{0,9}")\r?\n){1,20}"#,
        ) {
            prop_assert!(check_split("a,b\n", &text));
        }
    }

    #[test]
    fn every_short_block_matches_the_record_reader() {
        const SYMBOLS: [&str; 7] = ["", "a", ",", "\"", "\r", "\n", " "];
        for number in 0..SYMBOLS.len().pow(7) {
            let symbol = |position| SYMBOLS[number / SYMBOLS.len().pow(position) % SYMBOLS.len()];
            let text: String = (0..7).map(symbol).chain(["\n"]).collect();
            check_split("a\n", &text);
            check_split("a,b\n", &text);
        }
    }

    /// Returns a table that spans many blocks, with quotes, blank lines, carriage returns and several types.
    fn table(rows: usize) -> String {
        let mut text = "number,mixed,word,day\n".to_owned();
        for row in 0..rows {
            let (ending, quote) = match row % 4096 {
                7 => ("\r\n", ""),
                8 => ("\n \n\r\n", ""),
                9 if row < rows / 2 => ("\n", "\""),
                _ => ("\n", ""),
            };
            let number = row as f64 / 8.0 - 1000.0;
            write!(text, "{number},{row},{quote}w{}{quote},2026-01-{:02}{ending}", row % 9, row % 28 + 1)
                .unwrap();
        }
        text
    }

    fn chunks(text: &str, read_size: usize, threads: usize) -> Result<Vec<Vec<u8>>, TableError> {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
        pool.install(|| {
            let mut importer = Importer::new(tempfile::tempfile()?, Limits::default());
            let mut chunks = Vec::new();
            for input in text.as_bytes().chunks(read_size) {
                chunks.extend(importer.push(input)?.iter().map(encode));
            }
            let mut table = importer.finish()?;
            chunks.truncate(table.reusable_chunks());
            table.by_ref().try_for_each(|chunk| chunk.map(|chunk| chunks.push(encode(&chunk))))?;
            chunks.push(format!("{:?}", table.columns()).into_bytes());
            Ok(chunks)
        })
    }

    #[test]
    fn output_is_independent_of_threads_and_read_size() {
        let text = table(300_000);
        let expected = chunks(&text, text.len(), 1).unwrap();
        assert_eq!(expected.len(), 3, "two chunks and the statistics");
        assert!(expected == chunks(&text, 1 << 16, 3).unwrap());
        assert!(expected == chunks(&text, 999_983, 8).unwrap());
    }

    /// Chunks are built before the types are final. The result must equal that of a reader that knows the
    /// types in advance.
    #[test]
    fn late_type_changes_apply_to_the_whole_table() {
        let with = |column: usize, value: &str| {
            let mut text = "whole,point,none,word,flag,day\n".to_owned();
            for row in 0..400_000 {
                let mut values = ["12", "0.5", "", "ab", "true", "2026-01-31"];
                if row == 390_000 {
                    values[column] = value;
                }
                writeln!(text, "{}", values.join(",")).unwrap();
            }
            text
        };
        // The column, the late value, and whether the chunks built before it stay valid.
        let cases = [
            (0, "-7", true),
            (0, "", true),
            (0, "2.0", false),
            (0, "007", false),
            (0, "99999999999999999999", false),
            (1, "3", true),
            (1, "-17", true),
            (1, "x", false),
            (2, "1", false),
            (2, "NA", true),
            (3, "1", true),
            (4, "1", false),
            (5, "2026-01-31T10:00:00", false),
            (5, "", true),
        ];
        for (column, value, reusable) in cases {
            let text = with(column, value);
            let mut importer = Importer::new(tempfile::tempfile().unwrap(), Limits::default());
            let mut chunks = Vec::new();
            for input in text.as_bytes().chunks(1 << 20) {
                chunks.extend(importer.push(input).unwrap());
            }
            assert!(!chunks.is_empty(), "some chunks are built early");
            let mut table = importer.finish().unwrap();
            assert_eq!(table.reusable_chunks() > 0, reusable, "column {column}, '{value}'");
            chunks.truncate(table.reusable_chunks());
            table.by_ref().for_each(|chunk| chunks.push(chunk.unwrap()));
            let expected = read_rows_as(text.as_bytes(), &Limits::default(), table.types()).unwrap();
            let mut at = 0;
            for chunk in &chunks {
                assert!(*chunk == expected.slice(at, chunk.num_rows()), "column {column}, '{value}'");
                at += chunk.num_rows();
            }
            assert_eq!(at, 400_000);
            let mut file = Cursor::new(format!("before{}", text.trim_end()));
            file.set_position(6);
            let (again, columns) = read_table(file, Limits::default()).unwrap();
            assert!(again == chunks && columns == table.columns(), "column {column}, '{value}'");
        }
    }

    #[test]
    fn trailing_blank_lines_do_not_create_a_chunk() {
        let text = format!("a,b\n{}\n\n", "1,2\n".repeat(CHUNK_CELLS / 2));
        assert_eq!(read_table(Cursor::new(text), Limits::default()).unwrap().0.len(), 1);
    }

    #[test]
    fn errors_in_late_blocks_report_their_location() {
        let good = table(200_000);
        let lines = good.matches('\n').count();
        for (bad, message) in [
            ("1,2,3\n", "has 3 value(s) where the header has 4"),
            ("1,2,\"3\n,4", ", column 'word': a double quote is opened and never closed"),
        ] {
            let text = format!("{good}{bad}");
            let error = chunks(&text, 1 << 17, 4).unwrap_err().to_string();
            assert!(error.starts_with(&format!("row 200001 (line {})", lines + 1)), "{error}");
            assert!(error.contains(message), "{error}");
        }
    }
}
