//! Passes an uploaded table to its parser, which blocks.

use std::io::{self, Read};

use bytes::Bytes;
use dml_net_protocol::problem::Problem;
use tokio::sync::mpsc;

use crate::byte_stream::{ByteStream, next_chunk};

/// Number of body chunks queued for the parser: about 2 MiB, which can arrive while a table chunk is built.
const UPLOAD_QUEUE_LEN: usize = 32;

/// A table that is being uploaded.
pub struct TableUpload {
    /// The bytes of the table.
    pub body: BodyReader,
    /// The file's name, if the client sent one.
    pub file_name: Option<String>,
    /// `true` if the media type or the file name indicates JSON.
    pub is_json: bool,
    /// The names and values of the reading options that came with the bytes.
    pub options: Vec<(String, String)>,
}

impl TableUpload {
    /// Starts receiving a table that has no file name and no options.
    pub fn new(bytes: ByteStream, is_json: bool) -> Self {
        Self { body: BodyReader::spawn(bytes), file_name: None, is_json, options: Vec::new() }
    }
}

/// A blocking reader over a request body. An error wraps the [`Problem`] that ended the body.
pub struct BodyReader {
    receiver: mpsc::Receiver<Result<Bytes, Problem>>,
    chunk: Bytes,
    /// Kept so that a parser that reads on cannot mistake a failed upload for a complete one.
    error: Option<Problem>,
}

impl BodyReader {
    /// Creates a reader, and the sender of its bytes.
    pub fn channel() -> (mpsc::Sender<Result<Bytes, Problem>>, Self) {
        let (sender, receiver) = mpsc::channel(UPLOAD_QUEUE_LEN);
        (sender, Self { receiver, chunk: Bytes::new(), error: None })
    }

    /// Receives `bytes` in a background task.
    pub fn spawn(mut bytes: ByteStream) -> Self {
        let (sender, reader) = Self::channel();
        tokio::spawn(async move {
            while let Some(chunk) = next_chunk(&mut bytes).await {
                let is_error = chunk.is_err();
                if sender.send(chunk).await.is_err() || is_error {
                    return;
                }
            }
        });
        reader
    }
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            if let Some(problem) = &self.error {
                return Err(io::Error::other(problem.clone()));
            }
            match self.receiver.blocking_recv() {
                Some(Ok(chunk)) => self.chunk = chunk,
                Some(Err(problem)) => self.error = Some(problem),
                None => return Ok(0),
            }
        }
        let part = self.chunk.split_to(buffer.len().min(self.chunk.len()));
        buffer[..part.len()].copy_from_slice(&part);
        Ok(part.len())
    }
}

/// Strips the format and compression extensions: `houses.csv.gz` becomes `houses`.
pub(super) fn stem(name: &str) -> &str {
    let name = strip_compression_extension(name);
    name.rsplit_once('.').map_or(name, |(stem, _)| stem)
}

/// Strips the compression extension, if any.
fn strip_compression_extension(name: &str) -> &str {
    [".gz", ".zst", ".zstd"].iter().find_map(|extension| name.strip_suffix(extension)).unwrap_or(name)
}

/// Returns `true` if a file's name says that it has one JSON object per line.
pub fn has_ndjson_extension(name: &str) -> bool {
    let name = strip_compression_extension(name);
    name.ends_with(".ndjson") || name.ends_with(".jsonl")
}
