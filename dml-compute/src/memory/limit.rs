//! Detection of the total memory available to the process.

use std::fs;

/// Returns the machine's memory or the cgroup limit in bytes, whichever is lower, or `None` if the system
/// reports neither.
pub fn process_limit() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo").ok().and_then(|text| parse_mem_total(&text));
    let limits = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
    let limits = limits.iter().filter_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok());
    limits.chain(machine).min()
}

/// Parses the `MemTotal` line of `/proc/meminfo` into bytes.
fn parse_mem_total(meminfo: &str) -> Option<u64> {
    let value = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_meminfo() {
        assert_eq!(parse_mem_total("MemTotal:       24683960 kB\nMemFree: 1 kB\n"), Some(24_683_960 << 10));
        assert_eq!(parse_mem_total("MemFree: 1 kB"), None);
        assert!(!cfg!(target_os = "linux") || process_limit().is_some_and(|bytes| bytes > 1 << 20));
    }
}
