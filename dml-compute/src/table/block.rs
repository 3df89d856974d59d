//! A block of whole records, read on its own. First it is split into values: in place if it is ordinary, else as [`RecordReader`]
//! reads it. Then each column is read by a loop of its own, in which no value waits for the one before.

use std::{borrow::Cow, ops::Range};

use arrow_array::ArrayRef;
use dml_core::ColumnType;

use super::{
    column::{ColumnBuilder, ConversionError},
    error::TableError,
    number::{BATCH_SIZE, NumberParser},
    records::{RecordReader, is_blank_line},
    structural_index::{StructuralIndex, build_index},
};

/// The values of a block, by row and column.
pub(super) struct CsvBlock<'a> {
    /// Each value, in quotes if it had some, and one byte after it. A carriage return at the end of a row does not count.
    text: Cow<'a, str>,
    /// Where each value begins, row after row; and where one more would.
    starts: Vec<u32>,
    width: usize,
    /// Of each column, whether there are neither quotes nor carriage returns to take off.
    is_bare: Vec<bool>,
    pub(super) rows: Vec<RowPosition>,
    pub(super) extent: BlockExtent,
}

/// Where in its block a row is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RowPosition {
    /// The line that it begins on, counted from 1.
    pub(super) line: u64,
    /// How many bytes there are up to its end.
    pub(super) end: u64,
}

/// How much a block holds.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlockExtent {
    pub(super) bytes: u64,
    pub(super) rows: u64,
    /// Blank ones included.
    pub(super) lines: u64,
}

impl BlockExtent {
    pub(super) fn add(&mut self, other: Self) {
        self.bytes += other.bytes;
        self.rows += other.rows;
        self.lines += other.lines;
    }
}

impl<'a> CsvBlock<'a> {
    /// Splits a block. The head was read up to the end of the header; `before` is what lies between it and the block, and
    /// makes a difference to the places of errors alone.
    pub(super) fn split(
        head: &RecordReader,
        before: BlockExtent,
        bytes: &'a [u8],
    ) -> Result<Self, TableError> {
        Self::in_place(head, bytes).map_or_else(|| Self::copied(head, before, bytes), Ok)
    }

    /// None unless each line is a sound row, and quotes stand at both ends of values alone.
    fn in_place(head: &RecordReader, bytes: &'a [u8]) -> Option<Self> {
        let text = std::str::from_utf8(bytes).ok()?;
        let (width, delimiter) = (head.names().len(), head.delimiter());
        let StructuralIndex { starts, lines, mut quotes } = build_index(bytes, delimiter);
        if starts.len() != lines * width + 1 {
            return None;
        }
        let longest = head.limits().max_field_bytes.min(head.limits().max_record_bytes);
        let (mut rows, mut is_bare) = (Vec::with_capacity(lines), vec![true; width]);
        for row in 0..lines {
            let (start, end) = (starts[row * width] as usize, starts[(row + 1) * width] as usize);
            let line = bytes[start..end].strip_suffix(b"\n")?;
            let values = line.strip_suffix(b"\r").unwrap_or(line);
            if line.len() > longest || is_blank_line(values, Some(delimiter)) {
                return None;
            }
            is_bare[width - 1] &= values.len() == line.len();
            rows.push(RowPosition { line: row as u64 + 1, end: end as u64 });
        }
        let extent = BlockExtent { bytes: bytes.len() as u64, rows: lines as u64, lines: lines as u64 };
        let mut block = Self { text: text.into(), starts, width, is_bare, rows, extent };
        for column in 0..width {
            if quotes > 0 {
                let quoted = (0..lines).filter(|row| block.span(*row, column).1).count();
                block.is_bare[column] &= quoted == 0;
                quotes -= 2 * quoted;
            }
        }
        (quotes == 0).then_some(block)
    }

    fn copied(head: &RecordReader, before: BlockExtent, mut bytes: &[u8]) -> Result<Self, TableError> {
        let mut records = head.resume_at(before.rows, before.lines);
        let (first_line, width) = (records.lines(), head.names().len());
        let (mut text, mut starts, mut rows) = (String::with_capacity(bytes.len()), vec![0], Vec::new());
        while let Some(found) = records.advance(&mut bytes)? {
            for (column, (value, is_quoted)) in records.record(found).fields().enumerate() {
                text.extend(is_quoted.then_some('"'));
                text.push_str(value);
                text.extend(is_quoted.then_some('"'));
                // So that one with which a value ends is not taken off.
                text.extend((column + 1 == width).then_some('\r'));
                text.push('\n');
                starts.push(u32::try_from(text.len()).expect("a record is far below 4 GiB"));
            }
            rows.push(RowPosition { line: records.line() - first_line, end: records.consumed() });
        }
        let lines = records.lines() - first_line;
        let extent = BlockExtent { bytes: records.consumed(), rows: rows.len() as u64, lines };
        Ok(Self { text: text.into(), starts, width, is_bare: vec![false; width], rows, extent })
    }

