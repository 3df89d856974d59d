//! The [`Disk`] implementation for the local file system.

use std::{
    any::Any,
    fs::{self, File, Metadata, TryLockError},
    io::{self, ErrorKind, Read, Seek, SeekFrom, Write},
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
    time::SystemTime,
};

use crate::{DirEntry, Disk, DiskFile, DiskSpace, private};

/// A [`Disk`] backed by a directory in the local file system.
#[derive(Debug, Clone)]
pub struct LocalDisk {
    root: PathBuf,
}

impl LocalDisk {
    /// Opens the directory `root`. If it is missing, creates it and its parents with owner-only permissions.
    pub fn open(root: impl Into<PathBuf>) -> io::Result<Self> {
        let root = root.into();
        let missing: Vec<&Path> =
            root.ancestors().take_while(|dir| !dir.as_os_str().is_empty() && !dir.exists()).collect();
        if !missing.is_empty() {
            private::create_dir_all(&root)?;
        }
        // A new directory is durable only once its parent is synced. Otherwise a power loss could drop the whole store.
        for dir in missing {
            sync_dir(dir.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?;
        }
        Ok(Self { root })
    }
}

impl Disk for LocalDisk {
    fn place(&self, path: &str) -> PathBuf {
        if path.is_empty() { self.root.clone() } else { self.root.join(path) }
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        fs::read(self.place(path))
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(LocalFile(Mutex::new(File::options().read(true).write(true).open(self.place(path))?))))
    }

    fn create(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let file = private::file_options().create(true).truncate(true).open(self.place(path))?;
        Ok(Arc::new(LocalFile(Mutex::new(file))))
    }

    fn entry(&self, path: &str) -> io::Result<Option<DirEntry>> {
        match fs::metadata(self.place(path)) {
            Ok(metadata) => {
                let name = path.rsplit('/').next().unwrap_or_default();
                dir_entry(name.to_owned(), &metadata).map(Some)
            }
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>> {
        let mut entries = Vec::new();
        for entry in fs::read_dir(self.place(dir))? {
            let entry = entry?;
            match entry.metadata() {
                Ok(metadata) => {
                    entries.push(dir_entry(entry.file_name().to_string_lossy().into_owned(), &metadata)?)
                }
                // The entry was removed during the listing.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                Err(error) => return Err(error),
            }
        }
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.place(from), self.place(to))
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        fs::remove_file(self.place(path))
    }

    fn touch(&self, path: &str) -> io::Result<()> {
        File::options().write(true).open(self.place(path))?.set_modified(SystemTime::now())
    }

    fn create_dir(&self, path: &str) -> io::Result<()> {
        private::create_dir_all(&self.place(path))
    }

    fn sync_dir(&self, path: &str) -> io::Result<()> {
        sync_dir(&self.place(path))
    }

    #[cfg(unix)]
    fn room(&self) -> io::Result<Option<DiskSpace>> {
        let stats = rustix::fs::statvfs(&self.root)?;
        // Blocks reserved for root count toward neither the free nor the total space.
        let free = stats.f_bavail;
        let used = stats.f_blocks.saturating_sub(stats.f_bfree);
        let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
        Ok(Some(DiskSpace { free: bytes(free), total: bytes(used.saturating_add(free)) }))
    }

    #[cfg(windows)]
    fn room(&self) -> io::Result<Option<DiskSpace>> {
        let stats = fs4::statvfs(&self.root)?;
        Ok(Some(DiskSpace { free: stats.available_space(), total: stats.total_space() }))
    }

    #[cfg(not(any(unix, windows)))]
    fn room(&self) -> io::Result<Option<DiskSpace>> {
        Ok(None)
    }

    fn lock(&self, path: &str) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        let file = private::file_options().create(true).truncate(false).open(self.place(path))?;
        match file.try_lock() {
            Ok(()) => Ok(Some(Box::new(file))),
            Err(TryLockError::WouldBlock) => Ok(None),
            Err(TryLockError::Error(error)) => Err(error),
        }
    }
}

fn dir_entry(name: String, metadata: &Metadata) -> io::Result<DirEntry> {
    let age = SystemTime::now().duration_since(metadata.modified()?).unwrap_or_default();
    Ok(DirEntry { name, is_dir: metadata.is_dir(), bytes: metadata.len(), age })
}

/// Syncs a directory. Does nothing on Windows, which cannot sync directories and journals their entries instead.
fn sync_dir(dir: &Path) -> io::Result<()> {
    if cfg!(windows) { Ok(()) } else { File::open(dir)?.sync_all() }
}

/// An open file. The mutex makes a seek and the following read or write atomic.
#[derive(Debug)]
struct LocalFile(Mutex<File>);

impl LocalFile {
    fn with_file<T>(&self, operation: impl FnOnce(&mut File) -> io::Result<T>) -> io::Result<T> {
        operation(&mut self.0.lock().expect("the file lock is not poisoned"))
    }
}

impl DiskFile for LocalFile {
    fn length(&self) -> io::Result<u64> {
        self.with_file(|file| Ok(file.metadata()?.len()))
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.with_file(|file| {
            file.seek(SeekFrom::Start(offset))?;
            file.read_exact(buffer)
        })
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.with_file(|file| {
            file.seek(SeekFrom::Start(offset))?;
            file.write_all(bytes)
        })
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.with_file(|file| file.set_len(length))
    }

    fn sync(&self) -> io::Result<()> {
        self.with_file(|file| file.sync_data())
    }
}
