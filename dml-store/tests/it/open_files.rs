//! Tests on a disk that, like some Windows file systems, does not replace a file that another thread is reading.

use std::{any::Any, io, path::PathBuf, sync::Arc};

use dml_core::Digest;
use dml_store::{DirEntry, Disk, DiskFile, DiskSpace, DiskStore, Store, sim::SimDisk};

/// A disk on which every file seems to be open.
struct BusyDisk(SimDisk);

impl Disk for BusyDisk {
    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        match self.0.entry(to)? {
            Some(_) => Err(io::ErrorKind::PermissionDenied.into()),
            None => self.0.rename(from, to),
        }
    }

    fn place(&self, path: &str) -> PathBuf {
        self.0.place(path)
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        self.0.read(path)
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.0.open(path)
    }

    fn create(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        self.0.create(path)
    }

    fn entry(&self, path: &str) -> io::Result<Option<DirEntry>> {
        self.0.entry(path)
    }

    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>> {
        self.0.list(dir)
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.0.remove(path)
    }

    fn touch(&self, path: &str) -> io::Result<()> {
        self.0.touch(path)
    }

    fn create_dir(&self, path: &str) -> io::Result<()> {
        self.0.create_dir(path)
    }

    fn sync_dir(&self, path: &str) -> io::Result<()> {
        self.0.sync_dir(path)
    }

    fn room(&self) -> io::Result<Option<DiskSpace>> {
        self.0.room()
    }

    fn lock(&self, path: &str) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        self.0.lock(path)
    }
}

#[test]
fn the_second_writer_of_a_blob_keeps_the_file_of_the_first() {
    let disk = SimDisk::new(1);
    let store = DiskStore::open_on(BusyDisk(disk.clone())).unwrap();
    let blob = (Digest::of(b"table"), &b"table"[..]);
    // As with concurrent writers, both find the blob missing before either renames its file.
    store.put_blobs(&[blob, blob]).unwrap();
    assert_eq!(store.blob(blob.0).unwrap().unwrap(), blob.1);
    assert!(disk.list("tmp").unwrap().is_empty());
}
