//! Temporary files for input that needs a second pass or random access.

use std::{
    fmt::Debug,
    io::{self, Read, Seek, Write},
    panic::{RefUnwindSafe, UnwindSafe},
};

use arrow_array::RecordBatch;

/// A temporary file, which is removed when it is dropped. The bounds keep the auto traits of the public types that
/// contain one.
pub trait TemporaryFile: Read + Write + Seek + Debug + Send + Sync + UnwindSafe + RefUnwindSafe {}

impl<T: Read + Write + Seek + Debug + Send + Sync + UnwindSafe + RefUnwindSafe> TemporaryFile for T {}

/// A place for temporary files. See [`TableReader::with_temporary_storage`](crate::TableReader::with_temporary_storage).
pub trait TemporaryStorage: Debug + Send + Sync + RefUnwindSafe {
    /// Returns an empty file. Any error is reported when the file is used.
    fn create(&self) -> Box<dyn TemporaryFile>;

    /// Returns the size beyond which a file that has reached a length would overflow into remote storage.
    #[doc(hidden)]
    fn local_bytes(&self, _length: u64) -> u64 {
        u64::MAX
    }
}

/// A function that reads a chunk back from the sink that stored it.
#[doc(hidden)]
pub type StoredChunk = Box<dyn Fn() -> io::Result<RecordBatch> + Send>;

/// Files in `TMPDIR`. Small ones stay in memory, so that small requests touch no disk.
#[derive(Debug)]
pub(crate) struct LocalStorage;

const MAX_IN_MEMORY_BYTES: usize = 1 << 20;

impl TemporaryStorage for LocalStorage {
    fn create(&self) -> Box<dyn TemporaryFile> {
        Box::new(tempfile::SpooledTempFile::new(MAX_IN_MEMORY_BYTES))
    }
}
