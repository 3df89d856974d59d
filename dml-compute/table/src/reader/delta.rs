//! Delta encoding of CSV text against the chunk that was parsed from it.
//!
//! Each field that is a common spelling of its cell is replaced by a one-byte code, and the result is deflated. The encoder
//! compares every such field with the decoder's output, so a wrong guess about rows or quotes only costs space.

use std::{
    fmt::Write as _,
    io::{self, Read, Write},
};

use arrow_array::RecordBatch;
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};

use crate::values::column::{Cell, ColumnView};

/// The code for the spelling of a cell. No field of valid UTF-8 is a single byte with the highest bit set.
#[derive(Clone, Copy)]
struct Spelling(u8);

impl Spelling {
    const CODE: u8 = 0x80;
    const QUOTED: u8 = 0x40;
    /// A decimal comma, a space before the time, or a capitalized boolean.
    const VARIANT: u8 = 0x20;
    /// The mask for the number of decimals. All ones stand for the shortest spelling.
    const DECIMALS: u8 = 0x1f;
    const CANONICAL: Self = Self(Self::CODE | Self::DECIMALS);

    fn from_code(field: &[u8]) -> Option<Self> {
        if let [code @ Self::CODE..=u8::MAX] = field { Some(Self(*code)) } else { None }
    }

    /// Returns the spellings that a field may have.
    fn candidates(field: &[u8]) -> [Self; 4] {
        let code = if field.starts_with(b"\"") { Self::CODE | Self::QUOTED } else { Self::CODE };
        let digits = field.strip_suffix(b"\"").unwrap_or(field);
        let decimals = digits.iter().rev().position(|byte| matches!(byte, b'.' | b',')).unwrap_or(0);
        let fixed = code | decimals.min(Self::DECIMALS.into()) as u8;
        let shortest = code | Self::DECIMALS;
        [shortest, fixed, shortest | Self::VARIANT, fixed | Self::VARIANT].map(Self)
    }

    /// Replaces the content of `out` with this spelling of `cell`.
    fn write(self, cell: Cell, out: &mut String) {
        out.clear();
        let decimals = self.0 & Self::DECIMALS;
        if let Cell::Float(number) = cell
            && decimals != Self::DECIMALS
        {
            write_fixed(number, decimals.into(), out);
        } else {
            cell.write(out);
        }
        if self.0 & Self::VARIANT != 0 {
            let (from, to) = match cell {
                Cell::DateTime(_) => ('T', " "),
                Cell::Boolean(true) => ('t', "T"),
                Cell::Boolean(false) => ('f', "F"),
                Cell::Float(_) | Cell::Missing | Cell::Integer(_) | Cell::Text(_) | Cell::Date(_) => {
                    ('.', ",")
                }
            };
            if let Some(at) = out.find(from) {
                out.replace_range(at..=at, to);
            }
        }
        if self.0 & Self::QUOTED != 0 {
            if out.contains('"') {
                *out = out.replace('"', "\"\"");
            }
            out.insert(0, '"');
            out.push('"');
        }
    }
}

/// Appends a number with a fixed number of decimals. Up to 15 digits, integer arithmetic is much faster than `write!`.
fn write_fixed(number: f64, decimals: usize, out: &mut String) {
    let scaled = (0..decimals).fold(number.abs(), |scaled, _| 10.0 * scaled);
    if scaled >= 1e15 {
        return write!(out, "{number:.decimals$}").expect("writing to a string");
    }
    let mut buffer = itoa::Buffer::new();
    let digits = buffer.format((scaled + 0.5) as u64);
    let (integer, fraction) = digits.split_at(digits.len().saturating_sub(decimals));
    if number.is_sign_negative() {
        out.push('-');
    }
    out.push_str(if integer.is_empty() { "0" } else { integer });
    if decimals > 0 {
        out.push('.');
        (fraction.len()..decimals).for_each(|_| out.push('0'));
        out.push_str(fraction);
    }
}

/// The correspondence between the fields of a text and the columns of its chunks.
pub(super) struct DeltaCodec {
    pub(super) delimiter: u8,
    /// The index of each column's field.
    pub(super) sources: Vec<usize>,
}

