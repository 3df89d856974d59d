//! Guards the frozen files against edits.

use std::{collections::BTreeMap, fs, path::Path};

use super::{
    compare::assert_none,
    fixtures::{FROZEN, sha256},
};

/// In the format of `sha256sum`.
const MANIFEST: &str = "SHA256SUMS";

#[test]
fn frozen_files_are_unchanged() {
    let mut digests = BTreeMap::new();
    hash_files(Path::new(FROZEN), &mut digests);
    digests.remove(MANIFEST);

    let manifest = fs::read_to_string(Path::new(FROZEN).join(MANIFEST)).unwrap();
    let mut problems = Vec::new();
    for line in manifest.lines() {
        let (expected, name) = line.split_once("  ").unwrap();
        match digests.remove(name) {
            Some(actual) if actual == expected => {}
            Some(_) => problems.push(format!("{name} was modified")),
            None => problems.push(format!("{name} is missing")),
        }
    }
    problems.extend(digests.keys().map(|name| format!("{name} is not listed in {MANIFEST}")));
    assert_none(&problems);
}

/// Adds the digest of each file below `directory`, except those that Python or a file manager may leave there.
fn hash_files(directory: &Path, digests: &mut BTreeMap<String, String>) {
    for entry in fs::read_dir(directory).unwrap() {
        let path = entry.unwrap().path();
        let file_name = path.file_name().unwrap().to_string_lossy();
        if file_name.starts_with('.') || file_name == "__pycache__" {
            continue;
        }
        if path.is_dir() {
            hash_files(&path, digests);
        } else {
            let name = path.strip_prefix(FROZEN).unwrap().display().to_string();
            digests.insert(name, sha256(&fs::read(&path).unwrap()));
        }
    }
}
