//! Streams the files below a prefix as the zip archive that a local directory of the same files would become.

use std::{
    collections::VecDeque,
    io::{self, Write},
    sync::mpsc,
};

use bytes::Bytes;
use dml_compute::table::{MAX_FILES, PartsWriter, ReadOptions, choose_files};
use futures_util::{StreamExt, TryStreamExt, stream};

use super::{error::SourceError, resume::Chunks};

/// The content of a file or of an archive. Nothing more is downloaded until `chunks` is polled.
pub(super) struct Content {
    pub(super) bytes: Option<u64>,
    pub(super) chunks: Chunks,
}

/// A file below a prefix.
pub(super) struct Part {
    /// The path after the prefix.
    pub(super) path: String,
    pub(super) content: Content,
}

/// Fails if a prefix has more files than an archive may have.
pub(super) fn check_count(url: &str, files: usize) -> Result<(), SourceError> {
    if files <= MAX_FILES {
        return Ok(());
    }
    let why =
        format!("there are more than {MAX_FILES} files: use a longer prefix, or combine them into fewer");
    Err(SourceError::Unusable { url: url.into(), why })
}

/// Packs the parts. Files that do not belong to the table are listed without their content, so that the reader can
/// report them. The size is that of the other files, without the archive's headers.
pub(super) fn pack(url: &str, mut parts: Vec<Part>, options: &ReadOptions) -> Result<Content, SourceError> {
    let url = url.to_string();
    let unusable = move |why: String| SourceError::Unusable { url: url.clone(), why };
    parts.sort_by(|a, b| a.path.cmp(&b.path));
    let paths: Vec<String> = parts.iter().map(|part| part.path.clone()).collect();
    let mut chosen = choose_files(&paths, options).map_err(|error| unusable(error.to_string()))?;
    chosen.sort_unstable();
    for (index, part) in parts.iter_mut().enumerate() {
        if chosen.binary_search(&index).is_err() {
            part.content = Content { bytes: Some(0), chunks: stream::empty().boxed() };
        }
    }
    let bytes = parts.iter().map(|part| part.content.bytes).sum();
    let (sender, output) = mpsc::channel();
    let archive = Some(PartsWriter::new(ChannelWriter(sender)));
    let packer = Packer { archive, output, current: stream::empty().boxed(), remaining: parts.into() };
    let chunks = stream::try_unfold((packer, unusable), |(mut packer, unusable)| async move {
        let downloaded = packer.current.try_next().await?;
        let written = packer.advance(downloaded).map_err(|error| unusable(error.to_string()))?;
        Ok::<_, SourceError>(written.map(|chunk| (chunk, (packer, unusable))))
    });
    Ok(Content {
        bytes,
        chunks: chunks.try_filter(|chunk: &Bytes| std::future::ready(!chunk.is_empty())).boxed(),
    })
}

struct Packer {
    /// `None` once the archive is complete. It is dropped before `output`, because it writes when it is dropped.
    archive: Option<PartsWriter<ChannelWriter>>,
    output: mpsc::Receiver<Vec<u8>>,
    current: Chunks,
    remaining: VecDeque<Part>,
}

impl Packer {
    /// Takes the next chunk of the current part, or `None` at its end. Returns the next bytes of the archive.
    fn advance(&mut self, chunk: Option<Bytes>) -> io::Result<Option<Bytes>> {
        let Some(archive) = &mut self.archive else { return Ok(None) };
        if let Some(chunk) = chunk {
            archive.append(&chunk)?;
        } else if let Some(part) = self.remaining.pop_front() {
            archive.start_file(&part.path)?;
            self.current = part.content.chunks;
        } else {
            self.current = stream::empty().boxed();
            self.archive.take().map_or(Ok(()), PartsWriter::finish)?;
        }
        Ok(Some(self.output.try_iter().collect::<Vec<_>>().concat().into()))
    }
}

/// Gives access to the output of a writer that owns its destination.
struct ChannelWriter(mpsc::Sender<Vec<u8>>);

impl Write for ChannelWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.send(bytes.to_vec()).map_err(|_| io::ErrorKind::BrokenPipe)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