impl DeltaCodec {
    /// Returns `None` if a field or the delimiter could be taken for a code.
    pub(super) fn encode(&self, text: &[u8], chunk: &RecordBatch) -> io::Result<Option<Vec<u8>>> {
        let mut is_ambiguous = !self.delimiter.is_ascii();
        let mut previous = vec![Spelling::CANONICAL; self.fields()];
        let mut spelled = String::new();
        let coded = self.rewrite(text, chunk, |index, field, cell, out| {
            is_ambiguous |= Spelling::from_code(field).is_some();
            let mut fits = |spelling: &Spelling| {
                spelling.write(cell, &mut spelled);
                spelled.as_bytes() == field
            };
            if field.is_empty() || matches!(cell, Cell::Missing) {
                out.extend_from_slice(field);
            } else if fits(&previous[index]) {
                out.push(previous[index].0);
            } else if let Some(spelling) = Spelling::candidates(field).into_iter().find(fits) {
                previous[index] = spelling;
                out.push(spelling.0);
            } else {
                out.extend_from_slice(field);
            }
        });
        if is_ambiguous {
            return Ok(None);
        }
        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::new(2));
        encoder.write_all(&coded)?;
        encoder.finish().map(Some)
    }

    pub(super) fn decode(&self, delta: &[u8], chunk: &RecordBatch) -> io::Result<Vec<u8>> {
        let mut coded = Vec::new();
        DeflateDecoder::new(delta).read_to_end(&mut coded)?;
        let mut spelled = String::new();
        Ok(self.rewrite(&coded, chunk, |_, field, cell, out| match Spelling::from_code(field) {
            Some(spelling) => {
                spelling.write(cell, &mut spelled);
                out.extend_from_slice(spelled.as_bytes());
            }
            None => out.extend_from_slice(field),
        }))
    }

    fn fields(&self) -> usize {
        self.sources.iter().max().map_or(0, |last| last + 1)
    }

    /// Copies the separators of `text`, and calls `write` with the index, the text and the cell of each field.
    fn rewrite(
        &self,
        mut text: &[u8],
        chunk: &RecordBatch,
        mut write: impl FnMut(usize, &[u8], Cell, &mut Vec<u8>),
    ) -> Vec<u8> {
        let mut columns = vec![None; self.fields()];
        for (source, array) in self.sources.iter().zip(chunk.columns()) {
            columns[*source] = ColumnView::new(array);
        }
        let mut out = Vec::new();
        let mut row = 0;
        let mut index = 0;
        loop {
            let (field, rest) = text.split_at(self.field_length(text));
            let column = columns.get(index).copied().flatten().filter(|_| row < chunk.num_rows());
            write(index, field, column.map_or(Cell::Missing, |column| column.cell(row)), &mut out);
            let Some((&separator, rest)) = rest.split_first() else { return out };
            out.push(separator);
            text = rest;
            if separator == self.delimiter {
                index += 1;
            } else if index > 0 || !field.is_empty() {
                row += 1;
                index = 0;
            }
        }
    }

    fn field_length(&self, text: &[u8]) -> usize {
        let is_quoted = text.starts_with(b"\"");
        let mut is_open = false;
        let end = text.iter().position(|&byte| {
            is_open ^= is_quoted && byte == b'"';
            !is_open && (byte == self.delimiter || byte == b'\n' || byte == b'\r')
        });
        end.unwrap_or(text.len())
    }
}

#[cfg(test)]
mod tests {
    use dml_core::rng;

    use super::*;
    use crate::{ReadOptions, TableReader};

    fn parse(csv: &str) -> RecordBatch {
        TableReader::new(ReadOptions::default()).read_batch(csv.as_bytes(), 1 << 24).unwrap().0
    }

    #[test]
    fn common_spellings_take_almost_no_space() {
        let line = |row: u64| {
            let x = 200.0 * rng::uniform(1, row) - 100.0;
            let n = rng::below(2, row, 60);
            let comma = format!("{x:.2}").replace('.', ",");
            let flag = if x > 0.0 { "True" } else { "False" };
            format!("{x};{x:.4};{x:.17};{comma};{n};{flag};2024-03-01 10:{n:02}:00;\"a;\"\"{n}\nb\"\r\n")
        };
        let text: String = (0..2000).map(line).collect();
        let chunk = parse(&format!("a;b;c;d;e;f;g;h\r\n{text}"));
        let codec = DeltaCodec { delimiter: b';', sources: (0..8).collect() };
        let delta = codec.encode(text.as_bytes(), &chunk).unwrap().unwrap();
        assert!(delta.len() < text.len() / 200, "{}", delta.len());
        assert_eq!(codec.decode(&delta, &chunk).unwrap(), text.as_bytes());
    }

    #[test]
    fn any_text_is_restored_even_against_the_wrong_chunk() {
        let chunk = parse("a,b\n1,é\n-0.0,1\n1.5,\",\"\n");
        let codec = DeltaCodec { delimiter: b',', sources: vec![0, 2] };
        let tokens = ["1", "1.0", "-0", "1.50", "é", ",", ",", ",", "\"", "\n", "\r", " "];
        for seed in 0..1000 {
            let text: String = (0..seed % 30).map(|at| tokens[rng::below(seed, at, 12) as usize]).collect();
            let delta = codec.encode(text.as_bytes(), &chunk).unwrap().unwrap();
            assert_eq!(codec.decode(&delta, &chunk).unwrap(), text.as_bytes());
        }
        assert_eq!(codec.encode(b"1,\x9f\n", &chunk).unwrap(), None);
    }
}
