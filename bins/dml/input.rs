//! Resolves a command's input table (a file, stdin or an existing dataset) and uploads it if needed.

use std::{
    fs::File,
    io::{IsTerminal, Read, stdin},
    path::{Path, PathBuf},
};

use bytes::Bytes;
use dml_net::{
    client::UploadChunk,
    protocol::format::{MAX_NAME_LEN, is_name_char},
    view::DatasetView,
};
use futures_util::{Stream, stream};
use indicatif::ProgressBar;
use tokio::sync::mpsc;

use crate::{
    connect::Session,
    console::{count, counted, name_or_id},
    error::CliError,
    examples::Example,
    progress,
};

/// Size of each read from the input, in bytes.
const CHUNK_SIZE: usize = 256 << 10;

/// Number of chunks buffered ahead of the network.
const BUFFERED_CHUNKS: usize = 4;

/// Returns the dataset for `table`. Uploads it if it is a file or `-` (stdin), and looks it up otherwise.
pub(crate) async fn dataset(session: &Session<'_>, table: &str) -> Result<DatasetView, CliError> {
    if table == "-" || Path::new(table).exists() {
        return upload(session, table, None).await;
    }
    let found = session.client.dataset(table).await.map_err(CliError::from);
    found.map_err(|error| match error.is_not_found() {
        true => CliError::not_found(format!("no file or dataset named '{table}'"))
            .hint(format!("`{} dataset ls` lists datasets", session.connection.command_prefix())),
        false => error,
    })
}

/// Like [`dataset`], but uploads a file without a name if its name is in use, so that prediction input never
/// takes the name of the training data.
pub(crate) async fn prediction_dataset(session: &Session<'_>, table: &str) -> Result<DatasetView, CliError> {
    let is_taken = table != "-"
        && Path::new(table).exists()
        && session.client.dataset(&dataset_name(Path::new(table))).await.is_ok();
    if is_taken { upload(session, table, Some("")).await } else { dataset(session, table).await }
}

/// Uploads a file, or stdin if `file` is `-`. The input is streamed, so memory use does not depend on its
/// size.
pub(crate) async fn upload(
    session: &Session<'_>,
    file: &str,
    name: Option<&str>,
) -> Result<DatasetView, CliError> {
    let path = Path::new(file);
    let display_name = if file == "-" { "stdin" } else { file };
    let bar = progress::upload(session.console, display_name);
    let (input, default_name): (Box<dyn Read + Send>, _) = if file == "-" {
        if stdin().is_terminal() {
            session.console.eprint("reading the table from the terminal: press Ctrl-D to finish");
        }
        (Box::new(stdin()), "stdin".into())
    } else {
        let opened = File::open(path).and_then(|input| Ok((input.metadata()?, input)));
        let (metadata, input) = opened.map_err(|error| CliError::file(path, &error))?;
        if metadata.is_dir() {
            return Err(CliError::failed(format!("{file} is a directory, not a table")));
        }
        if metadata.is_file() {
            bar.set_length(metadata.len());
        }
        (Box::new(input), dataset_name(path))
    };
    let uploaded = session
        .client
        .upload(name.unwrap_or(&default_name), content_type(path), read_chunks(input, bar.clone()))
        .await;
    bar.finish_and_clear();
    let dataset = uploaded.map_err(|error| CliError::from(error).with_input_name(display_name))?;
    announce(session, &dataset);
    Ok(dataset)
}

/// Uploads a built-in example table.
pub(crate) async fn upload_example(
    session: &Session<'_>,
    example: Example,
    name: Option<&str>,
) -> Result<DatasetView, CliError> {
    let body = stream::iter([Ok(Bytes::from_static(example.csv()))]);
    let dataset = session.client.upload(name.unwrap_or(example.name()), "text/csv", body).await?;
    announce(session, &dataset);
    Ok(dataset)
}

