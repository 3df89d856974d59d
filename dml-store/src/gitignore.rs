//! Keeps data and keys out of Git. Their directory is often inside a project.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write},
    path::Path,
};

/// The name of the file with the patterns.
pub const FILE: &str = ".gitignore";

const HEADING: &str = "# DML's data and credentials";

/// Appends the patterns that a directory's `.gitignore` lacks, and keeps the lines that it has.
///
/// Patterns must match only DML's files. With `*`, a project in the same directory would be hidden.
pub fn add(directory: &Path, patterns: &[String]) -> io::Result<()> {
    let path = directory.join(FILE);
    let existing = match path.symlink_metadata() {
        Ok(metadata) if metadata.is_file() => String::from_utf8_lossy(&fs::read(&path)?).into_owned(),
        Ok(_) => return Err(io::Error::other("it is not a regular file, so Git does not read it")),
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        Err(error) => return Err(error),
    };
    let is_missing = |pattern: &&str| !existing.lines().any(|line| line == *pattern);
    let mut lines: Vec<&str> = patterns.iter().map(String::as_str).filter(is_missing).collect();
    if lines.is_empty() {
        return Ok(());
    }
    // The file hides itself too, unless the user has written it, or will want one here.
    if path.symlink_metadata().is_err() && !directory.join(".git").exists() {
        lines.insert(0, "/.gitignore");
    }
    if is_missing(&HEADING) {
        lines.insert(0, HEADING);
    }
    let separator = if existing.is_empty() || existing.ends_with('\n') { "" } else { "\n" };
    let mut file = File::options().append(true).create(true).open(&path)?;
    file.write_all(format!("{separator}{}\n", lines.join("\n")).as_bytes())
}

/// Returns the pattern that matches only the entry `name`.
pub fn literal(name: &str) -> String {
    let mut pattern = String::from("/");
    for c in name.chars() {
        match c {
            '\\' | '*' | '?' | '[' | ' ' => pattern.extend(['\\', c]),
            '\n' | '\r' => pattern.push('?'),
            _ => pattern.push(c),
        }
    }
    pattern
}
