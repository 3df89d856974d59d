//! The end of a run. When the faults are over, all nodes must agree within a minute; then everything that is wanted must
//! be finished with the results of the for-loop; then nothing may be left over.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::time::Duration;

use super::{
    Invariant,
    client::SimResource,
    fault::Fault,
    world::{SimEvent, World},
};
use crate::{
    id::Digest,
    member::NodeId,
    node::{Effect, Event, Request, Response},
    parent::Parent,
    record::{Body, Record},
    routing::ReplicaState,
};

/// How far a run has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Faults.
    Faults,
    /// No faults, no work: nodes come to agree.
    Converging,
    /// What is wanted is finished.
    Finishing,
    /// Nothing happens.
    Idle,
    /// That was all.
    Done,
}

/// How long nodes may take to agree.
const AGREE: Duration = Duration::from_secs(60);

/// How long everything that is wanted may take.
const FINISH: Duration = Duration::from_secs(900);

/// How often is looked how far everything has come.
const LOOK: Duration = Duration::from_secs(2);

type RecordsByRoot<'a> = BTreeMap<Digest, Vec<(Digest, &'a Record)>>;

impl World<'_> {
    /// Looks how far everything has come, and goes on to the next stage.
    pub(super) fn check_progress(&mut self) {
        match self.stage {
            Phase::Faults => {
                self.end_all_faults();
                self.stop_clients();
                self.enter(Phase::Converging, AGREE);
            }
            Phase::Converging => match self.check_converged() {
                // In some seeds all is so calm before the work begins that no piece may be leased twice.
                Ok(()) if self.wait_for_stability && !self.is_stable() => {
                    self.stage_deadline = self.now + AGREE
                }
                Ok(()) => {
                    self.check_acknowledged();
                    self.choose_final_resources();
                    self.enter(Phase::Finishing, FINISH);
                }
                Err(why) if self.now > self.stage_deadline => self.violate(Invariant::ReplicasAgree, || why),
                Err(_) => {}
            },
            Phase::Finishing => match self.finished() {
                Ok(()) => {
                    let quiet = self.settings.lease + self.settings.max_wait + self.settings.blob_grace;
                    self.stop_clients();
                    self.enter(Phase::Idle, quiet + Duration::from_secs(40));
                }
                Err(why) if self.now > self.stage_deadline => self.violate(Invariant::Liveness, || why),
                Err(_) => self.disturb_a_little(),
            },
            Phase::Idle if self.now > self.stage_deadline => {
                if let Err(why) = self.check_converged() {
                    self.violate(Invariant::ReplicasAgree, || why);
                }
                self.check_leftovers();
                self.stage = Phase::Done;
            }
            Phase::Idle | Phase::Done => {}
        }
        self.schedule_in(LOOK, SimEvent::CheckProgress);
    }

    fn enter(&mut self, stage: Phase, time: Duration) {
        self.trace(|| format!("now {stage:?}"));
        self.stage = stage;
        self.stage_deadline = self.now + time;
    }

    /// What must not matter to leases: workers that stall, wall clocks that jump.
    fn disturb_a_little(&mut self) {
        let fault = if self.rng.one_in(2) { Fault::WorkerStalled } else { Fault::ClockJump };
        let often = if self.wait_for_stability { 2 } else { 6 };
        if self.now + FINISH < self.stage_deadline + AGREE && self.rng.one_in(often) && self.inject(fault) {
            self.record_fault(fault);
        }
    }

    /// Whether all nodes know each other and hold the same, in as many copies as are wanted; else why not.
    pub(super) fn check_converged(&mut self) -> Result<(), String> {
        for (n, host) in self.hosts.iter().enumerate() {
            let seen = host.view.len();
            if seen + 1 != self.hosts.len() {
                return Err(format!("host {n} knows {seen} of {} others", self.hosts.len() - 1));
            }
            if host.disk.has_pending_writes() || host.disk.has_corruption() {
                return Err(format!("host {n} still writes, or lacks a blob"));
            }
        }
        let families: Vec<RecordsByRoot<'_>> =
            self.hosts.iter().map(|host| families(host.disk.durable())).collect();
        let roots: BTreeSet<Digest> = families.iter().flat_map(|families| families.keys().copied()).collect();
        let mut holders = Vec::new();
        for root in roots {
            if let Some(of) = self.copies_agree(root, &families)? {
                holders.push((root, of));
            }
        }
        holders.into_iter().try_for_each(|(root, of)| self.routes_agree(root, &of))
    }

    /// The holders of a thing, if they have the same and are enough; none if it is dead everywhere.
    fn copies_agree(
        &self,
        root: Digest,
        families: &[RecordsByRoot<'_>],
    ) -> Result<Option<Vec<usize>>, String> {
        let records = self.hosts.iter().map(|host| host.disk.durable().get(&root));
        let life = records.clone().flatten().map(|record| record.life).max().unwrap_or(0);
        let newest = |record: Option<&Record>| {
            record.is_some_and(|record| record.life == life && record.body.is_some())
        };
        let holders: Vec<usize> =
            records.enumerate().filter(|(_, record)| newest(*record)).map(|(n, _)| n).collect();
        let with = (0..families.len()).find(|n| !holders.contains(n) && families[*n].contains_key(&root));
        if let Some(n) = with {
            return Err(format!("host {n} has {root:?}, which is of an earlier life or deleted"));
        }
        let Some(first) = holders.first() else { return Ok(None) };
        let wanted = (self.settings.replication as usize).min(self.hosts.len());
        if holders.len() < wanted {
            return Err(format!("{root:?} is on {} of {wanted} nodes: {holders:?}", holders.len()));
        }
        for n in &holders {
            if families[*n].get(&root) != families[*first].get(&root) {
                return Err(format!("hosts {first} and {n} differ about {root:?}"));
            }
            let disk = &self.hosts[*n].disk;
            let bodies = families[*n][&root].iter().filter_map(|(_, record)| record.body.as_ref());
            if let Some(blob) = bodies.flat_map(Body::blobs).find(|blob| !disk.is_intact(blob)) {
                return Err(format!("host {n} lacks the blob {blob:?} of {root:?}"));
            }
        }
        Ok(Some(holders))
    }

    /// Every node knows who holds a thing and who owns it.
    fn routes_agree(&mut self, root: Digest, of: &[usize]) -> Result<(), String> {
        let mut holders: Vec<NodeId> = of.iter().map(|n| self.hosts[*n].me.id).collect();
        // Machines are in the order of their addresses.
        let owner = holders[0];
        holders.sort_unstable();
        for host in 0..self.hosts.len() {
            let Some(Response::Route(route)) = self.question(host, Request::Route { id: root }) else {
                return Err(format!("host {host} does not say where {root:?} is"));
            };
            let alive =
                route.holders.iter().filter(|holder| holder.held == ReplicaState::Alive && holder.active);
            let mut known: Vec<NodeId> = alive.map(|holder| holder.node).collect();
            known.sort_unstable();
            if known != holders || route.owner != Some(owner) {
                return Err(format!("host {host} believes {root:?} is {route:?}, but it is on {of:?}"));
            }
        }
        Ok(())
    }

    /// Asks a node something that it can answer at once.
    fn question(&mut self, host: usize, request: Request) -> Option<Response> {
        let ticket = self.next_id();
        let now = self.hosts[host].now(self.now);
        let event = Event::Request { ticket, request, time_ms: 0 };
        let effects = self.hosts[host].node.as_mut()?.handle(now, event);
        let mut answer = None;
        for effect in effects {
            if let Effect::Reply(of, response) = &effect
                && *of == ticket
            {
                answer = Some(response.clone());
            } else {
                self.perform(host, effect);
            }
        }
        self.schedule_tick(host);
        answer
    }

    /// Everything that was acknowledged is there, and what was deleted has stayed so.
    fn check_acknowledged(&mut self) {
        for (id, (alive, life)) in self
            .history
            .acked
            .iter()
            .map(|(id, acked)| (*id, (acked.alive, acked.generation)))
            .collect::<Vec<_>>()
        {
            let records: Vec<&Record> =
                self.hosts.iter().filter_map(|host| host.disk.durable().get(&id)).collect();
            let newest = records.iter().map(|record| record.life).max();
            let back = records.iter().any(|record| record.body.is_some() && record.life < life);
            if alive && newest.is_none_or(|newest| newest < life) {
                self.violate(Invariant::AcknowledgedIsDurable, || {
                    format!("{id:?} was made, and is in life {newest:?} instead of {life}")
                });
            } else if !alive && back {
                self.violate(Invariant::DeletedStaysDeleted, || {
                    format!("{id:?} was deleted in life {life}, and an old copy is back")
                });
            }
        }
    }

    /// Whether everything wanted is finished, and the rest is gone; else what is not.
    fn finished(&mut self) -> Result<(), String> {
        for thing in &self.resources {
            if thing.wanted != self.exists(thing) || thing.wanted && !self.is_active(thing) {
                return Err(format!(
                    "{} {:?} should {}be there",
                    thing.name,
                    thing.id,
                    if thing.wanted { "" } else { "not " }
                ));
            }
            for (id, course) in thing.jobs.iter().filter(|_| thing.wanted) {
                let records = self.hosts.iter().filter_map(|host| host.disk.durable().get(id));
                let mut jobs = records.filter_map(Record::job);
                if !jobs.any(|job| job.progress == *course.final_progress()) {
                    return Err(format!("job {id:?} of {} is not finished", thing.name));
                }
            }
        }
        self.check_converged()
    }

    fn newest(&self, thing: &SimResource) -> Option<&Record> {
        let nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        nodes.filter_map(|node| node.record(&thing.id)).max_by_key(|record| record.life)
    }

    /// Whether a thing is there.
    pub(super) fn exists(&self, thing: &SimResource) -> bool {
        self.newest(thing).is_some_and(|record| record.body.is_some())
    }

    /// Whether a thing is there and was not cancelled.
    pub(super) fn is_active(&self, thing: &SimResource) -> bool {
        match self.newest(thing).and_then(|record| record.body.as_ref()) {
            Some(body @ (Body::Training(_) | Body::Study(_))) => {
                Parent::of(body).is_some_and(|parent| !parent.is_cancelled())
            }
            Some(Body::Dataset(_) | Body::Job(_) | Body::Token(_) | Body::Revocation(_)) => true,
            None => false,
        }
    }

    /// Whether some job was given up, as too many workers died with it.
    pub(super) fn has_failed(&self, thing: &SimResource) -> bool {
        let nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        let mut jobs = nodes.flat_map(|node| thing.jobs.iter().filter_map(|(id, _)| node.record(id)?.job()));
        jobs.any(|job| job.error().is_some())
    }

    /// When all is quiet, nothing may be left over.
    fn check_leftovers(&mut self) {
        let claims = self.workers.iter().filter(|worker| worker.is_running()).count();
        if self.requests.len() > claims {
            let open = self.requests.len();
            self.violate(Invariant::Bounded, || {
                format!("{open} questions are open, and {claims} workers claim")
            });
        }
        // A letter that is very late may bring about a copy or two.
        if self.last_batch_times[0] + Duration::from_secs(30) > self.now {
            self.violate(Invariant::Bounded, || "copies are sent, though nothing changes".into());
        }
        // Fewer nodes than copies cannot be sure that there are no others.
        let may_forget = !(2..self.settings.replication as usize).contains(&self.hosts.len());
        for host in 0..self.hosts.len() {
            let tombs =
                self.hosts[host].disk.durable().values().filter(|record| record.body.is_none()).count();
            let diverged = self.hosts[host].node.as_ref().map_or(0, crate::Node::divergences);
            if tombs > 0 && may_forget {
                self.violate(Invariant::Bounded, || format!("host {host} still keeps {tombs} tombstones"));
            }
            if diverged > 0 {
                self.violate(Invariant::SameBytes, || format!("host {host} met {diverged} contradictions"));
            }
        }
        self.check_no_leases();
    }

    fn check_no_leases(&mut self) {
        let roots: Vec<Digest> = self.resources.iter().map(|thing| thing.id).collect();
        for root in roots {
            for host in 0..self.hosts.len() {
                if let Some(Response::Leases(leases)) = self.question(host, Request::Leases { id: root })
                    && !leases.is_empty()
                {
                    self.violate(Invariant::Bounded, || format!("host {host} still has leases: {leases:?}"));
                }
            }
        }
    }
}

/// The live records of a disk, by the thing that they are part of.
fn families(records: &BTreeMap<Digest, Record>) -> RecordsByRoot<'_> {
    let mut families = RecordsByRoot::new();
    for (id, record) in records {
        let Some(body) = &record.body else { continue };
        let root = body.parent_id().unwrap_or(*id);
        families.entry(root).or_default().push((*id, record));
    }
    families
}
