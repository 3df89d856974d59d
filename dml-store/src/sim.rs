//! A simulated in-memory disk with fault injection: power loss, torn writes, a full or read-only disk, bit flips and
//! failed syncs.
//!
//! Its behavior depends only on the seed and the sequence of calls, so a failure can be replayed. Clones of a [`SimDisk`]
//! share one disk, so a test keeps one clone and passes another to [`crate::DiskStore::open_on`].
//!
//! After a power loss, each file has its last synced content plus a random subset of the later writes, and each
//! directory has its last synced entries plus a random subset of the later changes. This is harsher than a journaling
//! file system, which preserves the order of directory changes.

use std::{
    any::Any,
    collections::{BTreeMap, BTreeSet},
    fmt,
    io::{self, ErrorKind},
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use dml_core::rng;

use crate::{DirEntry, Disk, DiskFile, DiskSpace};

const SECTOR_BYTES: usize = 512;

/// A handle to a simulated disk. Clones share the same disk.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<SimState>>);

#[derive(Default)]
struct SimState {
    seed: u64,
    draws: u64,
    now: Duration,
    entries: BTreeMap<String, DirNode>,
    unsynced_entries: Vec<UnsyncedDirChange>,
    files: BTreeMap<u64, FileData>,
    next_inode: u64,
    locks: BTreeSet<String>,
    /// Incremented by each restart or kill, which invalidates all open files and locks.
    incarnation: u64,
    power: PowerState,
    mutations: u64,
    capacity: Option<u64>,
    /// The number of the one mutation that fails for lack of space.
    full_at: Option<u64>,
    read_only: bool,
    syncs_fail: bool,
    syncs_lie: bool,
}

#[derive(Default, Clone, Copy, PartialEq)]
enum PowerState {
    #[default]
    On,
    /// The power fails during the last of this many further mutations.
    FailsAfter(u64),
    Off,
}

#[derive(Clone, Copy, PartialEq)]
enum DirNode {
    Dir,
    File(u64),
}

/// An unsynced change to a directory entry, which a power loss may undo.
struct UnsyncedDirChange {
    path: String,
    before: Option<DirNode>,
    after: Option<DirNode>,
}

#[derive(Default)]
struct FileData {
    bytes: Vec<u8>,
    modified_at: Duration,
    unsynced: Vec<UnsyncedFileChange>,
}

/// An unsynced change to a file, with the data needed to undo it.
struct UnsyncedFileChange {
    length_before: usize,
    /// The previous content at `offset`.
    old: Vec<u8>,
    offset: usize,
    operation: FileOperation,
}

enum FileOperation {
    Write(Vec<u8>),
    SetLength(usize),
}

impl SimDisk {
    /// Creates an empty disk. The seed determines which unsynced changes survive a power loss.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(SimState { seed, ..SimState::default() })))
    }

    /// Schedules a power failure during the `mutations`-th mutation from now. Writes, syncs and directory changes all
    /// count as mutations.
    ///
    /// Every operation then fails until [`Self::restart`] is called, or [`Self::kill`] to simulate a crash of only the
    /// process at that point.
    pub fn cut_power_after(&self, mutations: u64) {
        self.state().power = PowerState::FailsAfter(mutations.max(1));
    }

    /// Returns whether the power has failed.
    pub fn is_off(&self) -> bool {
        self.state().power == PowerState::Off
    }

    /// Simulates a reboot: unsynced changes are lost wholly or in part, and open files and locks are invalidated.
    pub fn restart(&self) {
        self.state().restart();
    }

    /// Simulates a process crash: open files and locks are invalidated, but unsynced changes stay visible and can still
    /// be lost in a later restart.
    pub fn kill(&self) {
        self.state().end_process();
    }

    /// Returns the number of mutations so far. Each is a point at which the power could have failed.
    pub fn mutation_count(&self) -> u64 {
        self.state().mutations
    }

    /// Advances the simulated clock, which determines file ages.
    pub fn advance_clock(&self, time: Duration) {
        self.state().now += time;
    }

    /// Limits the total size of all files. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.state().capacity = bytes;
    }

    /// Fails the `mutations`-th mutation from now for lack of space. On a copy-on-write file system, even truncation can.
    #[doc(hidden)]
    pub fn fill_once_after(&self, mutations: u64) {
        let mut state = self.state();
        state.full_at = Some(state.mutations + mutations);
    }

    /// Returns the total size of all files, in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.state().used()
    }

    /// Sets whether all mutations are rejected, as on a file system that is remounted read-only after an error.
    pub fn set_read_only(&self, read_only: bool) {
        self.state().read_only = read_only;
    }

    /// Sets whether every sync fails.
    pub fn fail_syncs(&self, fail: bool) {
        self.state().syncs_fail = fail;
    }

    /// Sets whether syncs report success without taking effect. Durability tests must detect this injected bug.
    #[doc(hidden)]
    pub fn lie_about_syncs(&self, lie: bool) {
        self.state().syncs_lie = lie;
    }

    /// Flips the bit of a file at index `bit`, modulo the file's length in bits. Returns `false` if the file is missing or
    /// empty.
    pub fn flip_bit(&self, path: &str, bit: u64) -> bool {
        let mut state = self.state();
        let Ok(inode) = state.inode(path) else { return false };
        let bytes = &mut state.file(inode).bytes;
        let bits = bytes.len() as u64 * 8;
        if bits > 0 {
            bytes[(bit % bits / 8) as usize] ^= 1 << (bit % 8);
        }
        bits > 0
    }

    fn state(&self) -> MutexGuard<'_, SimState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SimState {
    fn draw(&mut self, below: u64) -> u64 {
        self.draws += 1;
        rng::below(self.seed, self.draws, below)
    }

    fn check_power(&self) -> io::Result<()> {
        if self.power == PowerState::Off { Err(power_loss_error()) } else { Ok(()) }
    }

    /// Applies a mutation. If the power fails during it, the call fails, but the unsynced change may still survive.
    fn mutate<T>(&mut self, apply: impl FnOnce(&mut Self) -> io::Result<T>) -> io::Result<T> {
        self.check_power()?;
        if self.read_only {
            return Err(ErrorKind::ReadOnlyFilesystem.into());
        }
        self.mutations += 1;
        if self.full_at == Some(self.mutations) {
            return Err(ErrorKind::StorageFull.into());
        }
        if let PowerState::FailsAfter(remaining) = &mut self.power {
            *remaining -= 1;
            if *remaining == 0 {
                self.power = PowerState::Off;
            }
        }
        let outcome = apply(self);
        self.check_power().and(outcome)
    }

    /// Returns whether a sync takes effect, or an error if syncs are set to fail.
    fn sync_takes_effect(&self) -> io::Result<bool> {
        if self.syncs_fail {
            Err(io::Error::other("simulated sync failure"))
        } else {
            Ok(!self.syncs_lie && self.power != PowerState::Off)
        }
    }

    fn inode(&self, path: &str) -> io::Result<u64> {
        match self.entries.get(path) {
            Some(DirNode::File(inode)) => Ok(*inode),
            Some(DirNode::Dir) => Err(ErrorKind::IsADirectory.into()),
            None => Err(ErrorKind::NotFound.into()),
        }
    }

    fn file(&mut self, inode: u64) -> &mut FileData {
        self.files.entry(inode).or_default()
    }

    fn used(&self) -> u64 {
        self.files.values().map(|file| file.bytes.len() as u64).sum()
    }

    fn check_capacity(&self, inode: u64, length: usize) -> io::Result<()> {
        let current = self.files.get(&inode).map_or(0, |file| file.bytes.len());
        let growth = length.saturating_sub(current) as u64;
        match self.capacity {
            Some(capacity) if growth > 0 && self.used() + growth > capacity => {
                Err(ErrorKind::StorageFull.into())
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Creates, replaces or removes (`None`) a directory entry, and records the change as unsynced.
    fn update_entry(&mut self, path: &str, after: Option<DirNode>) -> io::Result<()> {
        let dir = parent(path);
        if !dir.is_empty() && self.entries.get(dir) != Some(&DirNode::Dir) {
            return Err(ErrorKind::NotFound.into());
        }
        let before = match after {
            Some(node) => self.entries.insert(path.to_owned(), node),
            None => self.entries.remove(path),
        };
        self.unsynced_entries.push(UnsyncedDirChange { path: path.to_owned(), before, after });
        let synced_node =
            self.unsynced_entries.iter().find(|change| change.path == path).and_then(|first| first.before);
        if synced_node.is_none() && after.is_none() {
            // The entry was created and removed since the last sync, so a restart never brings it back.
            self.unsynced_entries.retain(|change| change.path != path);
        }
        self.free_if_unlinked(before);
        Ok(())
    }

    /// Frees a file that has no directory entry and cannot regain one through a restart.
    fn free_if_unlinked(&mut self, node: Option<DirNode>) {
        let Some(DirNode::File(inode)) = node else { return };
        let linked = self.entries.values().any(|node| *node == DirNode::File(inode));
        let may_return =
            self.unsynced_entries.iter().any(|change| change.before == Some(DirNode::File(inode)));
        if !linked && !may_return {
            self.files.remove(&inode);
        }
    }

    fn end_process(&mut self) {
        self.power = PowerState::On;
        self.incarnation += 1;
        self.locks.clear();
    }

    fn restart(&mut self) {
        self.end_process();
        // Three restarts in four tear writes at sector boundaries. In the others, each write is atomic.
        let tears = self.draw(4) > 0;
        let mut files = std::mem::take(&mut self.files);
        for file in files.values_mut() {
            file.lose_unsynced(tears, |below| self.draw(below));
        }
        self.files = files;
        self.lose_unsynced_entries();
        let linked: BTreeSet<u64> = self
            .entries
            .values()
            .filter_map(|node| if let DirNode::File(inode) = node { Some(*inode) } else { None })
            .collect();
        self.files.retain(|inode, _| linked.contains(inode));
    }

    /// Rolls back all unsynced directory changes, then reapplies each with probability one half.
    fn lose_unsynced_entries(&mut self) {
        let changes = std::mem::take(&mut self.unsynced_entries);
        for change in changes.iter().rev() {
            self.set_entry(&change.path, change.before);
        }
        for change in &changes {
            if self.draw(2) == 0 {
                self.set_entry(&change.path, change.after);
            }
        }
        // An entry is lost if any directory above it was lost.
        let dirs: BTreeSet<String> = self
            .entries
            .iter()
            .filter(|(_, node)| **node == DirNode::Dir)
            .map(|(path, _)| path.clone())
            .collect();
        self.entries.retain(|path, _| {
            let mut dir = parent(path);
            while dirs.contains(dir) {
                dir = parent(dir);
            }
            dir.is_empty()
        });
    }

    /// Sets or removes a directory entry without recording the change.
    fn set_entry(&mut self, path: &str, node: Option<DirNode>) {
        match node {
            Some(node) => self.entries.insert(path.to_owned(), node),
            None => self.entries.remove(path),
        };
    }

    fn entry(&self, path: &str, node: DirNode) -> DirEntry {
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        match node {
            DirNode::Dir => DirEntry { name, is_dir: true, bytes: 0, age: Duration::ZERO },
            DirNode::File(inode) => {
                let file = self.files.get(&inode);
                let modified_at = file.map_or(self.now, |file| file.modified_at);
                let bytes = file.map_or(0, |file| file.bytes.len() as u64);
                DirEntry { name, is_dir: false, bytes, age: self.now.saturating_sub(modified_at) }
            }
        }
    }
}

impl FileData {
    fn write(&mut self, offset: usize, bytes: &[u8]) {
        let length_before = self.bytes.len();
        let old =
            self.bytes.get(offset..length_before.min(offset + bytes.len())).unwrap_or_default().to_vec();
        overwrite(&mut self.bytes, offset, bytes);
        self.unsynced.push(UnsyncedFileChange {
            length_before,
            old,
            offset,
            operation: FileOperation::Write(bytes.to_vec()),
        });
    }

    fn set_length(&mut self, length: usize) {
        let length_before = self.bytes.len();
        let old = self.bytes.get(length..).unwrap_or_default().to_vec();
        self.bytes.resize(length, 0);
        self.unsynced.push(UnsyncedFileChange {
            length_before,
            old,
            offset: length,
            operation: FileOperation::SetLength(length),
        });
    }

    /// Rolls back to the last synced content, then reapplies a random subset of the later changes.
    fn lose_unsynced(&mut self, tears: bool, mut draw: impl FnMut(u64) -> u64) {
        let changes = std::mem::take(&mut self.unsynced);
        for change in changes.iter().rev() {
            self.bytes.resize(change.length_before, 0);
            let end = change.offset + change.old.len();
            if let Some(range) = self.bytes.get_mut(change.offset..end) {
                range.copy_from_slice(&change.old);
            }
        }
        for change in changes {
            match change.operation {
                FileOperation::SetLength(length) if draw(2) == 0 => self.bytes.resize(length, 0),
                FileOperation::Write(bytes) if draw(3) > 0 => {
                    for (index, sector) in bytes.chunks(SECTOR_BYTES).enumerate() {
                        if !tears || draw(3) > 0 {
                            overwrite(&mut self.bytes, change.offset + index * SECTOR_BYTES, sector);
                        }
                    }
                }
                FileOperation::SetLength(_) | FileOperation::Write(_) => {}
            }
        }
    }
}

fn overwrite(bytes: &mut Vec<u8>, offset: usize, new: &[u8]) {
    if bytes.len() < offset + new.len() {
        bytes.resize(offset + new.len(), 0);
    }
    bytes[offset..offset + new.len()].copy_from_slice(new);
}

fn parent(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(dir, _)| dir)
}

fn power_loss_error() -> io::Error {
    io::Error::other("simulated power loss")
}

impl Disk for SimDisk {
    fn place(&self, path: &str) -> PathBuf {
        PathBuf::from(format!("sim:/{path}"))
    }

    fn read(&self, path: &str) -> io::Result<Vec<u8>> {
        let mut state = self.state();
        state.check_power()?;
        let inode = state.inode(path)?;
        Ok(state.file(inode).bytes.clone())
    }

    fn open(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let state = self.state();
        state.check_power()?;
        let inode = state.inode(path)?;
        Ok(Arc::new(SimFile { disk: self.clone(), inode, incarnation: state.incarnation }))
    }

    fn create(&self, path: &str) -> io::Result<Arc<dyn DiskFile>> {
        let mut state = self.state();
        let inode = state.next_inode;
        state.next_inode += 1;
        state.mutate(|state| {
            let modified_at = state.now;
            state.files.insert(inode, FileData { modified_at, ..FileData::default() });
            state.update_entry(path, Some(DirNode::File(inode)))
        })?;
        Ok(Arc::new(SimFile { disk: self.clone(), inode, incarnation: state.incarnation }))
    }

    fn entry(&self, path: &str) -> io::Result<Option<DirEntry>> {
        let state = self.state();
        state.check_power()?;
        Ok(state.entries.get(path).map(|node| state.entry(path, *node)))
    }

    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>> {
        let state = self.state();
        state.check_power()?;
        if !dir.is_empty() && state.entries.get(dir) != Some(&DirNode::Dir) {
            return Err(ErrorKind::NotFound.into());
        }
        let start = if dir.is_empty() { String::new() } else { format!("{dir}/") };
        let descendants =
            state.entries.range(start.clone()..).take_while(|(path, _)| path.starts_with(&start));
        let children = descendants.filter(|(path, _)| parent(path) == dir);
        Ok(children.map(|(path, node)| state.entry(path, *node)).collect())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.state().mutate(|state| {
            let inode = state.inode(from)?;
            state.update_entry(to, Some(DirNode::File(inode)))?;
            state.update_entry(from, None)
        })
    }

    fn remove(&self, path: &str) -> io::Result<()> {
        self.state().mutate(|state| {
            state.inode(path)?;
            state.update_entry(path, None)
        })
    }

    fn touch(&self, path: &str) -> io::Result<()> {
        self.state().mutate(|state| {
            let inode = state.inode(path)?;
            state.file(inode).modified_at = state.now;
            Ok(())
        })
    }

    fn create_dir(&self, path: &str) -> io::Result<()> {
        let mut state = self.state();
        match state.entries.get(path) {
            Some(DirNode::Dir) => state.check_power(),
            Some(DirNode::File(_)) => Err(ErrorKind::AlreadyExists.into()),
            None => state.mutate(|state| state.update_entry(path, Some(DirNode::Dir))),
        }
    }

    fn sync_dir(&self, path: &str) -> io::Result<()> {
        self.state().mutate(|state| {
            if state.sync_takes_effect()? {
                let (synced, unsynced): (Vec<_>, Vec<_>) = std::mem::take(&mut state.unsynced_entries)
                    .into_iter()
                    .partition(|change| parent(&change.path) == path);
                state.unsynced_entries = unsynced;
                synced.into_iter().for_each(|change| state.free_if_unlinked(change.before));
            }
            Ok(())
        })
    }

    fn room(&self) -> io::Result<Option<DiskSpace>> {
        let state = self.state();
        state.check_power()?;
        let space = |total: u64| DiskSpace { free: total.saturating_sub(state.used()), total };
        Ok(state.capacity.map(space))
    }

    fn lock(&self, path: &str) -> io::Result<Option<Box<dyn Any + Send + Sync>>> {
        let mut state = self.state();
        state.check_power()?;
        if state.read_only {
            return Err(ErrorKind::ReadOnlyFilesystem.into());
        }
        if !state.locks.insert(path.to_owned()) {
            return Ok(None);
        }
        Ok(Some(Box::new(SimLock {
            disk: self.clone(),
            path: path.to_owned(),
            incarnation: state.incarnation,
        })))
    }
}

/// A guard that releases its lock on drop, unless a restart or kill has already released it.
struct SimLock {
    disk: SimDisk,
    path: String,
    incarnation: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.incarnation == self.incarnation {
            state.locks.remove(&self.path);
        }
    }
}

