//! The versioned files and the stored code that a command reads and writes.

use std::path::{Path, PathBuf};

use dml_compute::import::{ImportError, code};
use dml_core::Digest;
use dml_net_protocol::{format::size, routes::FILE_PREFIX, view::FileQuery};
use futures_util::StreamExt;
use tokio::{fs, io::AsyncWriteExt, task::spawn_blocking};

use super::scratch::{Scratch, chunks_of};
use crate::{StepContext, StepError};

/// The directory of the stored code, within the working directory.
pub(super) const CODE_DIRECTORY: &str = "dml-code";

/// The end of the name of a file that holds a directory.
const DIRECTORY_SUFFIX: &str = ".dir.zip";

pub(super) fn input_path(name: &str) -> String {
    format!("input-{name}")
}

pub(super) fn output_path(name: &str) -> String {
    format!("output-{name}")
}

/// Extracts the stored code with this digest, and returns its directory.
pub(super) async fn fetch_code(
    context: &StepContext,
    scratch: &Scratch,
    digest: Digest,
) -> Result<PathBuf, StepError> {
    let name = code::stored_name(digest);
    let path = scratch.path().join(CODE_DIRECTORY);
    if download(context, &name, None, &path).await? != digest {
        return Err(StepError::permanent(format!(
            "{name} has been replaced with other code: apply the workflow again"
        )));
    }
    extract(&name, path.clone()).await?;
    Ok(path)
}

/// Writes `[file:]NAME[@VERSION]` to the path of an input.
pub(super) async fn fetch(
    context: &StepContext,
    scratch: &Scratch,
    input: &str,
    file: &str,
) -> Result<(), StepError> {
    let file = file.strip_prefix(FILE_PREFIX).unwrap_or(file);
    let numbered = file.rsplit_once('@').and_then(|(name, number)| Some((name, Some(number.parse().ok()?))));
    let (name, version) = numbered.unwrap_or((file, None));
    let path = scratch.path().join(input_path(input));
    download(context, name, version, &path).await?;
    if name.ends_with(DIRECTORY_SUFFIX) { extract(name, path).await } else { Ok(()) }
}

/// Stores an output, and returns its reference, or `None` if it was not written. A container can write only a file,
/// because it could fill a directory with links to the worker's files.
pub(super) async fn store(
    context: &StepContext,
    scratch: &Scratch,
    output: &str,
    is_container: bool,
) -> Result<Option<String>, StepError> {
    context.progress(format!("storing the output {output}"));
    let name = format!("workflows/{}/{output}", context.default_name());
    let path = scratch.path().join(output_path(output));
    let stored = if !is_container && path.is_dir() {
        let archive = spawn_blocking(move || code::pack_directory(&path)).await.map_err(StepError::new)?;
        let archive = archive.map_err(|why| StepError::permanent(format!("the output '{output}': {why}")))?;
        context.client().put_file(&(name + DIRECTORY_SUFFIX), archive, None).await?
    } else {
        let Some(file) = scratch.open(&output_path(output))? else { return Ok(None) };
        context.client().upload_file(&name, chunks_of(file), None).await?
    };
    let reference = format!("{FILE_PREFIX}{}@{}", stored.name, stored.version);
    context.log(format!("output {output}: {} in {reference}", size(stored.bytes)));
    Ok(Some(reference))
}

async fn download(
    context: &StepContext,
    name: &str,
    version: Option<u64>,
    path: &Path,
) -> Result<Digest, StepError> {
    context.progress(format!("reading {name}"));
    let query = FileQuery { version, ..FileQuery::default() };
    let download = context.client().get_file(name, &query).await?;
    let mut chunks = download.body.into_data_stream();
    let mut file = fs::File::create_new(path).await?;
    while let Some(chunk) = chunks.next().await {
        file.write_all(&chunk.map_err(|error| StepError::new(format!("cannot read {name}: {error}")))?)
            .await?;
    }
    file.flush().await?;
    context.log(format!("read {} of {name}@{}", size(download.bytes), download.version));
    Ok(download.digest)
}

/// Replaces an archive with a directory of its files.
async fn extract(name: &str, path: PathBuf) -> Result<(), StepError> {
    let archive = fs::read(&path).await?;
    fs::remove_file(&path).await?;
    fs::create_dir(&path).await?;
    let unpacked = spawn_blocking(move || code::unpack(&archive, &path)).await.map_err(StepError::new)?;
    unpacked.map_err(|why: ImportError| StepError::new(format!("cannot extract {name}: {why}")))
}