    /// A column in a type, or the first row that does not fit. `other` is told the row and the text of each value that
    /// fits, and is no plain number of that type.
    pub(super) fn column(
        &self,
        column: usize,
        kind: ColumnType,
        run: &mut NumberParser,
        mut other: impl FnMut(usize, &str),
    ) -> Result<ArrayRef, (usize, ConversionError)> {
        let mut builder = ColumnBuilder::with_capacity(kind, self.rows.len());
        for rows in self.runs() {
            let numbers = self.numbers(rows.clone(), column, kind, run);
            if numbers.iter().fold(true, |all, number| all & !number.is_nan()) {
                builder.push_numbers(numbers);
                continue;
            }
            let mut taken = 0;
            for (at, row) in rows.enumerate().filter(|(at, _)| numbers[*at].is_nan()) {
                builder.push_numbers(&numbers[taken..at]);
                let (text, is_quoted) = self.value(row, column);
                builder.push_field(text, is_quoted).map_err(|misfit| (row, misfit))?;
                other(row, text);
                taken = at + 1;
            }
            builder.push_numbers(&numbers[taken..]);
        }
        Ok(builder.finish())
    }

    /// All rows, as many at a time as are read together.
    pub(super) fn runs(&self) -> impl Iterator<Item = Range<usize>> {
        (0..self.rows.len()).step_by(BATCH_SIZE).map(|first| first..self.rows.len().min(first + BATCH_SIZE))
    }

    /// The plain numbers of a type in one of [`Self::runs`]; NaN for every other value.
    pub(super) fn numbers<'r>(
        &self,
        rows: Range<usize>,
        column: usize,
        kind: ColumnType,
        run: &'r mut NumberParser,
    ) -> &'r [f64] {
        let (text, whole) = (self.text.as_bytes(), kind == ColumnType::Integer);
        if !kind.is_numeric() {
            &[f64::NAN; BATCH_SIZE][..rows.len()]
        } else if self.is_bare[column] {
            // As `written`, without a check of bounds for each row.
            let starts = &self.starts[rows.start * self.width..=rows.end * self.width];
            let rows = starts.chunks_exact(self.width).zip(starts[1..].chunks_exact(self.width));
            run.parse(text, rows.map(|(row, next)| row[column] as usize..next[column] as usize - 1), whole)
        } else {
            run.parse(text, rows.map(|row| self.span(row, column).0), whole)
        }
    }

    /// A value, and whether it was quoted.
    #[inline(always)]
    pub(super) fn value(&self, row: usize, column: usize) -> (&str, bool) {
        let (span, is_quoted) = self.span(row, column);
        (&self.text[span], is_quoted)
    }

    #[inline(always)]
    fn span(&self, row: usize, column: usize) -> (Range<usize>, bool) {
        let (text, Range { start, mut end }) = (self.text.as_bytes(), self.written(row, column));
        end -= usize::from(column + 1 == self.width && text[start..end].ends_with(b"\r"));
        // The first byte first: it is easier to predict than the length.
        match text[start] == b'"' && text[start + 1..end].ends_with(b"\"") {
            true => (start + 1..end - 1, true),
            false => (start..end, false),
        }
    }

    /// Where a value is with all that is around it.
    #[inline(always)]
    fn written(&self, row: usize, column: usize) -> Range<usize> {
        let at = row * self.width + column;
        self.starts[at] as usize..self.starts[at + 1] as usize - 1
    }
}

#[cfg(test)]
mod tests {
    use std::{fmt::Write, io::Cursor};

    use proptest::prelude::*;

    use super::*;
    use crate::table::{CHUNK_CELLS, Importer, Limits, encode, read_rows_as, read_table};

    fn head(header: &str) -> RecordReader {
        let mut head = RecordReader::new(Limits::default());
        head.advance_header(&mut header.as_bytes()).unwrap();
        head
    }

    /// Says whether it was split in place.
    fn splits_as_records_do(header: &str, text: &str) -> bool {
        let head = head(header);
        let copied = CsvBlock::copied(&head, BlockExtent::default(), text.as_bytes());
        let in_place = CsvBlock::in_place(&head, text.as_bytes());
        if let Some(block) = &in_place {
            let copied = copied.as_ref().unwrap();
            assert_eq!((&block.rows, block.extent), (&copied.rows, copied.extent));
        }
        for block in copied.iter().chain(&in_place) {
            let (mut records, mut rest) = (head.resume_at(0, 0), text.as_bytes());
            for row in 0..block.rows.len() {
                let found = records.advance(&mut rest).unwrap().unwrap();
                let values = (0..block.width).map(|column| block.value(row, column));
                assert!(values.eq(records.record(found).fields()), "row {row} of {text:?}");
            }
        }
        in_place.is_some()
    }

