//! Options for the labels and the memory of workers.

use std::time::Duration;

use dml_core::resources::{MAX_LABEL_BYTES, MAX_LABELS, is_valid_label};
use dml_net::{protocol::format::parse_duration, worker::Resources};

use crate::{onnx::OnnxArgs, steps::StepArgs, storage::StorageArgs};

/// The smallest memory limit that leaves any memory for work units.
const MIN_MEMORY: u64 = 128 << 20;

/// The smallest limit on a temporary file. Its overflow is stored in blocks of a fraction of this size.
const MIN_SPOOL: u64 = 1 << 20;

/// The resources that workers advertise.
#[derive(Debug, clap::Args)]
pub struct ResourceArgs {
    /// Set the memory budget, such as 4GiB [default: the limit of the container or machine]
    #[arg(long, value_name = "SIZE", env = "DML_MEMORY", hide_env_values = true, value_parser = parse_limit)]
    memory: Option<u64>,
    /// Cache at most this much of large tables in $TMPDIR, or 0 for nothing [default: a quarter of the free space]
    #[arg(long, value_name = "SIZE", env = "DML_DISK_CACHE", hide_env_values = true, value_parser = parse_disk_cache)]
    disk_cache: Option<u64>,

    /// Advertise a label that jobs can require, such as gpu or zone=eu-1 (repeatable)
    #[arg(long, value_name = "LABEL", env = "DML_LABEL", hide_env_values = true, value_delimiter = ',', value_parser = parse_label)]
    label: Vec<String>,
    /// Keep new audit events for this long [default: 400d]
    #[arg(long, value_name = "AGE", env = "DML_AUDIT_RETENTION", hide_env_values = true, value_parser = parse_retention)]
    audit_retention: Option<Duration>,
    #[command(flatten)]
    storage: StorageArgs,
    /// With --storage: keep at most this much of each temporary file of an upload in $TMPDIR [default: as much as the disk can spare]
    #[arg(long, value_name = "SIZE", env = "DML_SPOOL_LIMIT", hide_env_values = true, value_parser = parse_spool_limit)]
    spool_limit: Option<u64>,
    #[command(flatten)]
    onnx: OnnxArgs,
    #[command(flatten)]
    steps: StepArgs,
}

impl ResourceArgs {
    /// Returns the resources, or an error if there are too many labels, or the connections or the storage
    /// settings are invalid.
    pub fn resources(&self) -> Result<Resources, String> {
        let mut resources = Resources::default();
        resources.labels = self.label.iter().cloned().collect();
        resources.memory = self.memory;
        resources.disk_cache = self.disk_cache;
        resources.audit_retention = self.audit_retention;
        resources.onnx = self.onnx.options(self.memory);
        resources.workflows = self.steps.options()?;
        resources.storage = self.storage.storage()?;
        if let Some((storage, limit)) = resources.storage.as_mut().zip(self.spool_limit) {
            storage.local_spool_bytes = limit;
        }
        match resources.labels.len() {
            count if count > MAX_LABELS => {
                Err(format!("a worker can have at most {MAX_LABELS} labels, not {count}"))
            }
            _ => Ok(resources),
        }
    }
}

/// Parses a positive size such as `400MB` or `4GiB` into bytes.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let bytes = text.parse::<bytesize::ByteSize>().ok().map(|size| size.as_u64());
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| "expected a size such as 400MB or 4GiB".into())
}

fn parse_limit(text: &str) -> Result<u64, String> {
    match parse_size(text)? {
        bytes if bytes < MIN_MEMORY => {
            Err(format!("a worker needs at least {}MiB; is the unit missing?", MIN_MEMORY >> 20))
        }
        bytes => Ok(bytes),
    }
}

fn parse_disk_cache(text: &str) -> Result<u64, String> {
    if text == "0" { Ok(0) } else { parse_spool_limit(text) }
}

fn parse_spool_limit(text: &str) -> Result<u64, String> {
    match parse_size(text)? {
        bytes if bytes < MIN_SPOOL => {
            Err(format!("expected at least {}MiB; is the unit missing?", MIN_SPOOL >> 20))
        }
        bytes => Ok(bytes),
    }
}

fn parse_retention(text: &str) -> Result<Duration, String> {
    // The minimum keeps `12m` from passing for twelve months.
    let retention = parse_duration(text).filter(|retention| retention.as_secs() >= 24 * 3600);
    retention.ok_or_else(|| "expected at least one day, such as 90d".into())
}

/// Validates a label.
pub fn parse_label(text: &str) -> Result<String, String> {
    match is_valid_label(text) {
        true => Ok(text.into()),
        false => Err(format!(
            "a label has 1 to {MAX_LABEL_BYTES} ASCII letters, digits or the characters - _ . / ="
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_decimal_or_binary_units() {
        assert_eq!(["400MB", "1.5GiB", "2g"].map(parse_limit), [400_000_000, 3 << 29, 2_000_000_000].map(Ok));
        assert!(["", "0", "-1GB", "much", "400"].iter().all(|bad| parse_limit(bad).is_err()));
        assert_eq!(["256MiB", "256"].map(|text| parse_spool_limit(text).ok()), [Some(256 << 20), None]);
    }
}
