//! Resolves a command's input table (a file, a directory, a URL, stdin or an existing dataset) and uploads it if needed.

mod url;

use std::{
    fs::File,
    io::{self, BufWriter, IsTerminal, PipeReader, Read, stdin},
    path::{Path, PathBuf},
    sync::mpsc::sync_channel,
    thread::JoinHandle,
};

use bytes::Bytes;
use dml_compute::table::{OutputFormat, TableError, logged_table_above, pack_directory};
use dml_core::ledger::Reference;
use dml_net::{
    Problem,
    client::{FILE_PREFIX, busy::BusyRetries},
    protocol::format::{MAX_NAME_LEN, is_name_char},
    protocol::remedies::Interface,
    transport::source::{TableUrl, table_log::known_member},
    view::{DatasetView, PredictOptions, ReadOptions, UploadOptions},
};
use futures_util::stream;

use self::url::UrlReader;
use crate::cli::{
    connect::Session,
    console::{Console, count, counted, name_or_id},
    error::CliError,
    examples::Example,
    preview_advice, progress, quick_build,
    transfer::{self, CHUNK_SIZE},
};

/// Returns true if `table` is a file, a directory, a URL, `-` (stdin) or a versioned file, and not the name of a dataset.
pub(crate) fn is_file(table: &str) -> bool {
    table == "-" || TableUrl::is_url(table) || Path::new(table).exists() || versioned_file(table).is_some()
}

/// Returns `NAME[@VERSION]` if `table` is `file:NAME[@VERSION]`, unless a local file has that very name.
pub(crate) fn versioned_file(table: &str) -> Option<&str> {
    table.strip_prefix(FILE_PREFIX).filter(|_| !Path::new(table).exists())
}

/// Returns the dataset for `table`. Uploads it if it is a file, and looks it up otherwise. Prints the notes of an upload,
/// and the stored warnings of an existing dataset.
pub(crate) async fn dataset(
    session: &Session<'_>,
    table: &str,
    read: ReadOptions,
) -> Result<DatasetView, CliError> {
    dataset_using(session, table, read, |_| true).await
}

/// Like [`dataset`], but omits the stored warnings about columns that are not used.
pub(crate) async fn dataset_using(
    session: &Session<'_>,
    table: &str,
    read: ReadOptions,
    is_used: impl Fn(&str) -> bool,
) -> Result<DatasetView, CliError> {
    if is_file(table) {
        return upload(session, table, None, read).await;
    }
    let found = session.client.dataset(table).await.map_err(CliError::from);
    let dataset = found.map_err(|error| match error.is_not_found() {
        true => CliError::missing_resource(format!("no file or dataset named '{table}'"))
            .hint(format!("`{} dataset ls` lists datasets", session.connection.command_prefix())),
        false => error,
    })?;
    if read.pairs().any(|(name, _)| !matches!(name, "keep" | "keep_typed" | "target")) {
        return Err(CliError::usage(format!("reading options apply to a file, but '{table}' is a dataset"))
            .hint("pass the file that it was uploaded from"));
    }
    let mut warnings: Vec<_> = dataset.notes.iter().filter(|note| note.warning).cloned().collect();
    warnings.retain(|note| {
        note.columns.is_empty() || note.more_columns > 0 || note.columns.iter().any(|name| is_used(name))
    });
    session.console.notes(&Interface::of_dataset().notes(&warnings));
    note_large_table(session, dataset.bytes);
    Ok(dataset)
}

/// Like [`dataset`], but reads a file as `model` needs it. The file is uploaded without a name if its name is in use,
/// so that prediction input never takes the name of the training data.
pub(crate) async fn prediction_dataset(
    session: &Session<'_>,
    table: &str,
    model: String,
    predict_options: &PredictOptions,
    read: ReadOptions,
) -> Result<DatasetView, CliError> {
    if !is_file(table) {
        return dataset(session, table, read).await;
    }
    let name = dataset_name(Path::new(table));
    let is_taken = table != "-" && session.client.dataset(&name).await.is_ok();
    let mut options = predict_options.to_upload(model);
    options.name = Some(name).filter(|_| !is_taken && !predict_options.lets_rows_fail());
    options.read = read;
    send(session, table, &options).await
}

/// Uploads a file, a directory, a URL, or stdin if `file` is `-`.
pub(crate) async fn upload(
    session: &Session<'_>,
    file: &str,
    name: Option<&str>,
    read: ReadOptions,
) -> Result<DatasetView, CliError> {
    let options = UploadOptions {
        name: Some(name.map_or_else(|| dataset_name(Path::new(file)), Into::into))
            .filter(|name| !name.is_empty()),
        read,
        ..Default::default()
    };
    let uploaded = send(session, file, &options).await;
    if session.console.json {
        return uploaded;
    }
    let dataset = uploaded.map_err(|error| {
        match preview_advice::advice(session.connection, file, [error.message()].into_iter()) {
            Some(advice) => error.add_hint(&advice),
            None => error,
        }
    })?;
    let warnings = dataset.notes.iter().filter(|note| note.warning).map(|note| note.message.as_str());
    if let Some(advice) = preview_advice::advice(session.connection, file, warnings) {
        session.console.eprint(&format!("note: {advice}"));
    }
    Ok(dataset)
}

