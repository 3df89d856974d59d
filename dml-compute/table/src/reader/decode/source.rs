//! The text of a table's rows, for any number of passes.
//!
//! The first pass reads the input as it arrives. Later ones read a file again, or else a temporary copy.

use std::{
    fs::File,
    io::{Read, Seek, SeekFrom},
};

use flate2::Crc;

use super::scan::{Scanner, Visitor};
use crate::{
    TableError,
    reader::{
        ReadContext,
        container::{self, Content},
        footer,
        layout::Layout,
        lookahead::Lookahead,
        text::BUFFER_BYTES,
    },
    storage::temporary::TemporaryFile,
};

/// Receives the next bytes of the rows.
type Consumer<'a> = dyn FnMut(&[u8]) -> Result<(), TableError> + 'a;

/// Passes all bytes of the rows to its argument.
type Producer<'a> = Box<dyn FnOnce(&mut Consumer) -> Result<(), TableError> + 'a>;

/// An input that can be read again.
#[derive(Clone, Copy)]
pub(in crate::reader) struct InputFile<'a> {
    pub(in crate::reader) file: &'a File,
    /// The offset at which the table starts.
    pub(in crate::reader) start: u64,
}

/// The place from which later passes read.
enum Replay<'a> {
    /// The input, and the checksum of its rows in the first pass.
    File(InputFile<'a>, Crc),
    Copy(Box<dyn TemporaryFile>),
}

pub(in crate::reader) struct RowSource<'a> {
    context: &'a ReadContext<'a>,
    layout: &'a Layout,
    /// `None` after the first pass.
    input: Option<Producer<'a>>,
    replay: Replay<'a>,
}

impl<'a> RowSource<'a> {
    pub(in crate::reader) fn new(context: &'a ReadContext, layout: &'a Layout, input: Producer<'a>) -> Self {
        let file = context.file.filter(|_| context.is_plain_text.get());
        let replay = match file {
            Some(file) => Replay::File(file, Crc::new()),
            None => Replay::Copy(context.temporary_file()),
        };
        Self { context, layout, input: Some(input), replay }
    }

    /// Visits the rows from the first, until `visit` returns false.
    pub(super) fn scan(&mut self, visit: &mut Visitor) -> Result<(), TableError> {
        let mut scanner = Scanner::new(self.layout.record_reader(self.context.limits), visit);
        match (self.input.take(), &mut self.replay) {
            // The first pass reads to the end in any case, because an error in the input precedes any in its rows.
            (Some(input), replay) => input(&mut |bytes| {
                match replay {
                    Replay::File(_, checksum) => checksum.update(bytes),
                    Replay::Copy(copy) => copy.write_all(bytes)?,
                }
                scanner.push(bytes);
                Ok(())
            })?,
            (None, Replay::File(input, checksum)) => {
                match scan_file(self.context, self.layout, *input, checksum.sum(), &mut scanner) {
                    result @ (Ok(()) | Err(TableError::Io(_))) => result?,
                    // The first pass read the same stages without an error.
                    Err(_) => return Err(TableError::FileChanged),
                }
            }
            (None, Replay::Copy(copy)) => {
                copy.rewind()?;
                let mut buffer = Vec::new();
                while scanner.is_active() && copy.take(BUFFER_BYTES as u64).read_to_end(&mut buffer)? > 0 {
                    scanner.push(&buffer);
                    buffer.clear();
                }
            }
        }
        scanner.finish()
    }

    /// Reads the input if no pass has, so that its errors are found.
    pub(super) fn drain(&mut self) -> Result<(), TableError> {
        self.input.take().map_or(Ok(()), |input| input(&mut |_| Ok(())))
    }
}

/// Takes a file through the same stages again. It ends where it did in `first`, even if it has grown since.
fn scan_file(
    first: &ReadContext,
    first_layout: &Layout,
    mut input: InputFile,
    first_checksum: u32,
    scanner: &mut Scanner,
) -> Result<(), TableError> {
    input.file.seek(SeekFrom::Start(input.start))?;
    let context = ReadContext::new(first.reader);
    let bytes = context.counting_stored(input.file.take(first.stored.get()));
    let Content::Delimited(text, source) = container::open(&context, Lookahead::new(bytes))? else {
        return Err(TableError::FileChanged);
    };
    let (layout, body) = Layout::detect(&context, text, source)?;
    if (&layout.names, layout.delimiter) != (&first_layout.names, first_layout.delimiter) {
        return Err(TableError::FileChanged);
    }
    let mut checksum = Crc::new();
    let read = footer::read_rows(&context, &layout, body, |bytes| {
        checksum.update(bytes);
        scanner.push(bytes);
        // Only an error ends the reading early.
        if scanner.is_active() { Ok(()) } else { Err(TableError::FileChanged) }
    });
    match read {
        _ if !scanner.is_active() => Ok(()),
        Ok(()) if checksum.sum() != first_checksum => Err(TableError::FileChanged),
        read => read,
    }
}
