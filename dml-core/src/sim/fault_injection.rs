//! Fault injection and recovery.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use super::{
    coverage::CoveragePoint,
    fault::{FAULTS, Fault},
    network::{Endpoint, FaultRates, endpoints},
    world::{SimEvent, World},
};
use crate::{record::RecordKind, seeded_rng::SeededRng};

/// A scheduled action that ends a fault.
#[derive(Debug, Clone, Copy)]
pub(super) enum Recovery {
    RestoreLink(Endpoint, Endpoint),
    /// Toggles a link, with this many toggles remaining.
    Flap(Endpoint, Endpoint, u32),
    EndPartition,
    Start(usize),
    Resume(usize),
    EndSlowNode(usize),
    RestoreDisk(usize),
    /// Reads every blob on a disk to detect corruption.
    Scrub(usize),
    StartWorker,
}

/// Chooses the faults of a run. Each type is disabled in a third of the seeds, so that it does not always mask others
/// (swarm testing).
pub(super) fn random_fault_set(rng: &mut SeededRng) -> Vec<Fault> {
    FAULTS.into_iter().filter(|_| !rng.one_in(3)).collect()
}

/// Chooses the rates of message faults.
pub(super) fn random_rates(rng: &mut SeededRng, enabled: &[Fault]) -> FaultRates {
    let mut rate = |fault, base: u32| {
        let rate = base + rng.below(base as usize * 8) as u32;
        if enabled.contains(&fault) { rate } else { 0 }
    };
    FaultRates {
        loss: rate(Fault::Loss, 12),
        delay: rate(Fault::Delay, 12),
        reorder: rate(Fault::Reorder, 6),
        duplicate: rate(Fault::Duplicate, 12),
        late_duplicate: rate(Fault::LateDuplicate, 30),
    }
}

/// One second in milliseconds.
const SECOND: u64 = 1000;

