//! Limits on how far compressed input may expand, which stop a small file from filling a disk.

use crate::error::TableError;

/// Maximum expanded size of any table.
const MAX_EXPANDED_BYTES: u64 = 256 << 30;

/// A limit on the expanded size of an input, relative to its stored size.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ExpansionLimit {
    ratio: u64,
    /// The expanded size that is allowed regardless of the ratio.
    allowance: u64,
    max_bytes: u64,
}

impl ExpansionLimit {
    /// The limit for gzip, zstd, zip and spreadsheets. Numeric text compresses about 3:1, and one-hot columns
    /// about 200:1.
    pub(crate) const BYTES: Self = Self { ratio: 500, allowance: 256 << 20, max_bytes: MAX_EXPANDED_BYTES };

    /// The limit for the decoded values of Arrow and Parquet files, which store a run of eight-byte values in a
    /// few bits.
    pub(crate) const VALUES: Self = Self { ratio: 2_000, allowance: 1 << 30, max_bytes: MAX_EXPANDED_BYTES };

    /// Lowers the absolute limit to `max_bytes`.
    pub(crate) fn at_most(self, max_bytes: u64) -> Self {
        Self { max_bytes: self.max_bytes.min(max_bytes), ..self }
    }

    /// Returns the size to which `stored` bytes may expand.
    pub(crate) fn allowed(self, stored: u64) -> u64 {
        stored.saturating_mul(self.ratio).max(self.allowance).min(self.max_bytes)
    }

    /// Fails if `stored` bytes may not expand to `expanded` bytes. `what` names the input, as in "the zip archive".
    pub(crate) fn check(self, what: &str, stored: u64, expanded: u64) -> Result<(), TableError> {
        let allowed = self.allowed(stored);
        if expanded <= allowed {
            return Ok(());
        }
        let why = if allowed == self.max_bytes {
            format!("{what} expands to more than {} MiB: split the table", allowed >> 20)
        } else {
            format!(
                "{what} expands to more than {} MiB and {} times its size: send the table as uncompressed CSV",
                self.allowance >> 20,
                self.ratio
            )
        };
        Err(TableError::TooLarge { why })
    }
}
