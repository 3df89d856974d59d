//! A directory of log files, locked by one process.

use std::{
    fs::{self, File, TryLockError},
    io::{self, Read, Seek, Write},
    path::{Path, PathBuf},
};

use dml_net_protocol::random::random;
use dml_store::private;

use super::journal::{LogId, Position, Segment};

/// The file that a process locks. It also holds the log's ID.
const LOCK: &str = "log.lock";

/// A directory that this process has locked for its log files. See [`LogBuffer::write_to`](super::LogBuffer::write_to).
#[derive(Debug)]
pub struct LogDirectory {
    pub(super) path: PathBuf,
    pub(super) id: LogId,
    /// The files of earlier runs, oldest first.
    pub(super) segments: Vec<Segment>,
    lock: File,
}

impl LogDirectory {
    /// Locks a directory, and creates it if necessary. Files that are not log files are left alone.
    ///
    /// Fails with [`io::ErrorKind::WouldBlock`] if another process uses the directory.
    pub fn open(path: impl Into<PathBuf>) -> io::Result<Self> {
        let path = path.into();
        private::create_dir_all(&path)?;
        // Windows can neither lock nor truncate a file that is open for appending.
        let mut lock = private::file_options().create(true).truncate(false).open(path.join(LOCK))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => io::Error::new(io::ErrorKind::WouldBlock, "another process uses it"),
            TryLockError::Error(error) => error,
        })?;
        let mut saved = [0; 16];
        let saved = lock.read_exact(&mut saved).ok().and_then(|()| str::from_utf8(&saved).ok());
        let saved_id = saved.and_then(|digits| LogId::from_str_radix(digits, 16).ok());
        let segments = list_segments(&path)?;
        private::restrict(&path.join(LOCK));
        for segment in &segments {
            private::restrict(&segment_path(&path, segment.start));
        }
        let mut directory = Self { path, id: saved_id.unwrap_or_default(), segments, lock };
        if saved_id.is_none() {
            directory.assign_id();
        }
        Ok(directory)
    }

    /// Deletes the log files of earlier processes.
    pub fn clear(&mut self) -> io::Result<()> {
        for segment in self.segments.drain(..) {
            fs::remove_file(segment_path(&self.path, segment.start))?;
        }
        self.assign_id();
        Ok(())
    }

    fn assign_id(&mut self) {
        self.id = random();
        // On a full disk the ID is not saved, and the next process continues the files under a new one.
        let _ = self
            .lock
            .set_len(0)
            .and_then(|()| self.lock.rewind())
            .and_then(|()| writeln!(self.lock, "{:016x}", self.id));
    }
}

/// Returns the path of the file that begins at `start`. The names sort in the order of the log.
pub(super) fn segment_path(directory: &Path, start: Position) -> PathBuf {
    directory.join(format!("{:013}-{:015}.ndjson", start.run, start.offset))
}

fn list_segments(directory: &Path) -> io::Result<Vec<Segment>> {
    let mut segments = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name();
        let start = name.to_str().and_then(|name| name.strip_suffix(".ndjson")).and_then(Position::parse);
        let Some(start) = start.filter(|start| segment_path(directory, *start) == entry.path()) else {
            continue;
        };
        let metadata = entry.metadata()?;
        if metadata.is_file() {
            segments.push(Segment { start, bytes: metadata.len() });
        }
    }
    segments.sort_by_key(|segment| segment.start);
    Ok(segments)
}
