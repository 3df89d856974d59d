//! The write-ahead log (Mohan et al. 1992, "ARIES").
//!
//! A change becomes durable with one small write and one sync of a fixed-length file, which is much cheaper than a
//! transaction on the record table.
//!
//! The file has two equal segments. While one receives appends, the other is checkpointed into the table. Each use of a
//! segment is an *epoch*: epoch `n` uses segment `n % 2`. The table stores the *replay epoch*, the first epoch that it
//! does not contain. A segment holds consecutive frames, each aligned to 64 bytes:
//!
//! | bytes | field |
//! |---|---|
//! | 8 | checksum: the first eight bytes of the BLAKE3 digest of the fields below |
//! | 8 | epoch |
//! | 4 | index of the frame within its epoch, from 0 |
//! | 4 | number of frames in the previous epoch |
//! | 4 | payload length |
//! | ... | payload: a [`ChangeSet`], encoded with postcard |
//!
//! Integers are little-endian. A power loss can tear the last frame, which is then unacknowledged and safe to discard.
//! Corruption of any other frame is detected because valid frames follow it.

use std::{io::ErrorKind, sync::Arc};

use dml_core::Digest;

use crate::{
    Disk, DiskFile, StoreError, change_set::ChangeSet, error::CORRUPT_RECORDS_REMEDY, sync_health::SyncHealth,
};

const FILE: &str = "records.log";
/// Temporary name of the file while it is being created.
const NEW_FILE: &str = "records.log.new";
/// Size of a segment. It holds a few hundred small changes, so a checkpoint is short enough not to stall writers.
const SEGMENT_BYTES: u64 = 256 << 10;
const HEADER_BYTES: usize = 28;
const FRAME_ALIGNMENT: u64 = 64;

/// The open log file and its append position.
pub(crate) struct WriteAheadLog {
    disk: Arc<dyn Disk>,
    health: Arc<SyncHealth>,
    file: Arc<dyn DiskFile>,
    epoch: u64,
    /// Offset of the next frame within the current segment.
    offset: u64,
    /// Number of frames in the current epoch, which is also the index of the next one.
    frames: u32,
    /// Number of frames in the previous epoch.
    previous_frames: u32,
}

/// The valid frames of one epoch.
struct RecoveredEpoch {
    /// One change set per frame, in order.
    changes: Vec<ChangeSet>,
    /// Number of frames in the previous epoch, according to this epoch's headers.
    previous_frames: u32,
}

impl WriteAheadLog {
    /// Creates an empty log that starts at `epoch`, replacing any existing log.
    pub(crate) fn create(
        disk: Arc<dyn Disk>,
        health: Arc<SyncHealth>,
        epoch: u64,
    ) -> Result<Self, StoreError> {
        let io_error = |error| StoreError::io(disk.place(FILE), error);
        let file = disk.create(NEW_FILE).map_err(io_error)?;
        // Write the whole file up front, so that appends only overwrite and never change its length.
        file.write_at(0, &vec![0; 2 * SEGMENT_BYTES as usize]).map_err(io_error)?;
        // Sync the file, rename it, then sync the directory. The final name thus never refers to an incomplete file,
        // and `open` can treat a wrong length as corruption.
        health.record_sync(|| disk.place(NEW_FILE), file.sync())?;
        disk.rename(NEW_FILE, FILE).map_err(io_error)?;
        health.record_sync(|| disk.place(""), disk.sync_dir(""))?;
        Ok(Self { disk, health, file, epoch, offset: 0, frames: 0, previous_frames: 0 })
    }

