//! Zip archives and directories: choosing the files that hold the table.
//!
//! A directory is packed as a zip archive, so that it can be uploaded in one request and read by the same code.

use std::{
    cell::Cell,
    collections::BTreeSet,
    fs::{self, File},
    io::{self, BufReader, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    rc::Rc,
};

use zip::{
    CompressionMethod, ZipArchive, ZipWriter,
    result::ZipError,
    write::{SimpleFileOptions, StreamWriter},
};

use super::{ReadContext, lookahead::Lookahead};
use crate::{
    error::{NameList, TableError},
    notes::{Note, counted},
    options::ReadOptions,
    storage::temporary::TemporaryFile,
};

/// Maximum number of files in an archive or a directory.
pub const MAX_FILES: usize = 20_000;

/// Maximum number of bytes to read for an archive's list of files, which is held in memory.
const MAX_INDEX_BYTES: u64 = 16 << 20;

/// File extensions of tables, from the most to the least certain. Only the first group that occurs is read, so that a
/// README or a metadata file is not taken for a part. Hive writes parts without an extension.
const TABLE_EXTENSIONS: [&[&str]; 5] = [
    &["csv", "tsv", "parquet", "parq", "pq", "arrow", "arrows", "feather", "ipc", "ndjson", "jsonl"],
    &["xlsx", "xlsm", "xls", "ods"],
    &["json", "data", "dat", "tab", "psv"],
    &["txt"],
    &[""],
];

/// An open zip archive.
pub(super) struct Archive {
    zip: ZipArchive<MeteredFile>,
    names: Vec<String>,
}

impl Archive {
    pub(super) fn open(file: Box<dyn TemporaryFile>) -> Result<Self, TableError> {
        let budget = Rc::new(Cell::new(MAX_INDEX_BYTES));
        let zip = ZipArchive::new(MeteredFile { file: BufReader::new(file), budget: budget.clone() });
        if budget.get() == 0 && zip.is_err() || zip.as_ref().is_ok_and(|zip| zip.len() > MAX_FILES) {
            return Err(invalid(format!("the zip archive is truncated, or has more than {MAX_FILES} files")));
        }
        budget.set(u64::MAX);
        let zip = zip.map_err(unreadable)?;
        let names = zip.file_names().map(|name| name.map(|name| name.replace('\\', "/")));
        let names = names.collect::<Result<_, _>>().map_err(unreadable)?;
        Ok(Self { zip, names })
    }

    pub(super) fn names(&self) -> &[String] {
        &self.names
    }

    pub(super) fn into_file(self) -> Box<dyn TemporaryFile> {
        self.zip.into_inner().file.into_inner()
    }

    /// Returns the indices of the files that hold the table, in reading order.
    pub(super) fn table_files(&mut self, context: &ReadContext) -> Result<Vec<usize>, TableError> {
        let chosen = choose_files(&self.names, context.options)?;
        let mut declared_bytes = 0_u64;
        for index in &chosen {
            declared_bytes =
                declared_bytes.saturating_add(self.zip.by_index_raw(*index).map_err(unreadable)?.size());
        }
        // The sizes are not trusted, but an honest one allows a refusal before any work.
        context.byte_limit().check("the zip archive", context.stored.get(), declared_bytes)?;

        let mut is_chosen = vec![false; self.names.len()];
        chosen.iter().for_each(|index| is_chosen[*index] = true);
        let skipped =
            self.names.iter().zip(is_chosen).filter(|(name, is_chosen)| !is_chosen && is_visible_file(name));
        let skipped: Vec<String> = skipped.map(|(name, _)| name.clone()).collect();
        if !skipped.is_empty() && context.options.member.is_none() {
            let count = counted(skipped.len() as u64, "file");
            let message = format!("skipped {count}: {}", NameList(&skipped));
            let has_table = skipped.iter().any(|name| extension_rank(name).is_some());
            let note = if has_table {
                Note::warning("skipped-files", message)
            } else {
                Note::info("skipped-files", message)
            };
            context.note(note.suggest("; to choose the files, use", "member", None));
        }
        if let Some(name) = self.names.iter().find(|name| is_staged(name) && !name.ends_with('/')) {
            let message = format!(
                "rows may be missing, because a job has not committed {name:?}: wait for its _SUCCESS \
                 file, or delete what a failed job has left"
            );
            context.note(Note::warning("unfinished-write", message));
        }
        Ok(chosen)
    }

    /// Opens one file for reading.
    pub(super) fn file<'a>(
        &'a mut self,
        context: &'a ReadContext,
        index: usize,
    ) -> Result<Lookahead<'a>, TableError> {
        let file = ArchivedFile(self.zip.by_index(index).map_err(unreadable)?);
        // A file that is stored uncompressed cannot be told from one that overlaps others, so it counts as well.
        Ok(Lookahead::new(context.limiting_expansion("the zip archive", file)))
    }
}

