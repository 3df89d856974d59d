//! Stores a task's local input files in the cluster, as versioned files.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{self, stdin},
    path::{Path, PathBuf},
};

use dml_core::Digest;
use dml_net::{client::FILE_PREFIX, protocol::format::is_name_char, view::NameQuery};
use futures_util::{StreamExt, TryStreamExt, stream};

use crate::cli::{
    connect::Session,
    console::{Console, counted},
    error::CliError,
    progress, transfer,
};

/// The prefix of the names under which local files are stored.
const FOLDER: &str = "tasks/inputs/";

const CONCURRENT_UPLOADS: usize = 8;

/// One input file of a task.
enum Input {
    /// A versioned file or a prefix of such files.
    Stored(String),
    Stdin,
    /// The absolute path of a local file.
    Local(PathBuf),
}

/// Returns the versioned files that `arguments` stand for, in order, and first uploads those that are local.
pub(super) async fn store(session: &Session<'_>, arguments: &[String]) -> Result<Vec<String>, CliError> {
    let mut inputs = Vec::new();
    let mut roots = Vec::new();
    for argument in arguments {
        let path = Path::new(argument);
        match argument.strip_prefix(FILE_PREFIX) {
            Some(name) if !path.exists() => inputs.push(Input::Stored(name.into())),
            _ if argument == "-" => inputs.push(Input::Stdin),
            _ => {
                let root = absolute(path).map_err(|error| CliError::file(path, &error))?;
                let files = list_files(&root).map_err(|error| {
                    CliError::file(path, &error)
                        .hint("write a versioned file as file:NAME, and a dataset as --dataset NAME")
                })?;
                if files.is_empty() {
                    return Err(CliError::input(format!("the directory {argument} has no files")));
                }
                inputs.extend(files.into_iter().map(Input::Local));
                roots.push(root);
            }
        }
    }
    let base = common_parent(&roots);
    let names = stored_names(&inputs, &base);
    for (path, name) in &names {
        let relative = path.strip_prefix(&base).unwrap_or(path);
        if *name != stored_name(relative) {
            session.console.eprint(&format!("note: {} is {name} in the output", relative.display()));
        }
    }
    // Concurrent uploads share one bar, and a single upload has its own.
    let quiet = session.console.without_progress();
    let (each, overall) =
        if inputs.len() == 1 { (session.console, &quiet) } else { (&quiet, session.console) };
    let bar = progress::files(overall, "uploading", inputs.len());
    let uploads = stream::iter(&inputs).map(|input| store_one(session, each, input, &names));
    let stored: Vec<(String, bool)> =
        uploads.buffered(CONCURRENT_UPLOADS).inspect(|_| bar.inc(1)).try_collect().await?;
    bar.finish_and_clear();
    let uploaded = stored.iter().filter(|(_, is_new)| *is_new).count() as u64;
    if uploaded > 0 {
        session.console.eprint(&format!("stored {} under {FOLDER}", counted(uploaded, "file")));
    }
    Ok(stored.into_iter().map(|(reference, _)| reference).collect())
}

/// Returns the reference to an input, and `true` if it was uploaded. The reference of a local file includes the version,
/// so that another upload under the same name cannot change the task's input.
async fn store_one(
    session: &Session<'_>,
    console: &Console,
    input: &Input,
    names: &BTreeMap<&Path, String>,
) -> Result<(String, bool), CliError> {
    let client = &session.client;
    let stored = match input {
        Input::Stored(reference) => return Ok((reference.clone(), false)),
        Input::Stdin => {
            let name = format!("{FOLDER}stdin");
            let send = |chunks| client.upload_file(&name, chunks, None);
            transfer::upload(console, "stdin", Box::new(stdin()), None, send).await?
        }
        Input::Local(path) => {
            let name = &names[path.as_path()];
            if let Some(version) = unchanged_version(session, name, path).await? {
                return Ok((format!("{name}@{version}"), false));
            }
            transfer::upload_file(console, path, |chunks| client.upload_file(name, chunks, None)).await?
        }
    };
    Ok((format!("{}@{}", stored.name, stored.version), true))
}

/// Returns the newest version of `name` if it has the content of the file at `path`.
async fn unchanged_version(session: &Session<'_>, name: &str, path: &Path) -> Result<Option<u64>, CliError> {
    let query = NameQuery { limit: Some(1), ..Default::default() };
    let newest = match session.client.file_versions(name, &query).await.map_err(CliError::from) {
        Err(error) if error.is_not_found() => None,
        page => page?.items.pop(),
    };
    let metadata = fs::metadata(path).map_err(|error| CliError::file(path, &error))?;
    // A pipe can be read only once.
    let Some(newest) = newest.filter(|newest| metadata.is_file() && newest.bytes == metadata.len()) else {
        return Ok(None);
    };
    let digest = transfer::digest_of(path).map_err(|error| CliError::file(path, &error))?;
    Ok((newest.digest == Some(digest)).then_some(newest.version))
}

