//! What goes wrong, and how it is made to.

use alloc::{collections::BTreeMap, vec::Vec};
use core::time::Duration;

use super::{
    coverage::CoveragePoint,
    fault::{FAULTS, Fault},
    network::{Endpoint, FaultRates, endpoints},
    world::{SimEvent, World},
};
use crate::{record::RecordKind, seeded_rng::SeededRng};

/// The end of a fault.
#[derive(Debug, Clone, Copy)]
pub(super) enum Recovery {
    RestoreLink(Endpoint, Endpoint),
    /// A line changes its state, so many times more.
    Flap(Endpoint, Endpoint, u32),
    EndPartition,
    Start(usize),
    Resume(usize),
    EndSlowNode(usize),
    RestoreDisk(usize),
    /// A disk is read from its beginning to its end.
    Scrub(usize),
    StartWorker,
}

/// Which faults a seed has: each kind is off in a third of the seeds, so that some meet others undisturbed.
pub(super) fn random_fault_set(rng: &mut SeededRng) -> Vec<Fault> {
    FAULTS.into_iter().filter(|_| !rng.one_in(3)).collect()
}

/// The rates of the faults of messages.
pub(super) fn random_rates(rng: &mut SeededRng, on: &[Fault]) -> FaultRates {
    let mut rate = |fault, usual: u32| {
        let rate = usual + rng.below(usual as usize * 8) as u32;
        if on.contains(&fault) { rate } else { 0 }
    };
    FaultRates {
        loss: rate(Fault::Loss, 12),
        delay: rate(Fault::Delay, 12),
        reorder: rate(Fault::Reorder, 6),
        duplicate: rate(Fault::Duplicate, 12),
        late_duplicate: rate(Fault::LateDuplicate, 30),
    }
}

/// A second in milliseconds.
const SECOND: u64 = 1000;