impl World<'_> {
    /// Counts and traces a fault.
    pub(super) fn record_fault(&mut self, fault: Fault) {
        *self.faults.entry(fault).or_default() += 1;
        if !fault.is_harmless() {
            self.history.mark_unstable(self.now);
        }
        self.trace(|| alloc::format!("fault {fault:?}"));
    }

    /// Injects a random fault and schedules the next one.
    pub(super) fn next_fault(&mut self) {
        let kinds = self.enabled_faults.clone();
        // Retry, because some faults are impossible in the current state or are injected elsewhere.
        for _ in 0..6 {
            if let Some(kind) = self.rng.choose(&kinds)
                && self.inject(kind)
            {
                self.record_fault(kind);
                break;
            }
        }
        let next = self.rng.millis_between(SECOND, 2 * self.fault_interval_ms);
        self.schedule_in(next, SimEvent::Fault);
    }

    fn random_host(&mut self) -> usize {
        self.rng.below(self.hosts.len())
    }

    pub(super) fn random_running_host(&mut self) -> Option<usize> {
        let up: Vec<usize> = (0..self.hosts.len()).filter(|host| self.hosts[*host].is_up()).collect();
        self.rng.choose(&up)
    }

    pub(super) fn inject(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::OneWayCut => self.cut_one_way(),
            Fault::Flapping => {
                let Some((a, b)) = self.random_link() else { return false };
                self.schedule_in(Duration::ZERO, SimEvent::Recover(Recovery::Flap(a, b, 7)));
                true
            }
            Fault::Partition => self.partition_network(),
            Fault::Crash | Fault::Restart => {
                let Some(host) = self.random_running_host() else { return false };
                let kept = self.rng.below(self.hosts[host].disk.pending_writes() + 1);
                let downtime = if fault == Fault::Crash {
                    self.rng.millis_between(SECOND / 2, 60 * SECOND)
                } else {
                    self.rng.millis_between(20, 400)
                };
                self.crash(host, kept, downtime);
                true
            }
            Fault::CrashInPersist | Fault::TornWrite => {
                let Some(host) = self.random_running_host() else { return false };
                self.hosts[host].crash_on_write = Some(fault == Fault::TornWrite);
                true
            }
            Fault::DiskLoss => self.lose_disk(),
            Fault::Pause => {
                let Some(host) = self.random_running_host() else { return false };
                self.hosts[host].paused_since = Some(self.now);
                let pause = if self.rng.one_in(2) { 3 * SECOND } else { 40 * SECOND };
                let pause = self.rng.millis_between(SECOND / 5, pause);
                self.schedule_in(pause, SimEvent::Recover(Recovery::Resume(host)));
                self.schedule_probes(host);
                true
            }
            Fault::SlowNode => {
                let host = self.random_host();
                self.network.slow.insert(Endpoint::Host(host));
                let slow = self.rng.millis_between(5 * SECOND, 50 * SECOND);
                self.schedule_in(slow, SimEvent::Recover(Recovery::EndSlowNode(host)));
                true
            }
            Fault::ClockJump => {
                let host = self.random_host();
                let jump = [-86_400_000, -30_000, 30_000, 600_000, 86_400_000];
                self.hosts[host].clock.wall_offset_ms += self.rng.choose(&jump).unwrap_or(0);
                true
            }
            Fault::DiskFull | Fault::SlowDisk => {
                let host = self.random_host();
                let disk = &mut self.hosts[host].disk;
                if fault == Fault::SlowDisk {
                    disk.slow = true;
                    self.schedule_in(Duration::from_secs(4), SimEvent::MeasureDisk(host));
                } else {
                    disk.full = true;
                    // The runtime may detect the full disk before the next write.
                    if self.rng.one_in(2) {
                        self.set_disk_full(host, true);
                    }
                }
                let time = self.rng.millis_between(2 * SECOND, 25 * SECOND);
                self.schedule_in(time, SimEvent::Recover(Recovery::RestoreDisk(host)));
                true
            }
            Fault::BitRot => self.corrupt_blob(),
            Fault::FalseDeath | Fault::Disagreement => self.inject_false_death(fault),
            Fault::WrongBytes => self.with_random_worker(|worker| worker.corrupt_next_upload = true),
            Fault::WorkerStalled => {
                let until = self.now + self.rng.millis_between(5 * SECOND, 40 * SECOND);
                self.with_random_worker(|worker| worker.stalled_until = until)
            }
            Fault::WorkerKilled | Fault::WorkerLeft => self.stop_worker(fault == Fault::WorkerLeft),
            Fault::ClientGone => self.disconnect_client(),
            // These are injected per message, at startup or per blob fetch.
            Fault::Loss | Fault::Delay | Fault::Reorder | Fault::Duplicate | Fault::LateDuplicate => false,
            Fault::ClockOffset | Fault::ClockDrift | Fault::FetchFails => false,
            Fault::DnsEmpty | Fault::DnsStale | Fault::DnsWrong => self.inject_dns_fault(fault),
        }
    }

    /// Sometimes makes one node miss all messages for a moment, which is too short for the failure detector.
    pub(super) fn inject_burst_loss(&mut self) {
        if self.enabled_faults.contains(&Fault::Loss) && self.rng.one_in(3) {
            let host = self.random_host();
            self.hosts[host].loses_messages_until = self.now + self.rng.millis_between(50, 700);
            self.record_fault(Fault::Loss);
        }
    }

    fn random_link(&mut self) -> Option<(Endpoint, Endpoint)> {
        let hosts = endpoints(self.hosts.len(), 0, 0);
        let all = if self.rng.one_in(3) { self.all_endpoints() } else { hosts.clone() };
        let a = self.rng.choose(&all)?;
        let b = self.rng.choose(&hosts)?;
        (a != b).then(|| if self.rng.one_in(2) { (a, b) } else { (b, a) })
    }

    fn all_endpoints(&self) -> Vec<Endpoint> {
        endpoints(self.hosts.len(), self.workers.len(), self.clients.len())
    }

    fn cut_one_way(&mut self) -> bool {
        let Some((a, b)) = self.random_link() else { return false };
        self.network.cut(a, b);
        let time = self.rng.millis_between(3 * SECOND, 40 * SECOND);
        self.schedule_in(time, SimEvent::Recover(Recovery::RestoreLink(a, b)));
        self.schedule_link_probes(a, b);
        true
    }

    fn partition_network(&mut self) -> bool {
        if self.network.partition(Endpoint::Client(0)).is_some() || self.hosts.len() < 2 {
            return false;
        }
        let all = self.all_endpoints();
        let sides: BTreeMap<Endpoint, u8> =
            all.into_iter().map(|endpoint| (endpoint, self.rng.below(2) as u8)).collect();
        self.network.start_partition(sides);
        let time = self.rng.millis_between(5 * SECOND, 60 * SECOND);
        self.schedule_in(time, SimEvent::Recover(Recovery::EndPartition));
        (0..self.hosts.len()).for_each(|host| self.schedule_probes(host));
        true
    }

    fn lose_disk(&mut self) -> bool {
        let host = self.random_host();
        if !self.can_lose_disk(host) {
            return false;
        }
        self.cover(CoveragePoint::DiskLost);
        self.replace_node(host);
        true
    }

    /// Stops a host's node for good, and later starts a new one with an empty disk.
    pub(super) fn replace_node(&mut self, host: usize) {
        let downtime = self.rng.millis_between(SECOND / 2, 30 * SECOND);
        self.crash(host, 0, downtime);
        let disk = self.hosts[host].replace_disk(&mut self.rng);
        self.machines.tables.iter_mut().for_each(|table| table.on_disk_lost(&disk));
        self.history.record_lost_disk(self.now, disk);
        let id = self.hosts[host].me.id;
        self.ids.insert(id, host);
        self.check_readable();
    }

    fn corrupt_blob(&mut self) -> bool {
        let host = self.random_host();
        let Some(node) = &self.hosts[host].node else { return false };
        let referenced: Vec<_> = self.history.blobs().filter(|blob| node.refers_to(blob)).collect();
        let Some(blob) = self.rng.choose(&referenced) else { return false };
        // Corrupt a blob only if it can be repaired from another host.
        let elsewhere = (0..self.hosts.len()).any(|other| {
            let peer = &self.hosts[other];
            let referenced = peer.node.as_ref().is_some_and(|node| node.refers_to(&blob));
            other != host && referenced && !peer.disk.has_pending_writes() && peer.disk.is_intact(&blob)
        });
        if !elsewhere || self.hosts.iter().any(|host| host.disk.has_corruption()) {
            return false;
        }
        self.hosts[host].disk.corrupt(blob);
        let time = self.rng.millis_between(5 * SECOND, 60 * SECOND);
        self.schedule_in(time, SimEvent::Recover(Recovery::Scrub(host)));
        true
    }

    /// Crashes a holder of a training for minutes. Clients delete the training in the meantime and do not re-create it.
    pub(super) fn start_long_outage(&mut self) {
        let trainings = self.resources.iter().filter(|resource| resource.body.kind() == RecordKind::Training);
        let ids: Vec<_> = trainings.map(|resource| resource.id).collect();
        let Some(id) = self.rng.choose(&ids) else { return };
        let holds = |host: &usize| {
            let node = self.hosts[*host].node.as_ref();
            node.and_then(|node| node.record(&id)).is_some_and(|record| record.body.is_some())
        };
        let holders: Vec<usize> = (0..self.hosts.len()).filter(holds).collect();
        if !self.enabled_faults.contains(&Fault::Crash) || holders.len() < 2 {
            return;
        }
        let Some(host) = self.rng.choose(&holders) else { return };
        self.deleted_during_outage = Some(id);
        let downtime = self.rng.millis_between(100 * SECOND, 200 * SECOND);
        self.crash(host, 0, downtime);
        self.record_fault(Fault::Crash);
    }

    /// Performs a scheduled recovery action.
    pub(super) fn recover(&mut self, recovery: Recovery) {
        self.history.mark_unstable(self.now);
        match recovery {
            Recovery::RestoreLink(a, b) => {
                self.network.restore(a, b);
                self.schedule_link_probes(a, b);
            }
            Recovery::Flap(a, b, remaining) => {
                if remaining % 2 == 1 && self.faults_active {
                    self.network.cut(a, b);
                } else {
                    self.network.restore(a, b);
                }
                self.schedule_link_probes(a, b);
                let time = self.rng.millis_between(SECOND / 2, 4 * SECOND);
                if remaining > 0 {
                    self.schedule_in(time, SimEvent::Recover(Recovery::Flap(a, b, remaining - 1)));
                }
            }
            Recovery::EndPartition => {
                self.network.end_partition();
                (0..self.hosts.len()).for_each(|host| self.schedule_probes(host));
            }
            Recovery::Start(host) => self.start(host),
            Recovery::Resume(host) => self.resume(host),
            Recovery::EndSlowNode(host) => {
                self.network.slow.remove(&Endpoint::Host(host));
            }
            Recovery::RestoreDisk(host) => {
                let disk = &mut self.hosts[host].disk;
                disk.full = false;
                disk.slow = false;
                self.set_disk_full(host, false);
                self.measure_disk(host);
            }
            Recovery::Scrub(host) => self.scrub(host),
            Recovery::StartWorker => self.start_worker(),
        }
    }

    /// Ends all faults, and restarts all stopped nodes and workers.
    pub(super) fn end_all_faults(&mut self) {
        self.faults_active = false;
        self.enabled_faults.clear();
        self.network.heal();
        self.history.mark_unstable(self.now);
        for host in 0..self.hosts.len() {
            let host_state = &mut self.hosts[host];
            host_state.disk.full = false;
            host_state.disk.slow = false;
            host_state.crash_on_write = None;
            if self.hosts[host].node.is_none() {
                self.start(host);
            }
            self.resume(host);
            self.set_disk_full(host, false);
            self.measure_disk(host);
            self.scrub(host);
            self.schedule_probes(host);
        }
        self.restore_dns();
        self.end_changes();
        let missing =
            self.setup.workers as usize - self.workers.iter().filter(|worker| worker.is_running()).count();
        (0..missing).for_each(|_| self.start_worker());
    }
}
