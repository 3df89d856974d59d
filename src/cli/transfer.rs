//! Streams bytes to and from the cluster with a progress bar, in bounded memory.

use std::{
    fs::File,
    io::{self, Read, Write},
    path::Path,
};

use bytes::Bytes;
use dml_core::{Digest, id::Digester};
use dml_net::{
    ClientError,
    client::{Body, UploadChunk, busy::BusyRetries},
};
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use http_body_util::BodyExt;
use indicatif::ProgressBar;
use tokio::sync::mpsc;

use crate::cli::{console::Console, error::CliError, progress};

/// Size of each read from the input, in bytes.
pub(crate) const CHUNK_SIZE: usize = 256 << 10;

/// Number of chunks buffered ahead of the network.
const BUFFERED_CHUNKS: usize = 4;

pub(crate) type Chunks = BoxStream<'static, UploadChunk>;

/// Passes `input`, which has `size` bytes if that is known, to `send`.
pub(crate) async fn upload<T, F: Future<Output = Result<T, ClientError>>>(
    console: &Console,
    name: &str,
    input: Box<dyn Read + Send>,
    size: Option<u64>,
    send: impl FnOnce(Chunks) -> F,
) -> Result<T, CliError> {
    let bar = progress::upload(console, name);
    if let Some(size) = size {
        bar.set_length(size);
    }
    let (chunks, mut read_error) = read_chunks(input, bar.clone());
    let uploaded = send(chunks).await;
    bar.finish_and_clear();
    // The server sees a failure to read the input only as a truncated upload.
    if let Ok(error) = read_error.try_recv() {
        return Err(CliError::failed(format!("{name}: {error}")));
    }
    Ok(uploaded?)
}

/// Like [`upload`], for a local file. It is sent again while the worker is busy.
pub(crate) async fn upload_file<T, F: Future<Output = Result<T, ClientError>>>(
    console: &Console,
    path: &Path,
    send: impl Fn(Chunks) -> F,
) -> Result<T, CliError> {
    let mut retries = BusyRetries::default();
    loop {
        let opened = File::open(path).and_then(|file| Ok((file.metadata()?, file)));
        let (metadata, file) = opened.map_err(|error| CliError::file(path, &error))?;
        if metadata.is_dir() {
            return Err(CliError::usage(format!("{} is a directory", path.display()))
                .hint("archive it first, or store its files one by one"));
        }
        let size = metadata.is_file().then_some(metadata.len());
        let uploaded = upload(console, &path.to_string_lossy(), Box::new(file), size, &send).await;
        // A pipe has no size, and cannot be read again.
        let delay = size.and(uploaded.as_ref().err()).and_then(CliError::retry_after);
        if !retries.wait(delay).await {
            return uploaded;
        }
    }
}

/// Writes a response body of `size` bytes to `out`, and fails unless it has this digest.
pub(crate) async fn download(
    console: &Console,
    name: &str,
    mut body: Body,
    (size, digest): (u64, Digest),
    out: &mut impl Write,
) -> Result<(), CliError> {
    let bar = progress::download(console, name, size);
    let mut digester = Digester::default();
    while let Some(frame) = body.frame().await {
        let interrupted =
            |error| CliError::failed(format!("the download of {name} was interrupted: {error}"));
        let Ok(chunk) = frame.map_err(interrupted)?.into_data() else { continue };
        digester.update(&chunk);
        out.write_all(&chunk)?;
        bar.inc(chunk.len() as u64);
    }
    out.flush()?;
    if digester.finish() == digest {
        return Ok(());
    }
    Err(CliError::failed(format!("{name} was damaged in transit: its BLAKE3 digest is not {digest}")))
}

/// Returns the BLAKE3 digest of a local file.
pub(crate) fn digest_of(file: &Path) -> io::Result<Digest> {
    digest_of_reader(File::open(file)?)
}

pub(crate) fn digest_of_reader(mut input: impl Read) -> io::Result<Digest> {
    let mut digester = Digester::default();
    let mut buffer = vec![0; 1 << 20];
    loop {
        match input.read(&mut buffer)? {
            0 => return Ok(digester.finish()),
            read => digester.update(&buffer[..read]),
        }
    }
}

/// Streams `input` in chunks. Reads on a dedicated thread, because a pipe can block indefinitely. The receiver
/// gets the message of a read error.
fn read_chunks(mut input: Box<dyn Read + Send>, bar: ProgressBar) -> (Chunks, mpsc::Receiver<String>) {
    let (error_sender, errors) = mpsc::channel(1);
    let (sender, receiver) = mpsc::channel::<UploadChunk>(BUFFERED_CHUNKS);
    std::thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_SIZE];
        loop {
            let chunk = match input.read(&mut buffer) {
                Ok(0) => {
                    // The cluster responds only when it has replicated everything.
                    progress::keep_spinning(&bar, "storing {msg}");
                    break;
                }
                Ok(read) => Ok(Bytes::copy_from_slice(&buffer[..read])),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => {
                    let _ = error_sender.try_send(error.to_string());
                    Err(error)
                }
            };
            let last = chunk.is_err();
            bar.inc(chunk.as_ref().map_or(0, |chunk| chunk.len() as u64));
            if sender.blocking_send(chunk).is_err() || last {
                break;
            }
        }
    });
    (
        stream::unfold(receiver, |mut receiver| async move { Some((receiver.recv().await?, receiver)) })
            .boxed(),
        errors,
    )
}