/// A file that fails once a budget of bytes has been read.
struct MeteredFile {
    file: BufReader<Box<dyn TemporaryFile>>,
    budget: Rc<Cell<u64>>,
}

impl Read for MeteredFile {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if self.budget.get() == 0 {
            return Err(io::Error::other("the list of files is too long"));
        }
        let count = self.file.read(out)?;
        self.budget.update(|budget| budget.saturating_sub(count as u64));
        Ok(count)
    }
}

impl Seek for MeteredFile {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }

    fn stream_position(&mut self) -> io::Result<u64> {
        self.file.stream_position()
    }
}

/// A file in an archive, whose read errors mean that the archive is corrupt.
struct ArchivedFile<R>(R);

impl<R: Read> Read for ArchivedFile<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.0.read(out).map_err(|error| unreadable(ZipError::Io(error)).into_io())
    }
}

fn unreadable(error: ZipError) -> TableError {
    invalid(format!("the zip archive cannot be read ({error}): extract it, and use the table inside"))
}

fn invalid(why: String) -> TableError {
    TableError::BadArchive { why }
}

/// Returns the indices of the relative paths that hold the table, in natural order.
pub fn choose_files(paths: &[String], options: &ReadOptions) -> Result<Vec<usize>, TableError> {
    if reads_logged_table(paths, options.member.as_deref()) {
        return Err(invalid(
            "Delta Lake, Hudi and Iceberg tables are not supported: export the table as Parquet".into(),
        ));
    }
    let visible: Vec<usize> = (0..paths.len()).filter(|at| is_visible_file(&paths[*at])).collect();
    let mut chosen = visible.clone();
    if let Some(pattern) = &options.member {
        chosen.retain(|at| is_member(&paths[*at], pattern));
    } else if visible.len() > 1 {
        let best = visible.iter().filter_map(|at| extension_rank(&paths[*at])).min();
        chosen.retain(|at| best.is_some() && extension_rank(&paths[*at]) == best);
    }
    if chosen.is_empty() {
        let names: Vec<String> = visible.iter().map(|at| paths[*at].clone()).collect();
        return Err(invalid(match names.is_empty() {
            true => "the archive or directory has no files".into(),
            false => format!("found no table among the files {}: choose one with --member", NameList(&names)),
        }));
    }
    chosen.sort_by_cached_key(|at| natural_key(&paths[*at]));
    Ok(chosen)
}

fn is_member(path: &str, pattern: &str) -> bool {
    matches_pattern(path, pattern) || matches_pattern(file_name(path), pattern)
}

/// Returns true if files of a Delta Lake, Hudi or Iceberg table would be read. These formats keep the files of deleted
/// rows, and only their log tells which are current.
fn reads_logged_table(paths: &[String], member: Option<&str>) -> bool {
    let tables: BTreeSet<&str> = paths.iter().filter_map(|path| table_of_log(path)).collect();
    let Some(pattern) = member else {
        return !tables.is_empty() || paths.iter().any(|path| path.ends_with(".metadata.json"));
    };
    let mut members = paths.iter().filter(|path| is_visible_file(path) && is_member(path, pattern));
    members.any(|path| directories(path).any(|directory| tables.contains(directory)))
}

