//! Checks what is published: the license files of each crate, and the version outside the Cargo manifests.

use std::fs;

const VERSION: &str = env!("CARGO_PKG_VERSION");

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the strings in the first array with this key in a manifest.
fn array<'a>(manifest: &'a str, key: &str) -> Option<Vec<&'a str>> {
    let (_, rest) = manifest.split_once(&format!("\n{key} = ["))?;
    let (items, _) = rest.split_once(']')?;
    Some(items.split('"').skip(1).step_by(2).collect())
}

/// Cargo packages the target of a symbolic link. Git for Windows checks such a link out as a text file.
#[test]
#[cfg_attr(windows, ignore = "needs symbolic links")]
fn every_published_crate_has_the_license_files() {
    let workspace = read("Cargo.toml");
    for directory in array(&workspace, "members").unwrap().into_iter().chain(["."]) {
        let manifest = read(&format!("{directory}/Cargo.toml"));
        if manifest.contains("\npublish = false") {
            continue;
        }
        for license in ["LICENSE-APACHE", "LICENSE-MIT"] {
            let text = fs::read_to_string(format!("{directory}/{license}")).unwrap_or_default();
            assert!(text == read(license), "run `ln -sr {license} {directory}/{license}`");
        }
        let is_included = array(&manifest, "include").is_none_or(|patterns| patterns.contains(&"/LICENSE-*"));
        assert!(is_included, "add \"/LICENSE-*\" to `include` in {directory}/Cargo.toml");
    }
}

/// Otherwise a checkout without symbolic links would build another program.
#[test]
fn only_licenses_are_symbolic_links() {
    let mut directories = Vec::from(["bins", "clients", "data", "src"].map(std::path::PathBuf::from));
    directories.extend(["core", "store", "compute", "net"].map(|name| format!("dml-{name}").into()));
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
            let is_license = entry.file_name().to_string_lossy().starts_with("LICENSE-");
            assert!(is_license || !entry.path().is_symlink(), "replace {:?} with a copy", entry.path());
            directories.extend(entry.file_type().unwrap().is_dir().then(|| entry.path()));
        }
    }
    assert!(
        read("dml-net/console/data/penguins.csv") == read("data/penguins.csv"),
        "update the console's copy"
    );
}

#[test]
fn every_file_states_the_version_of_the_workspace() {
    for (path, prefix) in [
        ("CHANGELOG.md", "\n## "),
        ("clients/python/dml/__init__.py", "\n__version__ = \""),
        ("clients/python/pyproject.toml", "\nversion = \""),
        ("deploy/kubernetes/kustomization.yaml", "/dml-db:"),
        ("deploy/kubernetes/kustomization.yaml", "/dml-worker:"),
        ("docs/getting-started/install.md", "a tag such as `v"),
        ("fuzz/.libfuzzer/Cargo.lock", "name = \"dml-core\"\nversion = \""),
    ] {
        let text = read(path);
        let stated = text.split_once(prefix).and_then(|(_, rest)| rest.split(['"', '`', ' ', '\n']).next());
        assert_eq!(stated, Some(VERSION), "the version after {prefix:?} in {path}");
    }
}