/// Like [`upload`], but reads the file with the formats and column types of `model`.
pub(crate) async fn upload_like(
    session: &Session<'_>,
    file: &str,
    model: &str,
    read: ReadOptions,
) -> Result<DatasetView, CliError> {
    let options = UploadOptions {
        name: Some(dataset_name(Path::new(file))),
        model: Some(model.into()),
        read,
        ..Default::default()
    };
    send(session, file, &options).await
}

/// Uploads a file without a name, and reads it with the formats and column types of `dataset`.
pub(crate) async fn upload_like_dataset(
    session: &Session<'_>,
    file: &str,
    dataset: &DatasetView,
    read: &ReadOptions,
) -> Result<DatasetView, CliError> {
    let mut options = UploadOptions { like: Some(dataset.id.to_string()), ..Default::default() };
    let layout = read.pairs().filter(|(name, _)| !matches!(*name, "type" | "keep" | "target"));
    options.read = ReadOptions::from_pairs(layout).map_err(|error| CliError::usage(error.to_string()))?;
    send(session, file, &options).await
}

/// Streams the input, so that memory use does not depend on its size.
async fn send(session: &Session<'_>, file: &str, options: &UploadOptions) -> Result<DatasetView, CliError> {
    let media_type =
        if is_json(file) { OutputFormat::NdJson.media_type() } else { "application/octet-stream" };
    if TableUrl::is_url(file) {
        let uploaded = url::upload(session, &TableUrl::parse(file)?, media_type, options).await;
        return uploaded.inspect(|dataset| announce(session, dataset));
    }
    let uploaded = if let Some(name) = versioned_file(file) {
        let _spinner = progress::spinner(session.console, format!("reading {name}"));
        session.client.import_file(name, options).await.map_err(CliError::from)
    } else {
        let mut retries = BusyRetries::default();
        loop {
            let (input, size) = open(session.console, file, &options.read)?;
            note_large_table(session, size.unwrap_or(0));
            let send = |chunks| session.client.create_dataset(options, media_type, chunks);
            let uploaded = transfer::upload(session.console, display_name(file), input, size, send).await;
            // A pipe has no size, and cannot be read again.
            let delay = size.and(uploaded.as_ref().err()).and_then(CliError::retry_after);
            if !retries.wait(delay).await {
                break uploaded;
            }
        }
    };
    let dataset = uploaded.map_err(|error| error.with_input_name(display_name(file)))?;
    announce(session, &dataset);
    Ok(dataset)
}

/// Returns the name of an input in messages. For a web URL, it omits the password and the query.
pub(crate) fn display_name(file: &str) -> &str {
    let Some(rest) = file.strip_prefix("https://").or_else(|| file.strip_prefix("http://")) else {
        return if file == "-" { "stdin" } else { file };
    };
    let address = rest.split(['?', '#']).next().unwrap_or(rest);
    let authority = address.split('/').next().unwrap_or(address);
    &address[authority.rfind('@').map_or(0, |at| at + 1)..]
}

/// Opens a file, a directory, a URL, or stdin if `file` is `-`. Also returns the size, if it is known.
pub(crate) fn open(
    console: &Console,
    file: &str,
    options: &ReadOptions,
) -> Result<(Box<dyn Read + Send>, Option<u64>), CliError> {
    if file == "-" {
        if stdin().is_terminal() {
            console.eprint("reading the table from the terminal: press Ctrl-D to finish");
        }
        return Ok((Box::new(stdin()), None));
    }
    if TableUrl::is_url(file) {
        return Ok((Box::new(UrlReader::open(console, TableUrl::parse(file)?, options.clone())?), None));
    }
    let path = Path::new(file);
    if path.is_dir() {
        let (reader, size) = PackedDirectory::open(path, options)
            .map_err(|error| CliError::from(Problem::from(error)).with_input_name(file))?;
        return Ok((Box::new(reader), Some(size)));
    }
    let opened = File::open(path).and_then(|input| Ok((input.metadata()?, input)));
    let (metadata, input) = opened.map_err(|error| CliError::file(path, &error))?;
    if file.ends_with(".parquet")
        && let Some(table) = logged_table_above(path)
    {
        console.notes(&[known_member(table.display())]);
    }
    Ok((Box::new(input), metadata.is_file().then_some(metadata.len())))
}

/// A directory as a zip archive, which another thread writes.
struct PackedDirectory {
    archive: PipeReader,
    packer: Option<JoinHandle<Result<(), TableError>>>,
}