/// Returns the directory of the table to whose log a path belongs.
fn table_of_log(path: &str) -> Option<&str> {
    directories(path).find(|directory| match path[directory.len()..].split('/').next() {
        Some("_delta_log" | ".hoodie") => true,
        Some("metadata") => path.ends_with(".metadata.json"),
        Some(_) | None => false,
    })
}

/// Returns the directories above a path: the empty root, and the others with their final slash.
fn directories(path: &str) -> impl Iterator<Item = &str> {
    std::iter::once("").chain(path.match_indices('/').map(move |(at, _)| &path[..=at]))
}

/// Returns true in the directories where Hadoop, Spark and Hive keep a job's files until it commits.
fn is_staged(path: &str) -> bool {
    let prefixes = [".spark-staging", ".hive-staging", "__magic"];
    path.split('/').any(|part| part == "_temporary" || prefixes.iter().any(|prefix| part.starts_with(prefix)))
}

/// Returns false for directories, and for the bookkeeping files of Spark, Hadoop and macOS.
fn is_visible_file(path: &str) -> bool {
    let is_hidden = |part: &str| part.starts_with(['.', '_']) && part != "." && !part.contains('=');
    !path.ends_with('/') && !path.split('/').any(is_hidden)
}

pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

/// Returns the index of the file's group in [`TABLE_EXTENSIONS`].
fn extension_rank(path: &str) -> Option<usize> {
    let name = file_name(path).to_ascii_lowercase();
    let is_metadata = name.ends_with(".json")
        && ["meta", "schema", "manifest", "datapackage"].iter().any(|word| name.contains(word));
    if is_metadata || ["readme", "license", "licence"].iter().any(|prefix| name.starts_with(prefix)) {
        return None;
    }
    let name = [".gz", ".zst", ".zstd"].iter().find_map(|suffix| name.strip_suffix(suffix)).unwrap_or(&name);
    let extension = name.rsplit_once('.').map_or("", |(_, extension)| extension);
    TABLE_EXTENSIONS.iter().position(|group| group.contains(&extension))
}

