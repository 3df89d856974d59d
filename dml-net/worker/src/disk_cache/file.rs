//! A temporary file of checked extents, within a budget that all such files share.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
};

use dml_core::Digest;

/// Extents begin at multiples of this, so that a freed one suits another of about its size.
const ALIGNMENT: u64 = 4096;

/// The bytes that the files may have, and have.
#[derive(Default)]
pub(super) struct Budget {
    pub(super) limit: u64,
    pub(super) used: AtomicU64,
}

/// A file without a name. No other user can open it, and the system removes it however the process ends.
pub(super) struct CacheFile {
    state: Mutex<FileState>,
    budget: Arc<Budget>,
}

struct FileState {
    file: File,
    len: u64,
    /// The unused parts, in order and without adjacent ones.
    free: Vec<Range<u64>>,
}

/// Bytes in a [`CacheFile`]. Dropping it frees their place.
pub(super) struct Extent {
    file: Arc<CacheFile>,
    start: u64,
    len: usize,
    digest: Digest,
}

impl CacheFile {
    pub(super) fn new(file: File, budget: Arc<Budget>) -> Arc<Self> {
        Arc::new(Self { state: Mutex::new(FileState { file, len: 0, free: Vec::new() }), budget })
    }

    /// Stores bytes whose digest is `digest`. Fails with [`io::ErrorKind::QuotaExceeded`] if the budget is used up.
    pub(super) fn write(self: &Arc<Self>, bytes: &[u8], digest: Digest) -> io::Result<Extent> {
        let start = self.allocate(allocated(bytes.len()))?;
        let extent = Extent { file: self.clone(), start, len: bytes.len(), digest };
        let written = {
            let mut state = self.lock();
            state.file.seek(SeekFrom::Start(start)).and_then(|_| state.file.write_all(bytes))
        };
        written.map(|()| extent)
    }

    fn allocate(&self, len: u64) -> io::Result<u64> {
        let mut state = self.lock();
        if let Some(index) = state.free.iter().position(|free| free.end - free.start >= len) {
            let start = state.free[index].start;
            state.free[index].start += len;
            if state.free[index].is_empty() {
                state.free.remove(index);
            }
            return Ok(start);
        }
        let grow = |used: u64| Some(used + len).filter(|used| *used <= self.budget.limit);
        self.budget
            .used
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, grow)
            .map_err(|_| io::ErrorKind::QuotaExceeded)?;
        state.len += len;
        Ok(state.len - len)
    }

    fn lock(&self) -> MutexGuard<'_, FileState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for CacheFile {
    fn drop(&mut self) {
        self.budget.used.fetch_sub(self.lock().len, Ordering::Relaxed);
    }
}

impl Extent {
    /// Reads the bytes, and checks them against their digest.
    pub(super) fn read(&self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::with_capacity(self.len);
        {
            let mut state = self.file.lock();
            state.file.seek(SeekFrom::Start(self.start))?;
            (&mut state.file).take(self.len as u64).read_to_end(&mut bytes)?;
        }
        match Digest::of(&bytes) == self.digest {
            true => Ok(bytes),
            false => Err(io::Error::new(
                io::ErrorKind::InvalidData,
                "the disk returned other bytes than it was given",
            )),
        }
    }
}

impl Drop for Extent {
    fn drop(&mut self) {
        let mut freed = self.start..self.start + allocated(self.len);
        let free = &mut self.file.lock().free;
        let mut index = free.partition_point(|other| other.start < freed.start);
        if free.get(index).is_some_and(|next| next.start == freed.end) {
            freed.end = free.remove(index).end;
        }
        if index > 0 && free[index - 1].end == freed.start {
            index -= 1;
            freed.start = free.remove(index).start;
        }
        free.insert(index, freed);
    }
}

fn allocated(len: usize) -> u64 {
    (len as u64).max(1).next_multiple_of(ALIGNMENT)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(limit: u64) -> (Arc<CacheFile>, Arc<Budget>) {
        let budget = Arc::new(Budget { limit, ..Budget::default() });
        (CacheFile::new(tempfile::tempfile().unwrap(), budget.clone()), budget)
    }

    fn write(file: &Arc<CacheFile>, byte: u8, pages: usize) -> io::Result<Extent> {
        let bytes = vec![byte; pages * ALIGNMENT as usize - 1];
        file.write(&bytes, Digest::of(&bytes))
    }

    #[test]
    fn freed_neighbors_are_reused_within_the_budget() {
        let (file, budget) = file(4 * ALIGNMENT);
        let [first, second, third, last] = [1, 2, 3, 4].map(|byte| write(&file, byte, 1).unwrap());
        assert_eq!(write(&file, 5, 1).err().map(|error| error.kind()), Some(io::ErrorKind::QuotaExceeded));
        drop((first, third, second));
        let large = write(&file, 6, 3).unwrap();
        assert_eq!((large.read().unwrap()[0], last.read().unwrap()[0]), (6, 4));
        drop((file, large, last));
        assert_eq!(budget.used.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn damage_is_detected() {
        let (file, _) = file(u64::MAX);
        let extent = write(&file, 1, 2).unwrap();
        file.lock().file.seek(SeekFrom::Start(100)).unwrap();
        file.lock().file.write_all(&[0]).unwrap();
        assert_eq!(extent.read().unwrap_err().kind(), io::ErrorKind::InvalidData);
    }
}
