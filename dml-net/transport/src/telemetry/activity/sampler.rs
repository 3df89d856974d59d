//! Measures the CPU, memory and disk usage of this process.

use std::{sync::Arc, time::Duration};

use dml_net_protocol::{
    compile_once,
    view::{DiskUsage, NodeUsage, UsageSample},
};
use dml_store::{Disk, DiskSpace, LocalDisk};
use sysinfo::{ProcessRefreshKind, ProcessesToUpdate, System};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep_until, timeout},
};

use crate::identity::Identity;

/// Interval between samples.
pub(super) const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// Delay of the first sample, which is short so that a new node soon has one.
const FIRST_SAMPLE_DELAY: Duration = Duration::from_secs(1);

/// Time after which a sample goes without the disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(1);

/// Takes samples at regular intervals.
pub struct Sampler {
    node: String,
    identity: Option<Identity>,
    /// `None` on a platform that does not report on processes.
    system: Option<System>,
    /// The time and the consumed CPU milliseconds of the previous reading.
    previous: (Instant, u64),
    due: Instant,
    read_disk: Arc<dyn Fn() -> Option<DiskSpace> + Send + Sync>,
    /// A call of `read_disk` that has not returned. A frozen disk must not collect a thread per sample.
    disk_reading: Option<JoinHandle<Option<DiskSpace>>>,
}

#[compile_once]
impl Sampler {
    /// Creates the sampler of a node. `read_disk` may block.
    pub fn new(
        node: String,
        identity: Option<Identity>,
        read_disk: impl Fn() -> Option<DiskSpace> + Send + Sync + 'static,
    ) -> Self {
        let now = Instant::now();
        let mut system = System::new().ok();
        let (cpu_ms, _) = system.as_mut().and_then(read_process).unwrap_or_default();
        let due = now + FIRST_SAMPLE_DELAY;
        Self {
            node,
            identity,
            system,
            previous: (now, cpu_ms),
            due,
            read_disk: Arc::new(read_disk),
            disk_reading: None,
        }
    }

    pub fn is_due(&self) -> bool {
        Instant::now() >= self.due
    }

    /// Waits until a sample is due, and takes it. Returns `None` if the process cannot be measured.
    pub async fn sample(&mut self) -> Option<NodeUsage> {
        sleep_until(self.due).await;
        let disk = self.disk().await;
        let now = Instant::now();
        self.due = now + SAMPLE_INTERVAL;
        let (cpu_ms, memory) = read_process(self.system.as_mut()?)?;
        let (then, earlier_cpu_ms) = std::mem::replace(&mut self.previous, (now, cpu_ms));
        let cores = cpu_ms.saturating_sub(earlier_cpu_ms) as f64 / (now - then).as_millis().max(1) as f64;
        Some(NodeUsage {
            node: self.node.clone(),
            cpus: std::thread::available_parallelism().map_or(1, |cpus| cpus.get() as u32),
            memory_limit: dml_memory_limit::process_limit(),
            certificate: self.identity.as_ref().map(Identity::validity),
            samples: vec![UsageSample {
                age_ms: 0,
                cpu: (cores * 1000.0).round() / 1000.0,
                memory,
                disk,
                clock_skew_ms: dml_net_protocol::clock::skew_ms(),
            }],
        })
    }

    async fn disk(&mut self) -> Option<DiskUsage> {
        let read_disk = self.read_disk.clone();
        let reading =
            self.disk_reading.get_or_insert_with(|| tokio::task::spawn_blocking(move || read_disk()));
        let joined = timeout(DISK_TIMEOUT, reading).await.ok()?;
        self.disk_reading = None;
        let DiskSpace { free, total } = joined.ok()??;
        Some(DiskUsage { used: total.saturating_sub(free), total })
    }
}

/// Returns the CPU time of this process in milliseconds, and its resident memory in bytes.
fn read_process(system: &mut System) -> Option<(u64, u64)> {
    let pid = sysinfo::get_current_pid().ok()?;
    let wanted = ProcessRefreshKind::nothing().without_tasks().with_cpu().with_memory();
    system.refresh_processes_specifics(ProcessesToUpdate::Some(&[pid]), false, wanted);
    system.process(pid).map(|process| (process.accumulated_cpu_time(), process.memory()))
}

/// Returns the space of the file system that holds temporary files.
pub fn temp_disk_space() -> Option<DiskSpace> {
    disk_space_of(&std::env::temp_dir())
}

/// Returns the space of the file system that has a directory.
pub fn disk_space_of(directory: &std::path::Path) -> Option<DiskSpace> {
    // Opening a missing directory would create it.
    let directory = Some(directory).filter(|directory| directory.is_dir())?;
    LocalDisk::open(directory).ok()?.room().ok()?
}