/// Matches a pattern in which `*` stands for any text.
fn matches_pattern(text: &str, pattern: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('*') else { return text == pattern };
    let (middle, suffix) = rest.rsplit_once('*').unwrap_or(("", rest));
    let inner = text.strip_prefix(prefix).and_then(|text| text.strip_suffix(suffix));
    inner
        .and_then(|inner| middle.split('*').try_fold(inner, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

/// Returns a key that sorts `part-2` before `part-10`.
fn natural_key(path: &str) -> Vec<(usize, Vec<u8>)> {
    let runs = path.as_bytes().chunk_by(|a, b| a.is_ascii_digit() == b.is_ascii_digit());
    runs.map(|run| (if run[0].is_ascii_digit() { run.len() } else { usize::MAX }, run.to_vec())).collect()
}

/// Writes a directory as an uncompressed zip archive that [`TableReader`](super::TableReader) reads as one table.
///
/// Files that are not part of the table are listed without their content. `on_size` is called once, before anything
/// is written, with the total size of the others.
pub fn pack_directory(
    directory: &Path,
    options: &ReadOptions,
    out: impl Write,
    on_size: impl FnOnce(u64),
) -> Result<(), TableError> {
    let mut files = Vec::new();
    list_files(directory, "", &mut files)?;
    if let Some(table) = logged_table_above(directory) {
        return Err(invalid(format!(
            "the directory is part of the Delta Lake, Hudi or Iceberg table {}, so it may hold deleted rows: export \
             the table as Parquet",
            table.display()
        )));
    }
    files.sort();
    let names: Vec<String> = files.iter().map(|(name, _)| name.clone()).collect();
    let mut sizes = vec![None; files.len()];
    for at in choose_files(&names, options)? {
        sizes[at] =
            Some(fs::metadata(&files[at].1).map_err(|error| inaccessible(&files[at].1, &error))?.len());
    }
    on_size(sizes.iter().flatten().sum());
    let mut archive = PartsWriter::new(out);
    for ((name, path), size) in files.iter().zip(sizes) {
        archive.start_file(name)?;
        if size.is_some() {
            io::copy(&mut File::open(path).map_err(|error| inaccessible(path, &error))?, &mut archive.0)?;
        }
    }
    Ok(archive.finish()?)
}

/// Writes files as an uncompressed zip archive that [`TableReader`](super::TableReader) reads as one table. It never
/// seeks, so the archive can be uploaded while it is written.
pub struct PartsWriter<W: Write>(ZipWriter<StreamWriter<W>>);

impl<W: Write> PartsWriter<W> {
    /// Starts an archive.
    pub fn new(out: W) -> Self {
        Self(ZipWriter::new_stream(out))
    }

    /// Adds an empty file.
    pub fn start_file(&mut self, path: &str) -> io::Result<()> {
        let stored = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
        self.0.start_file(path, stored.large_file(true)).map_err(io::Error::from)
    }

    /// Appends to the file that was started last.
    pub fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes)
    }

    /// Writes the list of files, which completes the archive.
    pub fn finish(self) -> io::Result<()> {
        self.0.finish().map(drop).map_err(io::Error::from)
    }
}

/// Returns the Delta Lake, Hudi or Iceberg table of which `path` is a partition or a data file.
#[doc(hidden)]
pub fn logged_table_above(path: &Path) -> Option<PathBuf> {
    let is_iceberg = |table: &Path| {
        let mut entries = fs::read_dir(table.join("metadata")).into_iter().flatten().flatten();
        entries.any(|entry| entry.file_name().to_string_lossy().ends_with(".metadata.json"))
    };
    let path = fs::canonicalize(path).ok()?;
    for child in path.ancestors() {
        let table = child.parent()?;
        let name = child.file_name()?.to_string_lossy();
        // Hudi's partitions can have any name.
        if table.join(".hoodie").is_dir()
            || (name.contains('=') || path.is_file()) && table.join("_delta_log").is_dir()
            || name == "data" && is_iceberg(table)
        {
            return Some(table.into());
        }
    }
    None
}

fn has_files(directory: &Path) -> io::Result<bool> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if !entry.file_type()?.is_dir() || has_files(&entry.path())? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Collects the relative name and the path of each file. Hidden directories are listed, but not entered. Staging
/// directories without files are left out.
fn list_files(directory: &Path, prefix: &str, files: &mut Vec<(String, PathBuf)>) -> Result<(), TableError> {
    for entry in fs::read_dir(directory).map_err(|error| inaccessible(directory, &error))? {
        let entry = entry.map_err(|error| inaccessible(directory, &error))?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        // Links to directories are not followed, because they may form a cycle.
        if entry.file_type()?.is_dir() && is_visible_file(&name) {
            list_files(&entry.path(), &format!("{name}/"), files)?;
        } else if is_staged(&name) && matches!(has_files(&entry.path()), Ok(false)) {
            // One that is unreadable, or that its job is just removing, stays listed and causes the warning.
            continue;
        } else if entry.path().is_file() || !is_visible_file(&name) {
            files.push((name, entry.path()));
        }
        if files.len() > MAX_FILES {
            return Err(invalid(format!(
                "the directory has more than {MAX_FILES} files: combine them into fewer"
            )));
        }
    }
    Ok(())
}

fn inaccessible(path: &Path, error: &io::Error) -> TableError {
    invalid(format!("cannot read {}: {error}", path.display()))
}
