//! Temporary files that overflow into the bucket, so that a worker can parse a table that is larger than its disk.
//!
//! A file is divided into blocks, which stay in a local file for as long as that may grow. From then on, its last slots are
//! a direct-mapped, write-back cache of the remaining blocks.

mod disk;

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    fs::File,
    io::{self, Read, Seek, SeekFrom, Write},
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
};

use dml_compute::table::{TableReader, TemporaryFile, TemporaryStorage};
use dml_core::{Chunk, Digest};
use dml_net_protocol::problem::Problem;
use tokio::{runtime::Handle, task::JoinHandle};

use super::{LinkError, upload::Upload};

/// The number of slots that serve as a cache. The local file has at least these.
const CACHE_SLOTS: usize = 32;

const MIN_BLOCK_BYTES: u64 = 4 << 10;

/// The number of evicted blocks that may be on their way to the bucket.
const MAX_BLOCKS_IN_FLIGHT: usize = 2;

impl Upload {
    /// Lets `reader` keep its temporary files where this upload goes. It must then run outside of `runtime`.
    pub fn spooling(&self, reader: TableReader, runtime: &Handle) -> TableReader {
        let Some(storage) = self.storage() else { return reader };
        let cache_bytes = storage.spool_cache_bytes.min(storage.local_spool_bytes);
        reader.with_temporary_storage(Arc::new(Spool {
            upload: self.sibling(),
            runtime: runtime.clone(),
            block_bytes: (cache_bytes / CACHE_SLOTS as u64).max(MIN_BLOCK_BYTES),
            max_local_bytes: storage.local_spool_bytes,
            spare_bytes: storage.spare_disk_bytes.unwrap_or(disk::spare_bytes),
        }))
    }
}

/// The place for the blocks of a temporary file. Its upload is never submitted, so dropping it removes them.
struct Spool {
    upload: Upload,
    runtime: Handle,
    block_bytes: u64,
    max_local_bytes: u64,
    spare_bytes: fn() -> u64,
}

// A spool serves one table, and a panic abandons that.
impl UnwindSafe for Spool {}
impl RefUnwindSafe for Spool {}

impl fmt::Debug for Spool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Spool").field("block_bytes", &self.block_bytes).finish_non_exhaustive()
    }
}

impl TemporaryStorage for Spool {
    fn create(&self) -> Box<dyn TemporaryFile> {
        Box::new(SpoolFile {
            spool: Self { upload: self.upload.sibling(), runtime: self.runtime.clone(), ..*self },
            cache: None,
            slots: vec![None; CACHE_SLOTS],
            in_flight: VecDeque::new(),
            stored: BTreeMap::new(),
            position: 0,
            length: 0,
        })
    }

    fn local_bytes(&self, length: u64) -> u64 {
        let allowed = length.saturating_add((self.spare_bytes)()).min(self.max_local_bytes);
        allowed.max(CACHE_SLOTS as u64 * self.block_bytes)
    }
}

#[derive(Debug)]
struct SpoolFile {
    spool: Spool,
    /// The local file, which is created on first use.
    cache: Option<File>,
    slots: Vec<Option<CachedBlock>>,
    in_flight: VecDeque<(u64, JoinHandle<Result<Chunk, LinkError>>)>,
    /// The digest of each block in the bucket, by number.
    stored: BTreeMap<u64, Digest>,
    position: u64,
    length: u64,
}

#[derive(Debug, Clone, Copy)]
struct CachedBlock {
    number: u64,
    is_dirty: bool,
}

fn to_io(error: LinkError) -> io::Error {
    io::Error::other(Problem::from(error))
}

impl SpoolFile {
    fn slot_of(&self, block: u64) -> usize {
        let pinned = (self.slots.len() - CACHE_SLOTS) as u64;
        block.checked_sub(pinned).map_or(block, |cached| pinned + cached % CACHE_SLOTS as u64) as usize
    }

