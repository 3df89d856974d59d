//! Bounds-checked access to FlatBuffers by field number, which the `flatbuffers` crate offers only to unsafe code.

use std::cell::Cell;

use super::Result;
use crate::{ImportError, error::check_limit, model::MAX_INPUTS};

pub(super) struct Buffer<'a> {
    bytes: &'a [u8],
    /// How many more bytes of vectors may be read. Tables can share a vector, so a small file could fill the memory.
    budget: Cell<usize>,
}

#[derive(Clone, Copy)]
pub(super) struct Table<'a> {
    buffer: &'a Buffer<'a>,
    start: usize,
}

fn out_of_bounds() -> ImportError {
    ImportError::corrupt("an offset points outside the file")
}

impl<'a> Buffer<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { bytes, budget: Cell::new(bytes.len().saturating_mul(2)) }
    }

    pub(super) fn root(&'a self) -> Result<Table<'a>> {
        Ok(Table { buffer: self, start: self.follow(0)? })
    }

    fn read<const N: usize>(&self, at: usize) -> Result<[u8; N]> {
        self.bytes.get(at..).and_then(<[u8]>::first_chunk).copied().ok_or_else(out_of_bounds)
    }

    fn follow(&self, at: usize) -> Result<usize> {
        Ok(at.saturating_add(index(self.read(at)?)))
    }
}

impl<'a> Table<'a> {
    fn position(self, field: usize) -> Result<Option<usize>> {
        let distance = i32::from_le_bytes(self.buffer.read(self.start)?);
        let vtable = usize::try_from(self.start as i64 - i64::from(distance)).map_err(|_| out_of_bounds())?;
        let entry = 4 + 2 * field;
        if entry >= usize::from(u16::from_le_bytes(self.buffer.read(vtable)?)) {
            return Ok(None);
        }
        let offset = usize::from(u16::from_le_bytes(self.buffer.read(vtable + entry)?));
        Ok((offset != 0).then_some(self.start + offset))
    }

    /// Returns a scalar, or `None` if it has its default value.
    pub(super) fn scalar<const N: usize>(self, field: usize) -> Result<Option<[u8; N]>> {
        self.position(field)?.map(|at| self.buffer.read(at)).transpose()
    }

    pub(super) fn table(self, field: usize) -> Result<Self> {
        let at = self.position(field)?.ok_or_else(|| ImportError::corrupt("a required table is absent"))?;
        Ok(Self { start: self.buffer.follow(at)?, ..self })
    }

    /// Returns a vector with elements of `N` bytes. An absent vector is empty.
    pub(super) fn vector<const N: usize>(self, field: usize) -> Result<&'a [[u8; N]]> {
        let Some(at) = self.position(field)? else { return Ok(&[]) };
        let start = self.buffer.follow(at)?;
        let count = index(self.buffer.read(start)?);
        let elements = self.buffer.bytes[start + 4..].as_chunks().0.get(..count).ok_or_else(out_of_bounds)?;
        let budget = self.buffer.budget.get().checked_sub(count * N);
        self.buffer.budget.set(budget.ok_or_else(|| ImportError::corrupt("its arrays overlap"))?);
        Ok(elements)
    }

    pub(super) fn list<const N: usize, T>(self, field: usize, decode: fn([u8; N]) -> T) -> Result<Vec<T>> {
        Ok(self.vector(field)?.iter().copied().map(decode).collect())
    }

    pub(super) fn bytes(self, field: usize) -> Result<&'a [u8]> {
        Ok(self.vector::<1>(field)?.as_flattened())
    }

    pub(super) fn string(self, field: usize) -> Result<&'a str> {
        str::from_utf8(self.bytes(field)?).map_err(ImportError::corrupt)
    }

    pub(super) fn tables(self, field: usize) -> Result<Vec<Self>> {
        let Some(at) = self.position(field)? else { return Ok(Vec::new()) };
        let count = self.vector::<4>(field)?.len();
        check_limit(count, MAX_INPUTS, "features or metadata entries")?;
        let first = self.buffer.follow(at)? + 4;
        (0..count).map(|nth| Ok(Self { start: self.buffer.follow(first + 4 * nth)?, ..self })).collect()
    }
}

/// Decodes an index or a count. A negative one becomes too large to pass a bounds check.
pub(super) fn index(bytes: [u8; 4]) -> usize {
    u32::from_le_bytes(bytes) as usize
}
