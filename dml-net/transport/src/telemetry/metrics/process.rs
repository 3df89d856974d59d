//! The metrics of every node's process. Those that the official Prometheus clients have keep their names.

use std::fs;

use dml_net_protocol::{VERSION, clock};

use super::MetricsPage;
use crate::identity::Identity;

/// Adds the build information, the skew of the clock and, where `/proc` is available, resident memory and open file descriptors.
pub fn add_process_metrics(page: &mut MetricsPage) {
    if let Some(bytes) = fs::read_to_string("/proc/self/status").ok().and_then(|text| resident_bytes(&text)) {
        page.gauge("process_resident_memory_bytes", "Resident memory of the process", bytes);
    }
    if let Ok(files) = fs::read_dir("/proc/self/fd") {
        page.gauge("process_open_fds", "Open file descriptors", files.count() as u64);
    }
    page.gauge(
        "dml_clock_skew_seconds",
        "Distance between the machine's clock and the cluster's time, or 0 if it is at most 30 s",
        clock::skew_ms().unsigned_abs() / 1000,
    );
    let protocol = VERSION.to_string();
    page.gauges(
        "dml_build_info",
        "Program version and db node protocol version; always 1",
        [([("version", env!("CARGO_PKG_VERSION")), ("protocol", protocol.as_str())], 1)],
    );
}

/// Adds the validity of the node's certificate, if it has one.
pub fn add_certificate_metrics(page: &mut MetricsPage, identity: Option<&Identity>) {
    let Some(validity) = identity.map(Identity::validity) else { return };
    page.gauge(
        "dml_certificate_expiry_timestamp_seconds",
        "Unix time at which the node's certificate expires",
        validity.expires_ms / 1000,
    );
    page.gauge(
        "dml_certificate_lifetime_seconds",
        "Time from the issue of the node's certificate to its expiry",
        validity.lifetime_ms / 1000,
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