impl World<'_> {
    /// Notes a fault.
    pub(super) fn record_fault(&mut self, fault: Fault) {
        *self.faults.entry(fault).or_default() += 1;
        if !fault.is_harmless() {
            self.history.mark_unstable(self.now);
        }
        self.trace(|| alloc::format!("fault {fault:?}"));
    }

    /// Something goes wrong, and the next thing will.
    pub(super) fn next_fault(&mut self) {
        let kinds = self.enabled_faults.clone();
        // Some kinds are impossible just now, or not made in this way.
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

    fn some_host(&mut self) -> usize {
        self.rng.below(self.hosts.len())
    }

    fn some_up(&mut self) -> Option<usize> {
        let up: Vec<usize> = (0..self.hosts.len()).filter(|host| self.hosts[*host].is_up()).collect();
        self.rng.choose(&up)
    }

    pub(super) fn inject(&mut self, fault: Fault) -> bool {
        match fault {
            Fault::OneWayCut => self.cut_one_way(),
            Fault::Flapping => {
                let Some((a, b)) = self.some_line() else { return false };
                self.schedule_in(Duration::ZERO, SimEvent::Recover(Recovery::Flap(a, b, 7)));
                true
            }
            Fault::Partition => self.divide(),
            Fault::Crash | Fault::Restart => {
                let Some(host) = self.some_up() else { return false };
                let kept = self.rng.below(self.hosts[host].disk.pending_writes() + 1);
                let away = if fault == Fault::Crash {
                    self.rng.millis_between(SECOND / 2, 60 * SECOND)
                } else {
                    self.rng.millis_between(20, 400)
                };
                self.crash(host, kept, away);
                true
            }
            Fault::CrashInPersist | Fault::TornWrite => {
                let Some(host) = self.some_up() else { return false };
                self.hosts[host].crash_on_write = Some(fault == Fault::TornWrite);
                true
            }
            Fault::DiskLoss => self.lose_disk(),
            Fault::Pause => {
                let Some(host) = self.some_up() else { return false };
                self.hosts[host].paused_since = Some(self.now);
                let pause = if self.rng.one_in(2) { 3 * SECOND } else { 40 * SECOND };
                let pause = self.rng.millis_between(SECOND / 5, pause);
                self.schedule_in(pause, SimEvent::Recover(Recovery::Resume(host)));
                self.schedule_probes(host);
                true
            }
            Fault::SlowNode => {
                let host = self.some_host();
                self.network.slow.insert(Endpoint::Host(host));
                let slow = self.rng.millis_between(5 * SECOND, 50 * SECOND);
                self.schedule_in(slow, SimEvent::Recover(Recovery::EndSlowNode(host)));
                true
            }
            Fault::ClockJump => {
                let host = self.some_host();
                let jump = [-86_400_000, -30_000, 30_000, 600_000, 86_400_000];
                self.hosts[host].clock.wall_offset_ms += self.rng.choose(&jump).unwrap_or(0);
                true
            }
            Fault::DiskFull | Fault::SlowDisk => {
                let host = self.some_host();
                let disk = &mut self.hosts[host].disk;
                if fault == Fault::SlowDisk {
                    disk.slow = true
                } else {
                    disk.full = true;
                    // It may be noticed before anything is to be written.
                    if self.rng.one_in(2) {
                        self.set_disk_full(host, true);
                    }
                }
                let time = self.rng.millis_between(2 * SECOND, 25 * SECOND);
                self.schedule_in(time, SimEvent::Recover(Recovery::RestoreDisk(host)));
                true
            }
            Fault::BitRot => self.rot(),
            Fault::FalseDeath | Fault::Disagreement => self.inject_false_death(fault),
            Fault::WrongBytes => self.with_random_worker(|worker| worker.corrupt_next_upload = true),
            Fault::WorkerStalled => {
                let until = self.now + self.rng.millis_between(5 * SECOND, 40 * SECOND);
                self.with_random_worker(|worker| worker.stalled_until = until)
            }
            Fault::WorkerKilled | Fault::WorkerLeft => self.stop_worker(fault == Fault::WorkerLeft),
            Fault::ClientGone => self.disconnect_client(),
            // These are met by messages, at the start, or by the failure detector.
            Fault::Loss | Fault::Delay | Fault::Reorder | Fault::Duplicate | Fault::LateDuplicate => false,
            Fault::ClockOffset | Fault::ClockDrift | Fault::FetchFails => false,
            Fault::DnsEmpty | Fault::DnsStale | Fault::DnsWrong => self.inject_dns_fault(fault),
        }
    }

    fn some_line(&mut self) -> Option<(Endpoint, Endpoint)> {
        let hosts = endpoints(self.hosts.len(), 0, 0);
        let all = if self.rng.one_in(3) { self.everybody() } else { hosts.clone() };
        let (a, b) = (self.rng.choose(&all)?, self.rng.choose(&hosts)?);
        (a != b).then(|| if self.rng.one_in(2) { (a, b) } else { (b, a) })
    }

    fn everybody(&self) -> Vec<Endpoint> {
        endpoints(self.hosts.len(), self.workers.len(), self.clients.len())
    }

    fn cut_one_way(&mut self) -> bool {
        let Some((a, b)) = self.some_line() else { return false };
        self.network.cut(a, b);
        let time = self.rng.millis_between(3 * SECOND, 40 * SECOND);
        self.schedule_in(time, SimEvent::Recover(Recovery::RestoreLink(a, b)));
        self.schedule_link_probes(a, b);
        true
    }

    fn divide(&mut self) -> bool {
        if self.network.partition(Endpoint::Client(0)).is_some() || self.hosts.len() < 2 {
            return false;
        }
        let all = self.everybody();
        let sides: BTreeMap<Endpoint, u8> =
            all.into_iter().map(|place| (place, self.rng.below(2) as u8)).collect();
        self.network.start_partition(sides);
        let time = self.rng.millis_between(5 * SECOND, 60 * SECOND);
        self.schedule_in(time, SimEvent::Recover(Recovery::EndPartition));
        (0..self.hosts.len()).for_each(|host| self.schedule_probes(host));
        true
    }

    fn lose_disk(&mut self) -> bool {
        let host = self.some_host();
        if !self.can_lose_disk(host) {
            return false;
        }
        self.cover(CoveragePoint::DiskLost);
        let away = self.rng.millis_between(SECOND / 2, 30 * SECOND);
        self.crash(host, 0, away);
        let disk = self.hosts[host].replace_disk(&mut self.rng);
        self.history.record_lost_disk(self.now, disk);
        let id = self.hosts[host].me.id;
        self.ids.insert(id, host);
        self.check_readable();
        true
    }

    fn rot(&mut self) -> bool {
        let host = self.some_host();
        let Some(node) = &self.hosts[host].node else { return false };
        let named: Vec<_> = self.history.blobs().filter(|blob| node.refers_to(blob)).collect();
        let Some(blob) = self.rng.choose(&named) else { return false };
        let elsewhere = (0..self.hosts.len()).any(|other| {
            let there = &self.hosts[other];
            let named = there.node.as_ref().is_some_and(|node| node.refers_to(&blob));
            other != host && named && !there.disk.has_pending_writes() && there.disk.is_intact(&blob)
        });
        if !elsewhere || self.hosts.iter().any(|host| host.disk.has_corruption()) {
            return false;
        }
        self.hosts[host].disk.corrupt(blob);
        let time = self.rng.millis_between(5 * SECOND, 60 * SECOND);
        self.schedule_in(time, SimEvent::Recover(Recovery::Scrub(host)));
        true
    }

    /// A node goes for minutes; meanwhile something that it has is deleted, and not made again while it is away.
    pub(super) fn start_long_outage(&mut self) {
        let trainings = self.resources.iter().filter(|thing| thing.body.kind() == RecordKind::Training);
        let ids: Vec<_> = trainings.map(|thing| thing.id).collect();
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
        let away = self.rng.millis_between(100 * SECOND, 200 * SECOND);
        self.crash(host, 0, away);
        self.record_fault(Fault::Crash);
    }

    /// A fault ends, or goes on in another way.
    pub(super) fn recover(&mut self, mend: Recovery) {
        self.history.mark_unstable(self.now);
        match mend {
            Recovery::RestoreLink(a, b) => {
                self.network.restore(a, b);
                self.schedule_link_probes(a, b);
            }
            Recovery::Flap(a, b, left) => {
                if left % 2 == 1 && self.faults_active {
                    self.network.cut(a, b);
                } else {
                    self.network.restore(a, b);
                }
                self.schedule_link_probes(a, b);
                let time = self.rng.millis_between(SECOND / 2, 4 * SECOND);
                if left > 0 {
                    self.schedule_in(time, SimEvent::Recover(Recovery::Flap(a, b, left - 1)));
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
                (disk.full, disk.slow) = (false, false);
                self.set_disk_full(host, false);
            }
            Recovery::Scrub(host) => self.scrub(host),
            Recovery::StartWorker => self.start_worker(),
        }
    }

    /// All faults end.
    pub(super) fn end_all_faults(&mut self) {
        self.faults_active = false;
        self.enabled_faults.clear();
        self.network.heal();
        self.history.mark_unstable(self.now);
        for host in 0..self.hosts.len() {
            let machine = &mut self.hosts[host];
            (machine.disk.full, machine.disk.slow, machine.crash_on_write) = (false, false, None);
            if self.hosts[host].node.is_none() {
                self.start(host);
            }
            self.resume(host);
            self.set_disk_full(host, false);
            self.scrub(host);
            self.schedule_probes(host);
        }
        self.restore_dns();
        let missing =
            self.setup.workers as usize - self.workers.iter().filter(|worker| worker.is_running()).count();
        (0..missing).for_each(|_| self.start_worker());
    }
}
