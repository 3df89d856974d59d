//! Reader adapters that the stages of [`super::TableReader`] share.

use std::io::{self, BufRead, Read};

use crate::error::TableError;

/// Number of bytes that [`BufRead::fill_buf`] reads ahead.
const BUFFER_BYTES: u64 = 64 << 10;

/// A reader whose next bytes can be inspected without consuming them.
pub(super) struct Lookahead<'a> {
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` that have been consumed.
    consumed: usize,
    inner: Box<dyn Read + 'a>,
}

impl<'a> Lookahead<'a> {
    pub(super) fn new(inner: impl Read + 'a) -> Self {
        Self { buffer: Vec::new(), consumed: 0, inner: Box::new(inner) }
    }

    /// Returns the next `length` bytes, or fewer if the input ends first.
    pub(super) fn peek(&mut self, length: usize) -> io::Result<&[u8]> {
        let available = self.buffer.len() - self.consumed;
        if available < length {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            self.inner.by_ref().take((length - available) as u64).read_to_end(&mut self.buffer)?;
        }
        let rest = &self.buffer[self.consumed..];
        Ok(&rest[..rest.len().min(length)])
    }

    /// Puts back the bytes that were read last.
    pub(super) fn unread(&mut self, bytes: &[u8]) {
        self.buffer.splice(..self.consumed, bytes.iter().copied());
        self.consumed = 0;
    }
}

impl Read for Lookahead<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.consumed == self.buffer.len() {
            return self.inner.read(out);
        }
        let count = (&self.buffer[self.consumed..]).read(out)?;
        self.consumed += count;
        Ok(count)
    }
}

impl BufRead for Lookahead<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        if self.consumed == self.buffer.len() {
            self.peek(BUFFER_BYTES as usize)?;
        }
        Ok(&self.buffer[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        self.consumed += amount;
    }
}

/// A reader that reports the length of each read to a callback, which may end the reading with an error.
pub(super) struct Counted<R, F> {
    inner: R,
    on_read: F,
}

impl<R: Read, F: FnMut(u64) -> Result<(), TableError>> Counted<R, F> {
    pub(super) fn new(inner: R, on_read: F) -> Self {
        Self { inner, on_read }
    }
}

impl<R: Read, F: FnMut(u64) -> Result<(), TableError>> Read for Counted<R, F> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(out)?;
        (self.on_read)(count as u64).map_err(TableError::into_io)?;
        Ok(count)
    }
}