/// An open file on a simulated disk.
struct SimFile {
    disk: SimDisk,
    inode: u64,
    incarnation: u64,
}

impl SimFile {
    fn state(&self) -> io::Result<MutexGuard<'_, SimState>> {
        let state = self.disk.state();
        if state.incarnation == self.incarnation { Ok(state) } else { Err(power_loss_error()) }
    }
}

impl fmt::Debug for SimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimFile({})", self.inode)
    }
}

impl DiskFile for SimFile {
    fn length(&self) -> io::Result<u64> {
        let mut state = self.state()?;
        state.check_power()?;
        Ok(state.file(self.inode).bytes.len() as u64)
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let mut state = self.state()?;
        state.check_power()?;
        let start = offset as usize;
        let bytes = &state.file(self.inode).bytes;
        buffer.copy_from_slice(bytes.get(start..start + buffer.len()).ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.state()?.mutate(|state| {
            let offset = offset as usize;
            state.check_capacity(self.inode, offset + bytes.len())?;
            let now = state.now;
            let file = state.file(self.inode);
            file.modified_at = now;
            file.write(offset, bytes);
            Ok(())
        })
    }

    fn set_length(&self, length: u64) -> io::Result<()> {
        self.state()?.mutate(|state| {
            state.check_capacity(self.inode, length as usize)?;
            state.file(self.inode).set_length(length as usize);
            Ok(())
        })
    }

    fn sync(&self) -> io::Result<()> {
        self.state()?.mutate(|state| {
            if state.sync_takes_effect()? {
                state.file(self.inode).unsynced.clear();
            }
            Ok(())
        })
    }
}
