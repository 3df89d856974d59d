//! Tests of the data directory: layout, format detection, locking and permissions.

use std::{fs, path::Path};

use dml_core::Digest;
use dml_store::{DiskStore, FORMAT, Store, StoreError};

fn open_error(path: &Path) -> StoreError {
    DiskStore::open(path).map(drop).expect_err("opening should fail")
}

/// Every later version must be able to read this layout.
#[test]
fn layout_is_stable() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("new/data");
    let store = DiskStore::open(&path).unwrap();
    let digest = Digest::of(b"");
    store.put_blob(digest, b"").unwrap();
    store.commit(&[(digest, Some(vec![1]))]).unwrap();
    assert_eq!(store.path(), path);

    assert_eq!(FORMAT, 4);
    assert_eq!(fs::read_to_string(path.join("FORMAT")).unwrap(), "dml-data 4\n");
    let hex = "af1349b9f5f9a1a6a0404dea36dcc9499bcb25c9adc112b7cc9a93cae41f3262";
    assert!(path.join("blobs/af").join(hex).is_file());
    assert_eq!(
        file_names(&path),
        [
            ".gitignore",
            "FORMAT",
            "blobs",
            "lock",
            "quarantine",
            "records.log",
            "records.redb",
            "reserve",
            "tmp"
        ]
    );
    let buckets: Vec<String> = (0..256).map(|n| format!("{n:02x}")).collect();
    assert_eq!(file_names(&path.join("blobs")), buckets);
    assert_eq!(file_names(&path.join("tmp")), [""; 0]);
}

#[test]
fn an_existing_directory_ignores_only_its_own_entries() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(".gitignore");
    DiskStore::open(dir.path()).unwrap();
    fs::remove_file(&file).unwrap();
    fs::write(dir.path().join("records.csv"), "").unwrap();
    DiskStore::open(dir.path()).unwrap();
    let patterns = fs::read_to_string(file).unwrap();
    let mut visible = file_names(dir.path());
    for pattern in patterns.lines().map(|line| line.trim_matches('/')) {
        match pattern.strip_suffix('*') {
            Some(prefix) => visible.retain(|name| !name.starts_with(prefix)),
            None => visible.retain(|name| name != pattern),
        }
    }
    assert_eq!(visible, ["records.csv"]);
}

#[test]
fn a_gitignore_is_neither_foreign_nor_overwritten() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join(".gitignore");
    fs::write(&file, "mine").unwrap();
    DiskStore::open(dir.path()).unwrap();
    let patterns = fs::read_to_string(&file).unwrap();
    assert!(patterns.starts_with("mine\n") && patterns.contains("\n/blobs/\n"), "{patterns}");
    assert!(!patterns.contains("/.gitignore"), "{patterns}");
    DiskStore::open(dir.path()).unwrap();
    assert_eq!(fs::read_to_string(file).unwrap(), patterns);
}

fn file_names(dir: &Path) -> Vec<String> {
    let mut file_names: Vec<String> = fs::read_dir(dir)
        .expect("the directory is readable")
        .map(|entry| entry.expect("the entry is readable").file_name())
        .map(|name| name.to_string_lossy().into_owned())
        .collect();
    file_names.sort();
    file_names
}

#[cfg(unix)]
#[test]
fn disk_space_comes_from_the_file_system() {
    let dir = tempfile::tempdir().unwrap();
    let space = DiskStore::open(dir.path()).unwrap().room().unwrap().expect("Unix reports disk space");
    assert!(0 < space.free && space.free < space.total, "{space:?}");
}

#[cfg(unix)]
#[test]
fn a_new_directory_is_owner_only() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("data");
    DiskStore::open(&path).unwrap();
    assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o700);
}

#[cfg(unix)]
#[test]
fn only_the_stores_own_entries_become_private() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name);
    let is_open = |name: &str| fs::metadata(path(name)).unwrap().permissions().mode() & 0o077 != 0;
    let digest = Digest::of(b"");
    DiskStore::open(dir.path()).unwrap().put_blob(digest, b"").unwrap();
    assert!(!is_open(&format!("blobs/af/{digest}")));

    fs::write(path("notes.txt"), "").unwrap();
    for name in file_names(dir.path()).into_iter().chain([".".into()]) {
        fs::set_permissions(path(&name), fs::Permissions::from_mode(0o755)).unwrap();
    }
    DiskStore::open(dir.path()).unwrap();
    let open: Vec<String> = file_names(dir.path()).into_iter().filter(|name| is_open(name)).collect();
    assert_eq!(open, [".gitignore", "notes.txt"]);
    assert!(is_open("."));
}

