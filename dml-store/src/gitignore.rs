//! Keeps a data directory out of Git. It is often inside a project, and holds tables and credentials.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
};

pub(crate) const FILE: &str = ".gitignore";

/// The entries of the store and of DML's programs. With `*`, a project that grew in the same directory would be hidden.
const PATTERNS: &str = "\
# DML's data and credentials
/.gitignore
/FORMAT
/FORMAT.new
/blobs/
/claim
/endpoint/
/lock
/logs/
/machine/
/quarantine/
/records.log*
/records.redb*
/reserve
/tmp/
";

/// Writes the file unless the directory has one. The store must be open.
pub(crate) fn ensure(directory: &Path) -> io::Result<()> {
    let path = directory.join(FILE);
    if path.symlink_metadata().is_ok() {
        return Ok(());
    }
    // A partial file would never be repaired, because it could be the user's.
    let temporary = directory.join("tmp").join(FILE);
    let mut file = File::create(&temporary)?;
    file.write_all(PATTERNS.as_bytes())?;
    file.sync_data()?;
    fs::rename(temporary, path)
}
