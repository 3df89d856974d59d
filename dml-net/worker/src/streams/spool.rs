//! The spool: files with the segments that a stopping worker could not store. The next worker stores them.
//!
//! A file is a line of JSON, followed by the bytes of all chunks. Its rows keep their positions, so storing them twice adds
//! nothing. It names the db nodes that its worker knew, so that it reaches no other cluster.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File},
    io::{self, BufRead, BufReader, BufWriter, Read, Write},
    path::{Path, PathBuf},
    time::Duration,
};

use dml_core::stream::Position;
use serde::{Deserialize, Serialize};
use tempfile::NamedTempFile;
use tokio::{task::spawn_blocking, time::sleep};

use super::{
    Stream, Streams,
    buffer::EncodedSegment,
    chunk::{Columns, EncodedChunk},
};

const FORMAT: u32 = 1;

const EXTENSION: &str = "rows";

/// The interval at which a file is tried while its db nodes are unknown or unavailable.
const RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Serialize, Deserialize)]
struct Header {
    format: u32,
    dbs: BTreeSet<String>,
    segments: Vec<SegmentEntry>,
}

#[derive(Serialize, Deserialize)]
struct SegmentEntry {
    stream: String,
    retention_ms: i64,
    columns: Columns,
    chunks: Vec<ChunkEntry>,
}

#[derive(Serialize, Deserialize)]
struct ChunkEntry {
    bytes: u64,
    rows: u64,
    bounds: (Position, Position),
}

type Segments = Vec<(Stream, EncodedSegment)>;

impl Streams {
    /// Stops storing rows for good, and writes those that remain to a file in `directory`. `dbs` are the IDs of the
    /// cluster's db nodes. A later call replaces the file by one that also has the rows since.
    pub(crate) async fn spool(&self, directory: &Path, dbs: BTreeSet<String>) -> io::Result<()> {
        let writers = self.writers();
        for writer in &writers {
            writer.suspend();
        }
        // This encodes the buffered rows, and then fails at once.
        self.flush(None).await;
        let mut segments = Segments::new();
        for writer in &writers {
            segments
                .extend(writer.unstored().await.into_iter().map(|segment| (writer.stream.clone(), segment)));
        }
        if segments.is_empty() {
            return Ok(());
        }
        if dbs.is_empty() {
            return Err(io::Error::other("this worker has never reached a db node"));
        }
        // This blocks, so that the file is complete before the runtime can end.
        save(&directory.join(format!("{:016x}.{EXTENSION}", self.spool_id)), dbs, &segments)
    }

    /// Stores and removes the files in `directory`, each as soon as `known_dbs` returns one of its db nodes.
    pub(crate) async fn store_spooled(
        &self,
        directory: &Path,
        known_dbs: &(dyn Fn() -> BTreeSet<String> + Sync),
    ) {
        let directory = directory.to_owned();
        let mut files = spawn_blocking(move || list(&directory)).await.unwrap_or_default();
        while !files.is_empty() {
            let known = known_dbs();
            match files.iter().position(|(_, dbs)| !dbs.is_disjoint(&known)) {
                Some(at) => self.store_file(files.swap_remove(at).0).await,
                None => sleep(RETRY_DELAY).await,
            }
        }
    }

    async fn store_file(&self, path: PathBuf) {
        let source = path.clone();
        let loaded = spawn_blocking(move || load(BufReader::new(File::open(source)?))).await;
        let segments = match loaded.unwrap_or_else(|error| Err(error.into())) {
            Ok(segments) => segments,
            Err(error) => return warn_unreadable(&path, &error),
        };
        for (stream, segment) in segments {
            let writer = self.writer(&stream);
            while writer.store(&segment).await.is_err() {
                sleep(RETRY_DELAY).await;
            }
        }
        // A file that remains is only stored again.
        let _ = fs::remove_file(path);
    }
}

fn warn_unreadable(path: &Path, error: &io::Error) {
    // Another worker may share the directory, and have stored the file.
    if error.kind() != io::ErrorKind::NotFound {
        tracing::warn!(%error, file = %path.display(), "cannot read the rows that an earlier worker has left");
    }
}

/// Returns the files with their db nodes.
fn list(directory: &Path) -> Vec<(PathBuf, BTreeSet<String>)> {
    let mut files = Vec::new();
    let paths = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    for path in paths.filter(|path| path.extension().is_some_and(|extension| extension == EXTENSION)) {
        match File::open(&path).and_then(|file| read_header(&mut BufReader::new(file))) {
            Ok(header) => files.push((path, header.dbs)),
            Err(error) => warn_unreadable(&path, &error),
        }
    }
    files
}

/// Replaces a file atomically. Only its owner can read it.
fn save(path: &Path, dbs: BTreeSet<String>, segments: &Segments) -> io::Result<()> {
    let directory = path.parent().expect("the file is in a directory");
    // A parent that is gone, as after `dml leave`, must not come back.
    let builder = &mut DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
    if let Err(error) = builder.create(directory)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }
    let mut file = NamedTempFile::new_in(directory)?;
    encode(BufWriter::new(&mut file), dbs, segments)?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    #[cfg(unix)]
    File::open(directory)?.sync_all()?;
    Ok(())
}

fn encode(mut output: impl Write, dbs: BTreeSet<String>, segments: &Segments) -> io::Result<()> {
    let chunk_entry = |chunk: &EncodedChunk| ChunkEntry {
        bytes: chunk.bytes.len() as u64,
        rows: chunk.rows,
        bounds: chunk.bounds,
    };
    let entries = segments.iter().map(|(stream, segment)| SegmentEntry {
        stream: stream.key.clone(),
        retention_ms: stream.retention_ms,
        columns: segment.columns.clone(),
        chunks: segment.chunks.iter().map(chunk_entry).collect(),
    });
    serde_json::to_writer(&mut output, &Header { format: FORMAT, dbs, segments: entries.collect() })?;
    output.write_all(b"\n")?;
    for chunk in segments.iter().flat_map(|(_, segment)| &segment.chunks) {
        output.write_all(&chunk.bytes)?;
    }
    output.flush()
}

fn read_header(input: &mut impl BufRead) -> io::Result<Header> {
    let mut line = String::new();
    input.read_line(&mut line)?;
    let header: Header = serde_json::from_str(&line)?;
    if header.format != FORMAT {
        return Err(io::Error::other(format!("it has format {}: upgrade this worker", header.format)));
    }
    Ok(header)
}

fn load(mut input: impl BufRead) -> io::Result<Segments> {
    let mut segments = Segments::new();
    for entry in read_header(&mut input)?.segments {
        let mut chunks = Vec::new();
        for ChunkEntry { bytes: length, rows, bounds } in entry.chunks {
            let mut bytes = Vec::new();
            if (&mut input).take(length).read_to_end(&mut bytes)? as u64 != length {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            chunks.push(EncodedChunk { bytes: bytes.into(), rows, bounds });
        }
        let stream = Stream { key: entry.stream, retention_ms: entry.retention_ms, obeys_quota: false };
        segments.push((stream, EncodedSegment::new(entry.columns, chunks)));
    }
    Ok(segments)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FORMAT_1: &[u8] = include_bytes!("../../tests/fixtures/spool-1.rows");

    #[test]
    fn format_1_is_read_and_written() {
        let mut written = Vec::new();
        encode(&mut written, BTreeSet::from(["db-1".into()]), &load(FORMAT_1).unwrap()).unwrap();
        assert_eq!(written, FORMAT_1);
        assert!(load(&FORMAT_1[..FORMAT_1.len() - 1]).is_err());
    }
}