#[test]
fn an_unrelated_directory_is_rejected_and_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("thesis.tex"), "years of work").unwrap();
    let error = open_error(dir.path());
    assert!(matches!(error, StoreError::NotOurs { .. }), "{error}");
    let text = error.to_string();
    assert!(
        text.contains("not a DML data directory") && text.contains(dir.path().to_str().unwrap()),
        "{text}"
    );
    assert_eq!(file_names(dir.path()), ["thesis.tex"]);
    assert!(matches!(open_error(&dir.path().join("thesis.tex")), StoreError::NotOurs { .. }));
    fs::write(dir.path().join("FORMAT"), "A4").unwrap();
    assert!(matches!(open_error(dir.path()), StoreError::NotOurs { .. }));
}

#[test]
fn a_fresh_volume_with_lost_and_found_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("lost+found")).unwrap();
    DiskStore::open(dir.path()).unwrap();
}

#[test]
fn a_directory_that_a_file_manager_has_shown_is_accepted() {
    let dir = tempfile::tempdir().unwrap();
    for name in [".DS_Store", "desktop.ini", "Thumbs.db"] {
        fs::write(dir.path().join(name), "").unwrap();
    }
    DiskStore::open(dir.path()).unwrap();
}

#[test]
fn a_newer_format_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    DiskStore::open(dir.path()).unwrap();
    fs::write(dir.path().join("FORMAT"), "dml-data 5\n").unwrap();
    let error = open_error(dir.path());
    assert!(matches!(error, StoreError::Newer { found: 5, known: 4, .. }), "{error}");
    assert!(error.to_string().contains("upgrade this program"), "{error}");
}

#[test]
fn a_format_that_no_release_wrote_is_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("FORMAT"), "dml-data 2\n").unwrap();
    assert!(matches!(open_error(dir.path()), StoreError::NotOurs { .. }));
    assert_eq!(file_names(dir.path()), ["FORMAT"]);
}

#[test]
fn the_directory_lock_is_exclusive() {
    let dir = tempfile::tempdir().unwrap();
    let store = DiskStore::open(dir.path()).unwrap();
    let error = open_error(dir.path());
    assert!(matches!(error, StoreError::InUse { .. }), "{error}");
    assert!(error.to_string().contains("stop it, or connect to it with --cluster"), "{error}");
    store.set_setting("a", b"still works").unwrap();
    drop(store);
    assert_eq!(
        DiskStore::open(dir.path()).unwrap().setting("a").unwrap().as_deref(),
        Some(&b"still works"[..])
    );
}

#[test]
fn temporary_files_are_cleared_and_stray_files_ignored() {
    let dir = tempfile::tempdir().unwrap();
    DiskStore::open(dir.path()).unwrap();
    fs::write(dir.path().join("tmp/0"), "half a bl").unwrap();
    fs::write(dir.path().join("blobs/00/notes.txt"), "not a blob").unwrap();
    let store = DiskStore::open(dir.path()).unwrap();
    assert_eq!(file_names(&dir.path().join("tmp")), [""; 0]);
    assert_eq!(store.blobs().unwrap(), []);
}

#[cfg(unix)]
#[test]
fn a_read_only_directory_is_reported() {
    use std::os::unix::fs::PermissionsExt;
    let test = || {
        // Root ignores file permissions. On Linux one thread can become another user without affecting other tests.
        #[cfg(target_os = "linux")]
        if rustix::process::geteuid().is_root() {
            rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65534)).unwrap();
        }
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o500)).unwrap();
        for path in [dir.path().to_owned(), dir.path().join("data")] {
            let error = open_error(&path);
            assert!(matches!(error, StoreError::ReadOnly { .. }), "{error}");
        }
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o700)).unwrap();
    };
    std::thread::spawn(test).join().unwrap();
}
