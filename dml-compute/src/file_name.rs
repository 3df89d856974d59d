//! The file names that Windows can store, by Microsoft's "Naming Files, Paths, and Namespaces".

/// Returns `name`, with underscores where Windows would refuse it, alter it, or take it for a device or a stream.
pub fn for_windows(name: &str) -> String {
    let mut name = name.replace(|c: char| c < ' ' || r#"<>:"/\|?*"#.contains(c), "_");
    if name.ends_with(['.', ' ']) {
        name.push('_');
    }
    let stem = name.split('.').next().unwrap_or_default().trim_end().to_ascii_uppercase();
    let port = stem.strip_prefix("COM").or_else(|| stem.strip_prefix("LPT"));
    let is_port = port.is_some_and(|number| number.chars().count() == 1 && "0123456789¹²³".contains(number));
    if is_port || ["CON", "PRN", "AUX", "NUL", "CONIN$", "CONOUT$"].contains(&stem.as_str()) {
        name.insert(0, '_');
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_names_that_windows_cannot_store_change() {
        for name in ["größe 2.csv", "console.py", "com10", "a.con"] {
            assert_eq!(for_windows(name), name);
        }
        let changed = ["aux.py", "Nul", "com1.tar.gz", "a:b", "why?", "end."].map(for_windows);
        assert_eq!(changed, ["_aux.py", "_Nul", "_com1.tar.gz", "a_b", "why_", "end._"]);
    }
}
