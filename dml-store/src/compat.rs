//! Deprecated names, which forward to their replacements.
//!
//! Each submodule holds the old items of the public module that it is named after, which re-exports them.

use std::time::Duration;

use crate::{Disk, DiskStore, StoreError, sim::SimDisk};

pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `WriteBatch`")]
    pub type Batch = crate::WriteBatch;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DirEntry`")]
    pub type Entry = crate::DirEntry;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `DiskSpace`")]
    pub type Room = crate::DiskSpace;
}

impl DiskStore {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `open_on`")]
    pub fn on(disk: impl Disk) -> Result<Self, StoreError> {
        Self::open_on(disk)
    }
}

impl SimDisk {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `mutation_count`")]
    pub fn changes(&self) -> u64 {
        self.mutation_count()
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `advance_clock`")]
    pub fn pass(&self, time: Duration) {
        self.advance_clock(time);
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `used_bytes`")]
    pub fn used(&self) -> u64 {
        self.used_bytes()
    }
}