/// Prints the name and size of an uploaded dataset.
fn announce(session: &Session<'_>, dataset: &DatasetView) {
    let DatasetView { rows, columns, .. } = dataset;
    let columns = count(columns.len() as u64);
    let name = name_or_id(dataset.name.as_ref(), &dataset.id);
    session.console.eprint(&format!("dataset {name}: {}, {columns} columns", counted(*rows, "row")));
}

/// Derives a dataset name by removing extensions and invalid characters: `houses.csv.gz` becomes `houses`.
fn dataset_name(path: &Path) -> String {
    let file_stem = strip_compression(path).file_stem().unwrap_or_default().to_string_lossy().into_owned();
    let mut name: String = file_stem.trim_start_matches('.').chars().filter(|c| is_name_char(*c)).collect();
    while name.len() > MAX_NAME_LEN {
        name.pop();
    }
    if name.trim().is_empty() { "table".into() } else { name }
}

/// Removes a compression extension. The cluster detects compression from the magic bytes.
fn strip_compression(path: &Path) -> PathBuf {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("gz" | "zst" | "zstd") => path.with_extension(""),
        _ => path.to_owned(),
    }
}

/// Guesses the media type from the extension. The cluster also inspects the content.
fn content_type(path: &Path) -> &'static str {
    match strip_compression(path).extension().and_then(|extension| extension.to_str()) {
        Some("arrow" | "feather" | "ipc") => "application/vnd.apache.arrow.file",
        Some("arrows") => "application/vnd.apache.arrow.stream",
        Some("ndjson" | "jsonl") => "application/x-ndjson",
        Some("parquet") => "application/vnd.apache.parquet",
        _ => "text/csv",
    }
}

/// Returns the sorted names of the files in `directory` that have a table extension.
pub(crate) fn table_files(directory: &Path) -> Vec<String> {
    let is_table = |name: &String| {
        let path = Path::new(name);
        content_type(path) != "text/csv"
            || strip_compression(path).extension().is_some_and(|extension| extension == "csv")
    };
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let mut tables: Vec<String> = names.filter(is_table).collect();
    tables.sort_unstable();
    tables
}

/// Streams `input` in chunks. Reads on a dedicated thread, because a pipe can block indefinitely.
fn read_chunks(
    mut input: Box<dyn Read + Send>,
    bar: ProgressBar,
) -> impl Stream<Item = UploadChunk> + Send + 'static {
    let (sender, receiver) = mpsc::channel::<UploadChunk>(BUFFERED_CHUNKS);
    std::thread::spawn(move || {
        let mut buffer = vec![0; CHUNK_SIZE];
        loop {
            let chunk = match input.read(&mut buffer) {
                Ok(0) => break,
                Ok(read) => Ok(Bytes::copy_from_slice(&buffer[..read])),
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(error) => Err(error),
            };
            let last = chunk.is_err();
            bar.inc(chunk.as_ref().map_or(0, |chunk| chunk.len() as u64));
            if sender.blocking_send(chunk).is_err() || last {
                break;
            }
        }
    });
    stream::unfold(receiver, |mut receiver| async move { Some((receiver.recv().await?, receiver)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_formats_ignore_compression_extensions() {
        for (file, name, format) in [
            ("a/houses.csv", "houses", "text/csv"),
            ("a/houses.csv.gz", "houses", "text/csv"),
            ("houses.2026.csv.zst", "houses.2026", "text/csv"),
            ("houses.arrow.gz", "houses", "application/vnd.apache.arrow.file"),
            ("houses.jsonl.gz", "houses", "application/x-ndjson"),
            ("houses", "houses", "text/csv"),
            ("it's [1].csv", "its 1", "text/csv"),
            ("?.csv", "table", "text/csv"),
        ] {
            assert_eq!(
                (dataset_name(Path::new(file)).as_str(), content_type(Path::new(file))),
                (name, format),
                "{file}"
            );
        }
    }
}