    /// Adds a slot for the next block if the local file is exactly full. No block has been evicted then, so none moves.
    fn grow(&mut self) {
        let capacity = self.slots.len() as u64 * self.spool.block_bytes;
        let is_full = self.length == capacity && self.position == capacity;
        // Other uploads and processes share the disk, so it is measured again for each block.
        if is_full && self.spool.local_bytes(capacity) >= capacity + self.spool.block_bytes {
            self.slots.push(None);
        }
    }

    /// Returns the local file, positioned at `offset` within the slot of a block.
    fn cache_at(&mut self, block: u64, offset: u64) -> io::Result<&mut File> {
        let start = self.slot_of(block) as u64 * self.spool.block_bytes;
        let cache = match self.cache.take() {
            Some(cache) => cache,
            None => tempfile::tempfile()?,
        };
        let cache = self.cache.insert(cache);
        cache.seek(SeekFrom::Start(start + offset))?;
        Ok(cache)
    }

    /// Brings the block at the current position into the cache. Returns its number and the position within it.
    fn load(&mut self) -> io::Result<(u64, u64)> {
        let number = self.position / self.spool.block_bytes;
        let slot = self.slot_of(number);
        let cached = self.slots[slot];
        if cached.is_none_or(|cached| cached.number != number) {
            if let Some(dirty) = cached.filter(|cached| cached.is_dirty) {
                self.write_back(dirty.number)?;
            }
            self.slots[slot] = None;
            if number * self.spool.block_bytes < self.length {
                self.wait_until_in_flight(0)?;
                let digest =
                    self.stored.get(&number).ok_or_else(|| io::Error::other("a block was not stored"))?;
                let bytes = self.spool.runtime.block_on(self.spool.upload.get(*digest)).map_err(to_io)?;
                self.cache_at(number, 0)?.write_all(&bytes)?;
            }
            self.slots[slot] = Some(CachedBlock { number, is_dirty: false });
        }
        Ok((number, self.position % self.spool.block_bytes))
    }

    /// Starts sending a cached block to the bucket.
    fn write_back(&mut self, block: u64) -> io::Result<()> {
        self.wait_until_in_flight(MAX_BLOCKS_IN_FLIGHT - 1)?;
        let block_bytes = self.spool.block_bytes;
        let mut bytes = vec![0; (self.length - block * block_bytes).min(block_bytes) as usize];
        self.cache_at(block, 0)?.read_exact(&mut bytes)?;
        self.stored.remove(&block);
        let upload = self.spool.upload.clone();
        self.in_flight.push_back((block, self.spool.runtime.spawn(async move { upload.put(bytes).await })));
        Ok(())
    }

    fn wait_until_in_flight(&mut self, count: usize) -> io::Result<()> {
        while self.in_flight.len() > count
            && let Some((block, put)) = self.in_flight.pop_front()
        {
            let chunk = self.spool.runtime.block_on(put)?.map_err(to_io)?;
            self.stored.insert(block, chunk.digest);
        }
        Ok(())
    }
}

impl Read for SpoolFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.length {
            return Ok(0);
        }
        let (block, offset) = self.load()?;
        let available = (self.spool.block_bytes - offset).min(self.length - self.position);
        let count = buffer.len().min(available as usize);
        self.cache_at(block, offset)?.read_exact(&mut buffer[..count])?;
        self.position += count as u64;
        Ok(count)
    }
}

impl Write for SpoolFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.position > self.length {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "a temporary file cannot have holes"));
        }
        if bytes.is_empty() {
            return Ok(0);
        }
        self.grow();
        let (number, offset) = self.load()?;
        let slot = self.slot_of(number);
        let count = bytes.len().min((self.spool.block_bytes - offset) as usize);
        self.cache_at(number, offset)?.write_all(&bytes[..count])?;
        self.slots[slot] = Some(CachedBlock { number, is_dirty: true });
        self.position += count as u64;
        self.length = self.length.max(self.position);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Seek for SpoolFile {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let position = match target {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(offset) => self.length.checked_add_signed(offset),
            SeekFrom::Current(offset) => self.position.checked_add_signed(offset),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
