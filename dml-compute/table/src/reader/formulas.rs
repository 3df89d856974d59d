//! Strings that are written as formulas, such as `="0042"`, so that a spreadsheet program keeps them as they are.

use std::io::{self, BufRead, Read};

use super::{ReadContext, lookahead::Lookahead};
use crate::{csv::records::DELIMITERS, notes::Note};

/// Number of bytes that are searched for a formula, and the maximum length of one.
const WINDOW_BYTES: usize = 64 << 10;

const BYTE_ORDER_MARK: &[u8] = b"\xEF\xBB\xBF";

/// Returns the input with `"0042"` for each such formula, if its first lines have any.
pub(super) fn unwrap_strings<'a>(
    context: &ReadContext,
    mut input: Lookahead<'a>,
) -> io::Result<Lookahead<'a>> {
    let window = input.peek(WINDOW_BYTES)?;
    if memchr::memmem::find(window, b"=\"").is_none() {
        return Ok(input);
    }
    // A model that was trained on the formulas themselves still needs them.
    let mut known =
        context.reader.expected().flat_map(|column| column.categories.iter().chain([&column.name]));
    let is_unchanged = Unwrapper::default().push(window, &mut Vec::new()) == 0;
    if is_unchanged || known.any(|text| text.starts_with("=\"")) {
        return Ok(input);
    }
    context.note(Note::info("formula-text", "read formulas such as =\"0042\" as their text"));
    Ok(Lookahead::new(UnwrappedLines {
        input,
        unwrapper: Unwrapper::default(),
        output: io::Cursor::default(),
    }))
}

/// The state between the parts of a text.
#[derive(Default)]
struct Unwrapper {
    is_quoted: bool,
    is_within_field: bool,
}

impl Unwrapper {
    /// Appends `text` to `out`, and returns the number of formulas that it replaced.
    fn push(&mut self, mut text: &[u8], out: &mut Vec<u8>) -> usize {
        let mut replaced = 0;
        if let Some(rest) = text.strip_prefix(BYTE_ORDER_MARK) {
            out.extend(BYTE_ORDER_MARK);
            text = rest;
        }
        while let [byte, rest @ ..] = text {
            if !self.is_within_field
                && let Some((string, after)) = formula(text)
            {
                out.extend([b"\"", string, b"\""].concat());
                replaced += 1;
                self.is_within_field = true;
                text = after;
                continue;
            }
            self.is_quoted ^= *byte == b'"';
            self.is_within_field = self.is_quoted || !ends_field(*byte);
            out.push(*byte);
            text = rest;
        }
        replaced
    }
}

fn ends_field(byte: u8) -> bool {
    byte == b'\n' || byte == b'\r' || DELIMITERS.contains(&byte)
}

/// If `text` starts with a field that is `="STRING"`, bare or quoted as CSV, returns the string and the rest.
fn formula(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (start, closing) = match text.strip_prefix(b"\"=\"\"") {
        Some(start) => (start, b"\"\"\"".as_slice()),
        None => (text.strip_prefix(b"=\"")?, b"\"".as_slice()),
    };
    let (string, rest) = start.split_at(memchr::memchr2(b'"', b'\n', start)?);
    let rest = rest.strip_prefix(closing)?;
    rest.first().is_none_or(|byte| ends_field(*byte)).then_some((string, rest))
}

struct UnwrappedLines<'a> {
    input: Lookahead<'a>,
    unwrapper: Unwrapper,
    output: io::Cursor<Vec<u8>>,
}

impl Read for UnwrappedLines<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.output.fill_buf()?.is_empty() {
            // No formula spans lines. A longer line is cut at its last delimiter.
            let window = self.input.peek(WINDOW_BYTES)?;
            let cut =
                memchr::memrchr(b'\n', window).or_else(|| window.iter().rposition(|byte| ends_field(*byte)));
            let length = cut.filter(|_| window.len() == WINDOW_BYTES).map_or(window.len(), |last| last + 1);
            let mut output = Vec::with_capacity(length);
            self.unwrapper.push(&window[..length], &mut output);
            self.input.consume(length);
            self.output = io::Cursor::new(output);
        }
        self.output.read(out)
    }
}