impl PackedDirectory {
    fn open(directory: &Path, options: &ReadOptions) -> Result<(Self, u64), TableError> {
        let (archive, writer) = io::pipe()?;
        let (size_sender, size) = sync_channel(1);
        let directory = directory.to_owned();
        let options = options.clone();
        let packer = std::thread::spawn(move || {
            let on_size = |bytes| size_sender.send(bytes).unwrap_or_default();
            pack_directory(&directory, &options, BufWriter::with_capacity(CHUNK_SIZE, writer), on_size)
        });
        let mut packed = Self { archive, packer: Some(packer) };
        match size.recv() {
            Ok(size) => Ok((packed, size)),
            // The thread ended before it had chosen the files.
            Err(_) => Err(packed.join().err().unwrap_or(TableError::EmptyFile)),
        }
    }

    fn join(&mut self) -> Result<(), TableError> {
        self.packer.take().map_or(Ok(()), |packer| packer.join().expect("packing does not panic"))
    }
}

impl Read for PackedDirectory {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.archive.read(buffer)?;
        if count == 0 && !buffer.is_empty() {
            self.join().map_err(io::Error::other)?;
        }
        Ok(count)
    }
}

/// Uploads a built-in example table.
pub(crate) async fn upload_example(
    session: &Session<'_>,
    example: Example,
    name: Option<&str>,
    read: ReadOptions,
) -> Result<DatasetView, CliError> {
    let options =
        UploadOptions { name: Some(name.unwrap_or(example.name()).into()), read, ..Default::default() };
    let body = stream::iter([Ok(Bytes::from_static(example.csv()))]);
    let dataset = session.client.create_dataset(&options, "text/csv", body).await?;
    announce(session, &dataset);
    Ok(dataset)
}

/// Prints the name, the size and the notes of an uploaded dataset.
fn announce(session: &Session<'_>, dataset: &DatasetView) {
    let DatasetView { rows, columns, .. } = dataset;
    let columns = count(columns.len() as u64);
    let name = name_or_id(dataset.name.as_ref(), &dataset.id);
    session.console.eprint(&format!("dataset {name}: {}, {columns} columns", counted(*rows, "row")));
    session.console.notes(&dataset.notes);
    note_large_table(session, dataset.bytes);
}

fn note_large_table(session: &Session<'_>, bytes: u64) {
    if session.connection.is_embedded() {
        quick_build::note_large_table(session.console, bytes);
    }
}

/// Derives a dataset name by removing extensions and invalid characters: `houses.csv.gz` becomes `houses`.
fn dataset_name(path: &Path) -> String {
    if path == Path::new("-") {
        return "stdin".into();
    }
    let in_url = path.to_str().and_then(|text| TableUrl::parse(text).ok()).map(|url| url.file_name());
    let path = in_url.as_deref().map_or(path, Path::new);
    let versioned = path.to_str().and_then(versioned_file).and_then(|file| Reference::parse(file).ok());
    let path = versioned.map_or(path, |file| Path::new(file.name.rsplit(':').next().unwrap_or_default()));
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

fn format_of(path: &Path) -> Option<OutputFormat> {
    OutputFormat::from_extension(strip_compression(path).extension()?.to_str()?)
}

/// Returns true if the file's extension says that it is JSON lines. Every format is also detected from the content.
pub(crate) fn is_json(file: &str) -> bool {
    format_of(Path::new(display_name(file))) == Some(OutputFormat::NdJson)
}

/// Returns the sorted names of the files in `directory` that have a table extension.
pub(crate) fn table_files(directory: &Path) -> Vec<String> {
    let is_table = |name: &String| {
        // Most `.json` files are not tables.
        format_of(Path::new(name)).is_some_and(|format| format != OutputFormat::Json)
            || [".xls", ".ods"].iter().any(|extension| name.ends_with(extension))
    };
    let files = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let names = files.filter_map(|file| file.file_name().into_string().ok());
    let mut tables: Vec<String> = names.filter(is_table).collect();
    tables.sort_unstable();
    tables
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_formats_ignore_compression_extensions() {
        for (file, name, is_lines) in [
            ("a/houses.csv", "houses", false),
            ("a/houses.csv.gz", "houses", false),
            ("houses.2026.csv.zst", "houses.2026", false),
            ("houses.jsonl.gz", "houses", true),
            ("houses/", "houses", false),
            ("it's [1].csv", "its 1", false),
            ("?.csv", "table", false),
            ("s3://lake/raw/houses/", "houses", false),
            ("https://ann:secret@host.invalid/old%20houses.jsonl?signature=a/b.c", "old houses", true),
            ("file:pricing:houses.csv@3", "houses", false),
        ] {
            assert_eq!((dataset_name(Path::new(file)).as_str(), is_json(file)), (name, is_lines), "{file}");
        }
    }
}