    proptest! {
        #[test]
        fn ordinary_blocks_are_split_in_place(
            text in r#"(([1é ]{0,9}|"[a,]{0,70}"),([1é ]{0,9}|"[a,\r]{0,9}")\r?\n){1,20}"#,
        ) {
            prop_assert!(splits_as_records_do("a,b\n", &text));
        }
    }

    #[test]
    fn every_short_block_has_the_values_of_its_records() {
        const SIGNS: [&str; 7] = ["", "a", ",", "\"", "\r", "\n", " "];
        for number in 0..SIGNS.len().pow(7) {
            let sign = |place| SIGNS[number / SIGNS.len().pow(place) % SIGNS.len()];
            let text: String = (0..7).map(sign).chain(["\n"]).collect();
            splits_as_records_do("a\n", &text);
            splits_as_records_do("a,b\n", &text);
        }
    }

    /// Rows over many blocks, some of them with quotes, blank lines, carriage returns and all types.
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

    fn chunks(text: &str, piece: usize, threads: usize) -> Result<Vec<Vec<u8>>, TableError> {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
        pool.install(|| {
            let mut importer = Importer::new(tempfile::tempfile()?, Limits::default());
            let mut chunks = Vec::new();
            for piece in text.as_bytes().chunks(piece) {
                chunks.extend(importer.push(piece)?.iter().map(encode));
            }
            let mut typed = importer.finish()?;
            chunks.truncate(typed.reusable_chunks());
            typed.by_ref().try_for_each(|chunk| chunk.map(|chunk| chunks.push(encode(&chunk))))?;
            chunks.push(format!("{:?}", typed.columns()).into_bytes());
            Ok(chunks)
        })
    }

    #[test]
    fn threads_and_pieces_make_no_difference() {
        let text = table(300_000);
        let whole = chunks(&text, text.len(), 1).unwrap();
        assert_eq!(whole.len(), 3, "two chunks and the statistics");
        assert!(whole == chunks(&text, 1 << 16, 3).unwrap());
        assert!(whole == chunks(&text, 999_983, 8).unwrap());
    }

    /// Chunks are made before all types are known; whatever comes, they are those of a reader that knows them from the
    /// start.
    #[test]
    fn types_that_show_late_are_those_of_the_whole_table() {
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
        // The value that comes late, and whether the chunks that were made before it stand.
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
        for (column, value, stands) in cases {
            let text = with(column, value);
            let mut importer = Importer::new(tempfile::tempfile().unwrap(), Limits::default());
            let mut chunks = Vec::new();
            for piece in text.as_bytes().chunks(1 << 20) {
                chunks.extend(importer.push(piece).unwrap());
            }
            assert!(!chunks.is_empty(), "some are made early");
            let mut typed = importer.finish().unwrap();
            assert_eq!(typed.reusable_chunks() > 0, stands, "column {column}, '{value}'");
            chunks.truncate(typed.reusable_chunks());
            typed.by_ref().for_each(|chunk| chunks.push(chunk.unwrap()));
            let whole = read_rows_as(text.as_bytes(), &Limits::default(), typed.types()).unwrap();
            let mut at = 0;
            for chunk in &chunks {
                assert!(*chunk == whole.slice(at, chunk.num_rows()), "column {column}, '{value}'");
                at += chunk.num_rows();
            }
            assert_eq!(at, 400_000);
            let mut file = Cursor::new(format!("before{}", text.trim_end()));
            file.set_position(6);
            let (again, columns) = read_table(file, Limits::default()).unwrap();
            assert!(again == chunks && columns == typed.columns(), "column {column}, '{value}'");
        }
    }

    #[test]
    fn blank_lines_after_the_last_whole_chunk_make_no_other() {
        let text = format!("a,b\n{}\n\n", "1,2\n".repeat(CHUNK_CELLS / 2));
        assert_eq!(read_table(Cursor::new(text), Limits::default()).unwrap().0.len(), 1);
    }

    #[test]
    fn errors_in_late_blocks_have_their_place() {
        let good = table(200_000);
        let lines = good.matches('\n').count();
        for (bad, place) in [
            ("1,2,3\n", "has 3 value(s) where the header has 4"),
            ("1,2,\"3\n,4", ", column 'word': a double quote is opened and never closed"),
            ("1e999,2,3,4\n", ", column 'number': 1e999 is not a finite number"),
        ] {
            let text = format!("{good}{bad}");
            let error = chunks(&text, 1 << 17, 4).unwrap_err().to_string();
            assert!(error.starts_with(&format!("row 200001 (line {})", lines + 1)), "{error}");
            assert!(error.contains(place), "{error}");
        }
    }
}