/// Makes a path absolute, but keeps the name of a symbolic link.
fn absolute(path: &Path) -> io::Result<PathBuf> {
    match path.parent().zip(path.file_name()) {
        Some((parent, name)) => Ok(Path::new(".").join(parent).canonicalize()?.join(name)),
        None => path.canonicalize(),
    }
}

/// Returns `root` if it is a file, or else the files below it in name order. Skips hidden entries, and links to
/// directories, which could form a cycle.
fn list_files(root: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(root)?.is_dir() {
        return Ok(vec![root.into()]);
    }
    let mut entries = fs::read_dir(root)?.collect::<io::Result<Vec<_>>>()?;
    entries.retain(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    entries.sort_by_key(fs::DirEntry::file_name);
    let mut files = Vec::new();
    for entry in entries {
        if entry.file_type()?.is_dir() {
            files.extend(list_files(&entry.path())?);
        } else if entry.path().is_file() {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// Returns the deepest directory that contains all of `paths`. Relative to it, their names are distinct.
fn common_parent(paths: &[PathBuf]) -> PathBuf {
    let mut candidates = paths.first().into_iter().flat_map(|first| first.ancestors().skip(1));
    let contains_all = |parent: &&Path| paths.iter().all(|path| path != parent && path.starts_with(parent));
    candidates.find(contains_all).unwrap_or(Path::new("/")).into()
}

/// Returns the name in the cluster for each local file. Characters that a name cannot have become `_`, and paths that would
/// then be confused also get a tag, as in `R_D#1f2e3d4c.csv`.
fn stored_names<'a>(inputs: &'a [Input], base: &Path) -> BTreeMap<&'a Path, String> {
    let relative = |path: &'a Path| path.strip_prefix(base).unwrap_or(path);
    let mut by_name: BTreeMap<String, BTreeSet<&Path>> = BTreeMap::new();
    for input in inputs {
        if let Input::Local(path) = input {
            by_name.entry(stored_name(relative(path))).or_default().insert(path);
        }
    }
    let mut names = BTreeMap::new();
    for (name, paths) in &by_name {
        for path in paths {
            let is_own = paths.len() == 1 || name.strip_prefix(FOLDER).map(Path::new) == Some(relative(path));
            names.insert(*path, if is_own { name.clone() } else { tagged(name, relative(path)) });
        }
    }
    names
}

fn stored_name(path: &Path) -> String {
    let clean = |part: &std::ffi::OsStr| {
        let part = part.to_string_lossy().trim().replace(|c| c == '@' || !is_name_char(c), "_");
        if matches!(part.as_str(), "" | "." | "..") { "_".into() } else { part }
    };
    FOLDER.to_string() + &path.iter().map(clean).collect::<Vec<_>>().join("/")
}

fn tagged(name: &str, path: &Path) -> String {
    let start = name.rfind('/').unwrap_or(0);
    let (stem, extensions) = name.split_at(name[start..].find('.').map_or(name.len(), |dot| start + dot));
    format!("{stem}#{}{extensions}", &Digest::of(path.as_os_str().as_encoded_bytes()).to_string()[..8])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_keep_the_part_of_the_path_that_distinguishes_them() {
        let parent = |paths: &[&str]| common_parent(&paths.iter().map(PathBuf::from).collect::<Vec<_>>());
        assert_eq!(parent(&["/home/photos"]), Path::new("/home"));
        assert_eq!(parent(&["/home/a/x.csv", "/home/b/x.csv"]), Path::new("/home"));
        assert_eq!(parent(&["/home/a/x.csv", "/home/a"]), Path::new("/home"));
        assert_eq!(stored_name(Path::new("año 1/it's@2x.png")), "tasks/inputs/año 1/it_s_2x.png");
    }

    #[test]
    fn paths_that_differ_only_in_punctuation_get_distinct_names() {
        let inputs = ["/R&D.csv.gz", "/R_D.csv.gz", "/R!D.csv.gz", "/R&D.csv.gz", "/a&b"]
            .map(|path| Input::Local(path.into()));
        let names = stored_names(&inputs, Path::new("/"));
        assert_eq!(BTreeSet::from_iter(names.values()).len(), 4);
        assert_eq!(names[Path::new("/R_D.csv.gz")], "tasks/inputs/R_D.csv.gz");
        assert_eq!(names[Path::new("/a&b")], "tasks/inputs/a_b");
        assert!(names[Path::new("/R&D.csv.gz")].ends_with(".csv.gz"));
    }
}
