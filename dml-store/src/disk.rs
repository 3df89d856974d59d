//! The file system interface under [`DiskStore`](crate::DiskStore), which lets tests substitute a simulated disk.

use std::{any::Any, fmt, io, path::PathBuf, sync::Arc, time::Duration};

/// The files and directories under one data directory.
///
/// Paths are relative to the data directory and separated by `/`. The empty path is the directory itself.
///
/// Nothing is durable until it is synced. [`DiskFile::sync`] makes a file's content durable, and [`Disk::sync_dir`] on
/// the parent directory makes its name durable.
pub trait Disk: Send + Sync + 'static {
    /// Returns the full form of `path`, for use in messages.
    fn place(&self, path: &str) -> PathBuf;

    /// Reads a whole file.
    fn read(&self, path: &str) -> io::Result<Vec<u8>>;

    /// Opens an existing file for reading and writing.
    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Creates an empty file, replacing any existing one.
    fn create(&self, path: &str) -> io::Result<Arc<dyn DiskFile>>;

    /// Returns the metadata of `path`, or `None` if it does not exist.
    fn entry(&self, path: &str) -> io::Result<Option<DirEntry>>;

    /// Lists a directory, sorted by name.
    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>>;

    /// Renames a file, replacing any existing file at `to`.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Removes a file.
    fn remove(&self, path: &str) -> io::Result<()>;

    /// Sets a file's modification time to now, which resets its age.
    fn touch(&self, path: &str) -> io::Result<()>;

    /// Creates a directory unless it already exists.
    fn create_dir(&self, path: &str) -> io::Result<()>;

    /// Makes a directory's entries durable, including renames and removals.
    fn sync_dir(&self, path: &str) -> io::Result<()>;

    /// Returns the free and total disk space, or `None` if it is unknown.
    fn room(&self) -> io::Result<Option<DiskSpace>>;

    /// Tries to take an exclusive lock on `path`. Returns `None` if it is already held.
    ///
    /// The lock is released when the returned guard is dropped or the process exits.
    fn lock(&self, path: &str) -> io::Result<Option<Box<dyn Any + Send + Sync>>>;
}

/// A file that is open for random-access reads and writes. The handle stays valid if the file is renamed.
pub trait DiskFile: fmt::Debug + Send + Sync + 'static {
    /// Returns the file's length in bytes.
    fn length(&self) -> io::Result<u64>;

    /// Fills `buffer` with the bytes at `offset`. Fails if the file is too short.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`, extending the file if necessary.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    fn set_length(&self, length: u64) -> io::Result<()>;

    /// Makes the file's content and length durable.
    fn sync(&self) -> io::Result<()>;
}

/// Free and total disk space, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    /// Space available for writing.
    pub free: u64,
    /// Capacity, excluding space that is reserved and unavailable to this user.
    pub total: u64,
}

/// Metadata of a file or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirEntry {
    /// The last component of the path.
    pub name: String,
    /// True for a directory.
    pub is_dir: bool,
    /// Size in bytes.
    pub bytes: u64,
    /// Time since the last write or touch.
    pub age: Duration,
}
