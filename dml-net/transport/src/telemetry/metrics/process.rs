//! Process metrics, under the names that the official Prometheus clients use.

use std::fs;

use dml_net_protocol::VERSION;

use super::MetricsPage;

/// Adds the build information and, where `/proc` is available, resident memory and open file descriptors.
pub fn add_process_metrics(page: &mut MetricsPage) {
    if let Some(bytes) = fs::read_to_string("/proc/self/status").ok().and_then(|text| resident_bytes(&text)) {
        page.gauge("process_resident_memory_bytes", "Resident memory of the process", bytes);
    }
    if let Ok(files) = fs::read_dir("/proc/self/fd") {
        page.gauge("process_open_fds", "Open file descriptors", files.count() as u64);
    }
    let protocol = VERSION.to_string();
    page.gauges(
        "dml_build_info",
        "Program version and db node protocol version; always 1",
        [([("version", env!("CARGO_PKG_VERSION")), ("protocol", protocol.as_str())], 1)],
    );
}

/// Parses the resident set size from the text of `/proc/self/status`.
fn resident_bytes(status: &str) -> Option<u64> {
    let value = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resident_memory_is_parsed() {
        assert_eq!(resident_bytes("VmPeak:\t 9 kB\nVmRSS:\t   12345 kB\n"), Some(12_345 << 10));
        assert_eq!(resident_bytes("VmPeak:\t 9 kB\n"), None);
    }
}
