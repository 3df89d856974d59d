//! Temporary files that overflow into the bucket, so that a worker can parse a table that is larger than its disk.
//!
//! A file is divided into blocks. A local file of fixed size is a direct-mapped, write-back cache of them, so a file that
//! fits in it never reaches the bucket.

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

/// The number of blocks in the local file.
const SLOTS: usize = 32;

/// The bounds of the size of a block.
const MIN_BLOCK_BYTES: u64 = 4 << 10;
const MAX_BLOCK_BYTES: u64 = 64 << 20;

/// The number of evicted blocks that may be on their way to the bucket.
const MAX_BLOCKS_IN_FLIGHT: usize = 2;

impl Upload {
    /// Lets `reader` keep its temporary files where this upload goes. It must then run outside of `runtime`.
    pub fn spooling(&self, reader: TableReader, runtime: &Handle) -> TableReader {
        let Some(storage) = self.storage() else { return reader };
        let block_bytes = (storage.local_spool_bytes / SLOTS as u64).clamp(MIN_BLOCK_BYTES, MAX_BLOCK_BYTES);
        reader.with_temporary_storage(Arc::new(Spool {
            upload: self.sibling(),
            runtime: runtime.clone(),
            block_bytes,
        }))
    }
}

/// The place for the blocks of a temporary file. Its upload is never submitted, so dropping it removes them.
struct Spool {
    upload: Upload,
    runtime: Handle,
    block_bytes: u64,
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
            spool: Self {
                upload: self.upload.sibling(),
                runtime: self.runtime.clone(),
                block_bytes: self.block_bytes,
            },
            cache: None,
            slots: [None; SLOTS],
            in_flight: VecDeque::new(),
            stored: BTreeMap::new(),
            position: 0,
            length: 0,
        })
    }

    fn local_bytes(&self) -> u64 {
        SLOTS as u64 * self.block_bytes
    }
}

#[derive(Debug)]
struct SpoolFile {
    spool: Spool,
    /// The local file, which is created on first use.
    cache: Option<File>,
    slots: [Option<CachedBlock>; SLOTS],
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

fn slot_of(block: u64) -> usize {
    (block % SLOTS as u64) as usize
}

fn to_io(error: LinkError) -> io::Error {
    io::Error::other(Problem::from(error))
}

impl SpoolFile {
    /// Returns the local file, positioned at `offset` within the slot of a block.
    fn cache_at(&mut self, block: u64, offset: u64) -> io::Result<&mut File> {
        let cache = match self.cache.take() {
            Some(cache) => cache,
            None => tempfile::tempfile()?,
        };
        let cache = self.cache.insert(cache);
        cache.seek(SeekFrom::Start(slot_of(block) as u64 * self.spool.block_bytes + offset))?;
        Ok(cache)
    }

    /// Brings the block at the current position into the cache. Returns its number and the position within it.
    fn load(&mut self) -> io::Result<(u64, u64)> {
        let number = self.position / self.spool.block_bytes;
        let cached = self.slots[slot_of(number)];
        if cached.is_none_or(|cached| cached.number != number) {
            if let Some(dirty) = cached.filter(|cached| cached.is_dirty) {
                self.write_back(dirty.number)?;
            }
            self.slots[slot_of(number)] = None;
            if number * self.spool.block_bytes < self.length {
                self.wait_until_in_flight(0)?;
                let digest =
                    self.stored.get(&number).ok_or_else(|| io::Error::other("a block was not stored"))?;
                let bytes = self.spool.runtime.block_on(self.spool.upload.get(*digest)).map_err(to_io)?;
                self.cache_at(number, 0)?.write_all(&bytes)?;
            }
            self.slots[slot_of(number)] = Some(CachedBlock { number, is_dirty: false });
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
        let (number, offset) = self.load()?;
        let count = bytes.len().min((self.spool.block_bytes - offset) as usize);
        self.cache_at(number, offset)?.write_all(&bytes[..count])?;
        self.slots[slot_of(number)] = Some(CachedBlock { number, is_dirty: true });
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