    /// Opens the log and returns the changes from `replay_epoch` onward, oldest first.
    ///
    /// If there are any, the caller must call [`Self::rotate`] and checkpoint them before it appends.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        health: Arc<SyncHealth>,
        replay_epoch: u64,
    ) -> Result<(Self, Vec<ChangeSet>), StoreError> {
        // The table gets a replay epoch only after the log is durable, so a crash cannot explain a missing log.
        let file = disk.open(FILE).map_err(|error| {
            if error.kind() == ErrorKind::NotFound {
                corrupt(&*disk, "the file is missing")
            } else {
                StoreError::io(disk.place(FILE), error)
            }
        })?;
        let mut log =
            Self { disk, health, file, epoch: replay_epoch, offset: 0, frames: 0, previous_frames: 0 };
        if log.file.length().map_err(|error| log.io_error(error))? != 2 * SEGMENT_BYTES {
            return Err(log.corrupt("the file has the wrong length"));
        }
        // A segment is reused only after it has been checkpointed, so the table lacks at most two epochs.
        let first = log.read_epoch(replay_epoch)?;
        let second = log.read_epoch(replay_epoch + 1)?;
        log.frames = first.changes.len() as u32;
        let mut changes = first.changes;
        if !second.changes.is_empty() {
            // Every frame of the first epoch was synced before the second epoch started. A different count therefore
            // means that acknowledged frames were lost, not that the last write was torn.
            if second.previous_frames != log.frames {
                return Err(log.corrupt("log frames are missing"));
            }
            log.epoch += 1;
            log.frames = second.changes.len() as u32;
            changes.extend(second.changes);
        }
        Ok((log, changes))
    }

    /// Reads the frames of `epoch` from its segment.
    fn read_epoch(&self, epoch: u64) -> Result<RecoveredEpoch, StoreError> {
        let mut segment = vec![0; SEGMENT_BYTES as usize];
        self.file.read_at(segment_start(epoch), &mut segment).map_err(|error| self.io_error(error))?;
        let mut recovered = RecoveredEpoch { changes: Vec::new(), previous_frames: 0 };
        let mut rest = segment.as_slice();
        // Segments are never cleared. Frames left from an earlier use have an older epoch and end the scan.
        while let Some((header, payload)) = FrameHeader::parse(rest, epoch)
            && header.index == recovered.changes.len() as u32
        {
            let changes = postcard::from_bytes(payload);
            recovered.changes.push(changes.map_err(|_| self.corrupt("a log frame cannot be decoded"))?);
            recovered.previous_frames = header.previous_frames;
            rest = rest.get(padded(HEADER_BYTES + payload.len())..).unwrap_or_default();
        }
        // Each frame is synced before the next is written, so no frame of this epoch can follow a torn one. If one
        // does, the scan stopped at an acknowledged frame that was corrupted later.
        let step = FRAME_ALIGNMENT as usize;
        let mut later_offsets = (step..rest.len()).step_by(step);
        if later_offsets.any(|offset| FrameHeader::parse(&rest[offset..], epoch).is_some()) {
            return Err(self.corrupt("a frame in the middle of the log is invalid"));
        }
        Ok(recovered)
    }

    /// Encodes `changes` as a padded frame, or returns `None` if the frame would be larger than a segment.
    ///
    /// Only the payload length is set in the header. [`Self::append`] fills in the rest, since the log may rotate first.
    pub(crate) fn encode_frame(changes: &ChangeSet) -> Option<Vec<u8>> {
        let mut frame = vec![0; HEADER_BYTES];
        frame = postcard::to_extend(changes, frame).expect("a change set is always serializable");
        let length = frame.len() - HEADER_BYTES;
        frame.resize(padded(frame.len()), 0);
        if frame.len() as u64 > SEGMENT_BYTES {
            return None;
        }
        frame[24..28].copy_from_slice(&(length as u32).to_le_bytes());
        Some(frame)
    }

    /// Returns whether `frame` fits in the rest of the current segment.
    pub(crate) fn fits(&self, frame: &[u8]) -> bool {
        self.offset + frame.len() as u64 <= SEGMENT_BYTES
    }

    /// Appends a frame that [fits](Self::fits). The frame is durable when this returns `Ok`.
    pub(crate) fn append(&mut self, mut frame: Vec<u8>) -> Result<(), StoreError> {
        self.health.check()?;
        frame[8..16].copy_from_slice(&self.epoch.to_le_bytes());
        frame[16..20].copy_from_slice(&self.frames.to_le_bytes());
        frame[20..24].copy_from_slice(&self.previous_frames.to_le_bytes());
        let length = u32::from_le_bytes(frame[24..28].try_into().expect("the slice has four bytes")) as usize;
        let checksum = checksum(&frame[8..HEADER_BYTES + length]);
        frame[..8].copy_from_slice(&checksum);
        let position = segment_start(self.epoch) + self.offset;
        self.file.write_at(position, &frame).map_err(|error| self.io_error(error))?;
        self.health.record_sync(|| self.disk.place(FILE), self.file.sync())?;
        // Advance only after the sync. After a failed write, the next append overwrites the partial frame and leaves
        // no gap.
        self.offset += frame.len() as u64;
        self.frames += 1;
        Ok(())
    }

    /// Returns the epoch that receives appends.
    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Starts the next epoch in the other segment, without any I/O.
    ///
    /// That segment's old frames must be checkpointed before the next append overwrites them.
    pub(crate) fn rotate(&mut self) {
        self.epoch += 1;
        self.previous_frames = self.frames;
        self.frames = 0;
        self.offset = 0;
    }

    fn io_error(&self, error: std::io::Error) -> StoreError {
        StoreError::io(self.disk.place(FILE), error)
    }

    fn corrupt(&self, what: &str) -> StoreError {
        corrupt(&*self.disk, what)
    }
}

fn corrupt(disk: &dyn Disk, what: &str) -> StoreError {
    StoreError::Corrupt { path: disk.place(FILE), what: what.into(), mend: CORRUPT_RECORDS_REMEDY }
}

/// The header fields that give a frame's position in the log.
struct FrameHeader {
    index: u32,
    previous_frames: u32,
}

impl FrameHeader {
    /// Returns the header and payload if `bytes` starts with a complete frame of `epoch` whose checksum is valid.
    fn parse(bytes: &[u8], epoch: u64) -> Option<(Self, &[u8])> {
        let header = bytes.get(..HEADER_BYTES)?;
        if header[8..16] != epoch.to_le_bytes() {
            return None;
        }
        let u32_at =
            |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().expect("the slice has four bytes"));
        let payload = bytes[HEADER_BYTES..].get(..u32_at(24) as usize)?;
        let is_intact = checksum(&bytes[8..HEADER_BYTES + payload.len()]) == header[..8];
        is_intact.then(|| (Self { index: u32_at(16), previous_frames: u32_at(20) }, payload))
    }
}

fn checksum(bytes: &[u8]) -> [u8; 8] {
    Digest::of(bytes).seed().to_le_bytes()
}

/// Returns the file offset of the segment that `epoch` uses.
fn segment_start(epoch: u64) -> u64 {
    epoch % 2 * SEGMENT_BYTES
}

fn padded(length: usize) -> usize {
    length.next_multiple_of(FRAME_ALIGNMENT as usize)
}
