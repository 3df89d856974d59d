//! A directory or a ZIP archive that holds a model and its declaration.

use std::{
    fs::File,
    io::{Cursor, Read},
    path::{Path, PathBuf},
};

use dml_import::MAX_FILE_BYTES;
use zip::ZipArchive;

use super::{ImportError, Imported, Spec, check_size, code, error, from_file, mlflow, python};

/// The name of the declaration.
pub(super) const SPEC_FILE: &str = "dml.spec.json";

/// The maximum size of a declaration, and of an `MLmodel` file.
pub(super) const MAX_METADATA_BYTES: usize = 4 << 20;

/// The maximum number of files.
pub(super) const MAX_FILES: usize = 10_000;

pub(super) fn is_archive(bytes: &[u8]) -> bool {
    bytes.starts_with(b"PK\x03\x04")
}

/// Returns the size of an archive's files.
pub(super) fn expanded_size(bytes: &[u8]) -> Option<u64> {
    let mut zip = is_archive(bytes).then(|| ZipArchive::new(Cursor::new(bytes)))?.ok()?;
    let sizes = (0..zip.len()).map(|at| zip.by_index_raw(at).map_or(0, |file| file.size()));
    Some(sizes.fold(0, u64::saturating_add))
}

enum Source<'a> {
    Directory(PathBuf),
    Archive(ZipArchive<Cursor<&'a [u8]>>),
}

pub(super) struct Package<'a> {
    source: Source<'a>,
    /// The only files that can be read, whatever paths the model names.
    names: Vec<String>,
    bytes_read: u64,
}

impl<'a> Package<'a> {
    pub(super) fn directory(path: &Path) -> Result<Self, ImportError> {
        let mut names = Vec::new();
        for entry in path.read_dir().map_err(error)?.take(MAX_FILES + 1) {
            let entry = entry.map_err(error)?;
            names.extend(entry.file_name().into_string().ok().filter(|_| entry.path().is_file()));
        }
        Ok(Self { source: Source::Directory(path.into()), names, bytes_read: 0 })
    }

    pub(super) fn archive(bytes: &'a [u8]) -> Result<Self, ImportError> {
        let zip = ZipArchive::new(Cursor::new(bytes))
            .map_err(|why| error(format!("the ZIP archive is truncated or corrupt: {why}")))?;
        let names =
            zip.file_names().flatten().filter(|name| !name.ends_with('/') && !name.starts_with("__MACOSX/"));
        let names = names.map(String::from).collect();
        Ok(Self { source: Source::Archive(zip), names, bytes_read: 0 })
    }

    /// Imports the model. The fields of `given` replace those of the package's declaration.
    pub(super) fn import(mut self, given: &Spec) -> Result<Imported, ImportError> {
        if self.names.len() > MAX_FILES {
            return Err(error(format!("it has more than {MAX_FILES} files: include only the model")));
        }
        let mut spec = Spec::new();
        let stored = self.find(python::MANIFEST)?;
        for name in stored.iter().cloned().chain(self.find(SPEC_FILE)?) {
            let fields: Spec = serde_json::from_slice(&self.read(&name, MAX_METADATA_BYTES)?)
                .map_err(|why| error(format!("{name} is invalid: {why}")))?;
            spec.extend(fields);
            self.names.retain(|other| *other != name);
        }
        spec.extend(given.clone());
        if let Some(folder) = stored.as_deref().and_then(|path| path.strip_suffix(python::MANIFEST)) {
            return python::import(&mut self, folder, spec);
        }
        let script = self.names.iter().any(|name| name == python::ENTRY_POINT);
        let manifest = self.find(mlflow::MANIFEST)?;
        // A script may read an MLflow model in a folder beside it.
        if let Some(manifest) = manifest.filter(|path| !script || !path.contains('/')) {
            return mlflow::import(&mut self, &manifest, spec);
        }
        if let Some(folder) =
            self.find(python::ENTRY_POINT)?.as_deref().and_then(|path| path.strip_suffix(python::ENTRY_POINT))
        {
            return python::import(&mut self, folder, spec);
        }
        let [name] = &self.names[..] else {
            return Err(error(format!(
                "it is neither an MLflow model directory, which has a file MLmodel, nor Python code with a model.py, nor one model file with an optional {SPEC_FILE}"
            )));
        };
        let name = name.clone();
        from_file(self.read(&name, MAX_FILE_BYTES)?, &spec)
    }

    /// Returns the paths of the code in `folder`, relative to that, and makes all of it readable.
    pub(super) fn code(&mut self, folder: &str) -> Result<Vec<String>, ImportError> {
        if let Source::Directory(path) = &self.source {
            self.names = code::list(path)?;
        }
        let paths = self.names.iter().filter_map(|name| name.strip_prefix(folder));
        let mut paths = Vec::from_iter(paths.filter(|path| !code::is_left_out(path)).map(String::from));
        paths.sort_unstable();
        Ok(paths)
    }

    /// Returns the path of the least nested file with this name. MLflow keeps copies in a folder `metadata`.
    fn find(&self, name: &str) -> Result<Option<String>, ImportError> {
        let paths = self.names.iter().filter(|path| path.rsplit('/').next() == Some(name));
        let mut found: Vec<_> = paths.map(|path| (path.matches('/').count(), path)).collect();
        found.sort_unstable();
        if let [(depth, first), (next_depth, second), ..] = found[..]
            && depth == next_depth
        {
            return Err(error(format!("it has both {first} and {second}: include only one model")));
        }
        Ok(found.first().map(|(_, path)| (*path).clone()))
    }

    pub(super) fn read(&mut self, name: &str, limit: usize) -> Result<Vec<u8>, ImportError> {
        if !self.names.iter().any(|listed| listed == name) {
            return Err(error(format!("it has no file {name:?}: include the whole model directory")));
        }
        let unreadable = |why: std::io::Error| error(format!("cannot read {name}: {why}"));
        let (size, file): (u64, Box<dyn Read + '_>) = match &mut self.source {
            Source::Directory(path) => {
                let file = File::open(path.join(name)).map_err(unreadable)?;
                (file.metadata().map_err(unreadable)?.len(), Box::new(file))
            }
            Source::Archive(zip) => {
                let file = zip.by_name(name).map_err(|why| unreadable(why.into()))?;
                (file.size(), Box::new(file))
            }
        };
        if size > limit as u64 {
            return Err(error(format!("{name} exceeds the limit of {} MiB", limit >> 20)));
        }
        self.bytes_read += size;
        check_size(self.bytes_read)?;
        let mut bytes = Vec::new();
        // Reading past the stated size verifies the checksum.
        if file.take(size + 1).read_to_end(&mut bytes).map_err(unreadable)? as u64 != size {
            return Err(error(format!("{name} is truncated or corrupt")));
        }
        Ok(bytes)
    }
}
