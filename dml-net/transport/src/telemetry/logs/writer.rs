//! The thread that moves log lines from memory to rotating files.

use std::{
    fs::{self, File},
    io::{self, Seek, SeekFrom, Write},
    sync::Arc,
    time::Duration,
};

use dml_store::private;

use super::{
    directory::{LogDirectory, segment_path},
    journal::{Journal, JournalState, Position, Segment},
};

/// Number of files into which the size limit is divided. Rotation frees one of them at a time.
const FILES_PER_LOG: u64 = 16;

/// Maximum number of files. Every run starts a new one, so frequent restarts would otherwise leave very many.
const MAX_FILES: usize = 1000;

/// Delay after a failed write.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Attaches `directory` to the journal and starts the writer.
pub(super) fn spawn(journal: Arc<Journal>, mut directory: LogDirectory, max_bytes: u64) -> io::Result<()> {
    journal.update(|state| {
        if state.has_files() {
            return Err(io::Error::new(io::ErrorKind::AlreadyExists, "the log already has a directory"));
        }
        if let Some(last) = directory.segments.last() {
            state.tail_start.run = state.tail_start.run.max(last.start.run + 1);
        }
        state.id = directory.id;
        state.directory = Some(directory.path.clone());
        state.files = std::mem::take(&mut directory.segments).into();
        Ok(())
    })?;
    let writer = Writer { journal, directory, max_bytes, current: None };
    std::thread::Builder::new().name("log-writer".into()).spawn(|| writer.run()).map(drop)
}

struct Writer {
    journal: Arc<Journal>,
    directory: LogDirectory,
    max_bytes: u64,
    /// The newest file, with the lines that are completely written.
    current: Option<(File, Segment)>,
}

/// Lines to write to one file.
struct WriteBatch {
    start: Position,
    lines: Vec<u8>,
    starts_file: bool,
}

impl Writer {
    fn run(mut self) {
        while let Some(batch) = self.journal.wait_for_lines().map(|state| self.next_batch(&state)) {
            let error = self.write(&batch).err().map(|error| error.to_string());
            let previous =
                self.journal.update(|state| std::mem::replace(&mut state.write_error, error.clone()));
            let Some(error) = error else { continue };
            if previous.is_none() {
                let directory = self.directory.path.display();
                tracing::warn!(%directory, %error, "cannot write the log files; keeping recent lines in memory");
            }
            std::thread::sleep(RETRY_DELAY);
        }
    }

    /// Returns the oldest unwritten lines, as many as fit in the current file or else in a new one.
    fn next_batch(&self, state: &JournalState) -> WriteBatch {
        let file_bytes = self.max_bytes / FILES_PER_LOG;
        let first_line = memchr::memchr(b'\n', &state.tail).map_or(state.tail.len(), |at| at + 1);
        // A file has no holes, so it cannot be continued after lines were dropped from the tail.
        let current = self.current.as_ref().filter(|(_, segment)| segment.end() == state.tail_start);
        let free = current.map(|(_, segment)| file_bytes.saturating_sub(segment.bytes));
        let free = free.filter(|free| *free >= first_line as u64);
        let max_bytes = free.unwrap_or(file_bytes).min(state.tail.len() as u64) as usize;
        let bytes = memchr::memrchr(b'\n', &state.tail[..max_bytes]).map_or(first_line, |at| at + 1);
        let starts_file = free.is_none() && current.is_none_or(|(_, segment)| segment.bytes > 0);
        WriteBatch { start: state.tail_start, lines: state.tail[..bytes].to_vec(), starts_file }
    }

    fn write(&mut self, batch: &WriteBatch) -> io::Result<()> {
        if batch.starts_file {
            self.current = None;
            private::create_dir_all(&self.directory.path)?;
            let path = segment_path(&self.directory.path, batch.start);
            let file = private::file_options().create(true).truncate(true).open(path)?;
            let segment = Segment { start: batch.start, bytes: 0 };
            self.journal.update(|state| state.files.push_back(segment));
            self.current = Some((file, segment));
        }
        self.delete_oldest(batch.lines.len() as u64)?;
        let (file, segment) = self.current.as_mut().expect("a batch starts a file if there is none");
        file.seek(SeekFrom::Start(segment.bytes))?;
        if let Err(error) = file.write_all(&batch.lines) {
            // The lines stay in the tail, so a partial write is undone. Failing that, the retry overwrites it.
            let _ = file.set_len(segment.bytes);
            return Err(error);
        }
        segment.bytes += batch.lines.len() as u64;
        // One update moves the lines, so a search finds each in exactly one place.
        self.journal.update(|state| {
            state.files.pop_back();
            state.files.push_back(*segment);
            state.trim_tail(segment.end());
        });
        Ok(())
    }

    /// Deletes files until `incoming` more bytes fit within the limit. The current file is kept.
    fn delete_oldest(&self, incoming: u64) -> io::Result<()> {
        let oldest_excess = |state: &mut JournalState| {
            let total: u64 = state.files.iter().map(|file| file.bytes).sum();
            let is_over = total + incoming > self.max_bytes || state.files.len() > MAX_FILES;
            state.files.front().copied().filter(|_| is_over && state.files.len() > 1)
        };
        while let Some(oldest) = self.journal.update(oldest_excess) {
            match fs::remove_file(segment_path(&self.directory.path, oldest.start)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                Ok(()) | Err(_) => self.journal.update(|state| state.files.pop_front()),
            };
        }
        Ok(())
    }
}
