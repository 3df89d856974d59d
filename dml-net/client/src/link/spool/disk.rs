//! The space that temporary files may take on a local disk.

use std::path::Path;

/// The space that stays free for db nodes and for the first blocks of other files.
const MIN_FREE_BYTES: u64 = 4 << 30;

/// The share of the disk that stays free. Kubernetes evicts pods when 10 or 15% are left.
const MIN_FREE_PERCENT: u64 = 20;

/// Returns the free space in `TMPDIR` beyond the reserve.
pub(super) fn spare_bytes() -> u64 {
    measure(&tempfile::env::temp_dir()).map_or(0, |(free, total)| beyond_reserve(free, total))
}

fn beyond_reserve(free: u64, total: u64) -> u64 {
    free.saturating_sub(MIN_FREE_BYTES.max(total / 100 * MIN_FREE_PERCENT))
}

/// Returns the free and the total bytes of a directory's disk, or `None` if its files are in memory.
#[cfg(any(target_os = "linux", target_os = "macos"))]
fn measure(directory: &Path) -> Option<(u64, u64)> {
    // This is `TMPFS_MAGIC`. A ramfs reports no free space.
    if rustix::fs::statfs(directory).ok()?.f_type == 0x0102_1994 {
        return None;
    }
    let stats = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(stats.f_frsize);
    Some((bytes(stats.f_bavail), bytes(stats.f_blocks)))
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
fn measure(_directory: &Path) -> Option<(u64, u64)> {
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_and_large_disks_keep_a_reserve() {
        for (free_gib, total_gib, spare_gib) in [(3, 10, 0), (9, 10, 5), (150, 1000, 0), (500, 1000, 300)] {
            assert_eq!(beyond_reserve(free_gib << 30, total_gib << 30), spare_gib << 30);
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn memory_is_not_measured_as_a_disk() {
        assert_eq!(measure(Path::new("/dev/shm")), None);
    }
}
