//! Keeps the paths of steps below their connection's URL.

use percent_encoding::percent_decode_str;

/// Maximum length of a path, including its query.
const MAX_PATH_BYTES: usize = 4096;

/// Number of times that a path is decoded, for servers behind proxies that each decode it.
const MAX_DECODINGS: usize = 3;

/// Removes one level of percent-encoding.
pub(super) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

/// Returns the reason if a percent-encoded path could leave the URL that it is appended to.
pub(crate) fn check_path(path: &str) -> Result<(), String> {
    if path.len() > MAX_PATH_BYTES {
        return Err(format!("the path is longer than {MAX_PATH_BYTES} bytes"));
    }
    if path.contains(|c: char| c.is_control() || c == '#' || c == '\\') {
        return Err("the path must not contain control characters, '#' or '\\': percent-encode them".into());
    }
    let mut path = path.split('?').next().unwrap_or_default().to_string();
    if path.starts_with("//") || path.contains("://") {
        return Err("the path must be relative to the connection's URL, without a scheme or a host".into());
    }
    for _ in 0..MAX_DECODINGS {
        path = decode(&path);
    }
    // Some servers treat a backslash as a slash, and ignore what follows a semicolon in a segment.
    let mut segments = path.split(['/', '\\']).map(|segment| segment.split(';').next().unwrap_or_default());
    if segments.any(|segment| matches!(segment.trim(), "." | "..")) {
        return Err("the path must stay below the connection's URL: remove the segments '.' and '..'".into());
    }
    Ok(())
}

/// Returns the rest of `path` if it is `base` or lies below it. `base` has no trailing slash.
pub(super) fn strip_base<'a>(path: &'a str, base: &str) -> Option<&'a str> {
    let rest = path.strip_prefix(base)?;
    (rest.is_empty() || rest.starts_with('/')).then_some(rest)
}
