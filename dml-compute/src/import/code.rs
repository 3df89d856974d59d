//! A directory of code as a ZIP archive. The same files always give the same bytes, so its digest identifies the code.

use std::{
    fs::{self, File},
    io::{self, Cursor, Read, Write},
    path::Path,
};

use zip::{CompressionMethod, ZipArchive, ZipWriter, write::SimpleFileOptions};

use super::{ImportError, check_size, error, package::MAX_FILES};

/// The name of the file that pins the packages of some code.
pub const LOCK_FILE: &str = "requirements.txt";

/// The maximum nesting of directories, which also ends a cycle of links.
const MAX_DEPTH: usize = 32;

/// Returns the archive of a directory, without its hidden files, caches and virtual environments.
pub fn pack_directory(directory: &Path) -> Result<Vec<u8>, ImportError> {
    let mut total = 0;
    let read = |name: String| {
        let path = directory.join(&name);
        let unreadable = |why| error(format!("cannot read {name}: {why}"));
        total += path.metadata().map_err(unreadable)?.len();
        check_size(total)?;
        let content = fs::read(path).map_err(unreadable)?;
        Ok((name, content))
    };
    pack(list(directory)?.into_iter().map(read))
}

/// Returns the archive of one file.
pub fn pack_file(name: &str, content: Vec<u8>) -> Result<Vec<u8>, ImportError> {
    pack([Ok((name.into(), content))].into_iter())
}

/// Returns the name of the versioned file that holds the archive with this digest.
pub fn stored_name(digest: dml_core::Digest) -> String {
    format!("code/{digest}.zip")
}

/// Returns `true` for a path that is no part of the code. Hidden files such as `.env` may hold secrets.
pub(super) fn is_left_out(path: &str) -> bool {
    path.split('/').any(|name| name.starts_with('.') || name == "__pycache__")
}

/// Returns the relative paths of a directory's code, in order.
pub(super) fn list(directory: &Path) -> Result<Vec<String>, ImportError> {
    let mut names = Vec::new();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        let unreadable = |why| error(format!("cannot read {}: {why}", directory.join(&folder).display()));
        for entry in directory.join(&folder).read_dir().map_err(unreadable)? {
            let path = entry.map_err(unreadable)?.path();
            let name = path.file_name().and_then(|name| name.to_str());
            let name =
                name.ok_or_else(|| error(format!("the name of {} is not UTF-8: rename it", path.display())))?;
            if is_left_out(name) || path.join("pyvenv.cfg").is_file() {
                continue;
            }
            if path.is_dir() {
                folders.push(format!("{folder}{name}/"));
            } else if path.is_file() {
                names.push(format!("{folder}{name}"));
            }
        }
        if names.len() + folders.len() > MAX_FILES || folder.matches('/').count() > MAX_DEPTH {
            return Err(error(format!(
                "it has more than {MAX_FILES} files or {MAX_DEPTH} levels: include only the code and what it reads"
            )));
        }
    }
    names.sort_unstable();
    Ok(names)
}

/// Returns an archive of these paths and contents. Weights hardly compress, so nothing is compressed.
pub(super) fn pack(
    files: impl Iterator<Item = Result<(String, Vec<u8>), ImportError>>,
) -> Result<Vec<u8>, ImportError> {
    let options =
        SimpleFileOptions::DEFAULT.compression_method(CompressionMethod::Stored).system(zip::System::Unix);
    let mut archive = ZipWriter::new(Cursor::new(Vec::new()));
    for file in files {
        let (name, content) = file?;
        archive.start_file(name, options).map_err(error)?;
        archive.write_all(&content).map_err(error)?;
    }
    Ok(archive.finish().map_err(error)?.into_inner())
}

/// Extracts an archive into an empty directory. It creates only regular files, and only within that.
pub fn unpack(bytes: &[u8], directory: &Path) -> Result<(), ImportError> {
    let mut archive =
        ZipArchive::new(Cursor::new(bytes)).map_err(|why| error(format!("it is no ZIP archive: {why}")))?;
    if archive.len() > MAX_FILES {
        return Err(error(format!("it has more than {MAX_FILES} files")));
    }
    let mut total: u64 = 0;
    for at in 0..archive.len() {
        let mut file = archive.by_index(at).map_err(error)?;
        let size = file.size();
        total = total.saturating_add(size);
        check_size(total)?;
        let name =
            file.enclosed_name().ok_or_else(|| error("one of its files has a path outside the archive"))?;
        if file.is_dir() {
            continue;
        }
        let path = directory.join(&name);
        let mut extract = || {
            let mut parts = name.iter().map(|part| part.to_string_lossy());
            if cfg!(windows) && parts.any(|part| part != crate::file_name::for_windows(&part)) {
                return Err(io::Error::other("Windows cannot store a file of this name: rename it"));
            }
            fs::create_dir_all(path.parent().unwrap_or(directory))?;
            // Reading past the stated size verifies the checksum.
            let copied = io::copy(&mut (&mut file).take(size + 1), &mut File::create_new(&path)?)?;
            if copied == size { Ok(()) } else { Err(io::Error::other("it is truncated or corrupt")) }
        };
        extract().map_err(|why| error(format!("cannot extract {}: {why}", name.display())))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_packed_without_its_secrets_and_caches() {
        let [source, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for name in ["b.py", "lib/größe.py", ".env", "lib/__pycache__/a.pyc", "venv/pyvenv.cfg"] {
            let path = source.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, name).unwrap();
        }
        let archive = pack_directory(source.path()).unwrap();
        unpack(&archive, copy.path()).unwrap();
        assert_eq!(list(copy.path()).unwrap(), ["b.py", "lib/größe.py"]);
        assert!(!copy.path().join(".env").exists());
        assert_eq!(pack_directory(copy.path()).unwrap(), archive);
    }

    #[test]
    fn no_file_is_extracted_outside_its_directory() {
        let parent = tempfile::tempdir().unwrap();
        let archive = pack_file("../escaped", vec![1]).unwrap();
        assert!(unpack(&archive, &parent.path().join("code")).is_err());
        assert!(!parent.path().join("escaped").exists());
    }
}
