//! The phases after fault injection. All nodes must converge within a minute. Then all wanted resources must finish
//! with the results of the reference run. Finally, no state may be left over.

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
    node::{Authority, Effect, Event, Request, Response},
    parent::Parent,
    record::{Body, Record},
    routing::ReplicaState,
};

/// The phase of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Phase {
    /// Faults are injected.
    Faults,
    /// Faults and work are stopped while the nodes converge.
    Converging,
    /// The wanted resources are created and run to completion.
    Finishing,
    /// The cluster is idle, so temporary state must expire.
    Idle,
    /// The run has ended.
    Done,
}

/// Time limit for the nodes to converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// Time limit for all wanted resources to finish.
const FINISH_TIMEOUT: Duration = Duration::from_secs(900);

/// Interval between progress checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

type RecordsByRoot<'a> = BTreeMap<Digest, Vec<(Digest, &'a Record)>>;

impl World<'_> {
    /// Checks whether the current phase is complete or overdue, and advances to the next phase.
    pub(super) fn check_progress(&mut self) {
        match self.phase {
            Phase::Faults => {
                self.end_all_faults();
                self.stop_clients();
                self.enter_phase(Phase::Converging, CONVERGENCE_TIMEOUT);
            }
            Phase::Converging => match self.check_converged() {
                // Some seeds wait for a stable cluster before work starts, so that the stricter lease invariants apply.
                Ok(()) if self.wait_for_stability && !self.is_stable() => {
                    self.phase_deadline = self.now + CONVERGENCE_TIMEOUT
                }
                Ok(()) => {
                    self.check_acknowledged();
                    self.check_copies();
                    self.check_prunes();
                    self.choose_final_resources();
                    self.enter_phase(Phase::Finishing, FINISH_TIMEOUT);
                }
                // At the simulation's long intervals, local health takes two minutes to recover.
                Err(_) if self.is_detecting_slowly() => self.phase_deadline = self.now + CONVERGENCE_TIMEOUT,
                Err(reason) if self.now > self.phase_deadline => {
                    self.violate(Invariant::ReplicasAgree, || reason)
                }
                Err(_) => {}
            },
            Phase::Finishing => match self.check_finished() {
                Ok(()) => {
                    let expiry = self.settings.lease + self.settings.max_wait + self.settings.blob_grace;
                    self.stop_clients();
                    self.enter_phase(Phase::Idle, expiry + Duration::from_secs(40));
                }
                Err(reason) if self.now > self.phase_deadline => self.violate(Invariant::Liveness, || reason),
                Err(_) => self.inject_harmless_fault(),
            },
            Phase::Idle if self.now > self.phase_deadline => {
                if let Err(reason) = self.check_converged() {
                    self.violate(Invariant::ReplicasAgree, || reason);
                }
                self.check_leftovers();
                self.phase = Phase::Done;
            }
            Phase::Idle | Phase::Done => {}
        }
        self.schedule_in(CHECK_INTERVAL, SimEvent::CheckProgress);
    }

    fn enter_phase(&mut self, phase: Phase, time: Duration) {
        self.trace(|| format!("entering phase {phase:?}"));
        self.phase = phase;
        self.phase_deadline = self.now + time;
    }

    /// Occasionally injects a fault that must not affect lease safety: a stalled worker or a wall clock jump.
    fn inject_harmless_fault(&mut self) {
        let fault = if self.rng.one_in(2) { Fault::WorkerStalled } else { Fault::ClockJump };
        let rate = if self.wait_for_stability { 2 } else { 6 };
        // Only during the first minute of the phase, so that the work can finish.
        if self.now + FINISH_TIMEOUT < self.phase_deadline + CONVERGENCE_TIMEOUT
            && self.rng.one_in(rate)
            && self.inject(fault)
        {
            self.record_fault(fault);
        }
    }

    /// Checks that all nodes know each other and that every resource has enough identical replicas. The error describes
    /// the first mismatch.
    pub(super) fn check_converged(&mut self) -> Result<(), String> {
        for (n, host) in self.hosts.iter().enumerate() {
            let peers = host.view.len();
            if peers + 1 != self.hosts.len() {
                return Err(format!("host {n} knows {peers} of {} others", self.hosts.len() - 1));
            }
            if host.disk.has_pending_writes() || host.disk.has_corruption() {
                return Err(format!("host {n} has pending writes or a corrupt blob"));
            }
        }
        let resources: Vec<RecordsByRoot<'_>> =
            self.hosts.iter().map(|host| group_by_root(host.disk.durable())).collect();
        let roots: BTreeSet<Digest> =
            resources.iter().flat_map(|resources| resources.keys().copied()).collect();
        let mut holders = Vec::new();
        for root in roots {
            if let Some(hosts) = self.check_replicas(root, &resources)? {
                holders.push((root, hosts));
            }
        }
        holders.into_iter().try_for_each(|(root, hosts)| self.check_routes(root, &hosts))
    }

    /// Checks that a resource has enough identical replicas and returns their hosts, or `None` if it is deleted
    /// everywhere.
    fn check_replicas(
        &self,
        root: Digest,
        resources: &[RecordsByRoot<'_>],
    ) -> Result<Option<Vec<usize>>, String> {
        let records = self.hosts.iter().map(|host| host.disk.durable().get(&root));
        let generation = records.clone().flatten().map(|record| record.life).max().unwrap_or(0);
        let newest = |record: Option<&Record>| {
            record.is_some_and(|record| record.life == generation && record.body.is_some())
        };
        let holders: Vec<usize> =
            records.enumerate().filter(|(_, record)| newest(*record)).map(|(n, _)| n).collect();
        let stale_host =
            (0..resources.len()).find(|n| !holders.contains(n) && resources[*n].contains_key(&root));
        if let Some(n) = stale_host {
            return Err(format!("host {n} holds {root:?}, which is deleted or of an earlier generation"));
        }
        let Some(first) = holders.first() else { return Ok(None) };
        let wanted = (self.settings.replication as usize).min(self.hosts.len());
        if holders.len() < wanted {
            return Err(format!("{root:?} is on {} of {wanted} nodes: {holders:?}", holders.len()));
        }
        for n in &holders {
            if resources[*n].get(&root) != resources[*first].get(&root) {
                return Err(format!("hosts {first} and {n} have different replicas of {root:?}"));
            }
            let disk = &self.hosts[*n].disk;
            let bodies = resources[*n][&root].iter().filter_map(|(_, record)| record.body.as_ref());
            if let Some(blob) = bodies.flat_map(Body::blobs).find(|blob| !disk.is_intact(blob)) {
                return Err(format!("host {n} lacks the blob {blob:?} of {root:?}"));
            }
        }
        Ok(Some(holders))
    }

    /// Checks that every node knows the holders and the owner of a resource.
    fn check_routes(&mut self, root: Digest, hosts: &[usize]) -> Result<(), String> {
        let mut holders: Vec<NodeId> = hosts.iter().map(|n| self.hosts[*n].me.id).collect();
        let owner = hosts.iter().map(|n| self.hosts[*n].me).min_by_key(|me| me.address).map(|me| me.id);
        holders.sort_unstable();
        for host in 0..self.hosts.len() {
            let Some(Response::Route(route)) = self.query(host, Request::Route { id: root }) else {
                return Err(format!("host {host} returned no route for {root:?}"));
            };
            let alive =
                route.holders.iter().filter(|holder| holder.held == ReplicaState::Alive && holder.active);
            let mut known: Vec<NodeId> = alive.map(|holder| holder.node).collect();
            known.sort_unstable();
            if known != holders || route.owner != owner {
                return Err(format!("host {host} routes {root:?} to {route:?}, but it is on {hosts:?}"));
            }
        }
        Ok(())
    }

    /// Sends a request directly to a node, and returns the response if it is immediate.
    fn query(&mut self, host: usize, request: Request) -> Option<Response> {
        let ticket = self.next_id();
        let now = self.hosts[host].now(self.now);
        let event = Event::Request { ticket, request, authority: Authority::Cluster, time_ms: 0 };
        let node = self.hosts[host].node.as_mut()?;
        node.ingest(now, event);
        let effects = node.act();
        let mut reply = None;
        for effect in effects {
            if let Effect::Reply(replied_to, response) = &effect
                && *replied_to == ticket
            {
                reply = Some(response.clone());
            } else {
                self.perform(host, effect);
            }
        }
        self.schedule_tick(host);
        reply
    }

    /// Checks that every acknowledged creation has survived, and that no acknowledged deletion was undone.
    fn check_acknowledged(&mut self) {
        for (id, (alive, generation)) in self
            .history
            .acked
            .iter()
            .map(|(id, acked)| (*id, (acked.alive, acked.generation)))
            .collect::<Vec<_>>()
        {
            let records: Vec<&Record> =
                self.hosts.iter().filter_map(|host| host.disk.durable().get(&id)).collect();
            let newest = records.iter().map(|record| record.life).max();
            let resurrected = records.iter().any(|record| record.body.is_some() && record.life < generation);
            if alive && newest.is_none_or(|newest| newest < generation) {
                self.violate(Invariant::AcknowledgedIsDurable, || {
                    format!(
                        "{id:?} was created in generation {generation}, but its latest generation is {newest:?}"
                    )
                });
            } else if !alive && resurrected {
                self.violate(Invariant::DeletedStaysDeleted, || {
                    format!(
                        "{id:?} was deleted in generation {generation}, but a stale replica has restored it"
                    )
                });
            }
        }
    }

    /// Checks that all wanted resources have finished and that the others are deleted.
    fn check_finished(&mut self) -> Result<(), String> {
        for resource in &self.resources {
            if resource.wanted != self.exists(resource) || resource.wanted && !self.is_active(resource) {
                return Err(format!(
                    "{} {:?} should {}exist",
                    resource.name,
                    resource.id,
                    if resource.wanted { "" } else { "not " }
                ));
            }
            for (id, reference_run) in resource.jobs.iter().filter(|_| resource.wanted) {
                let records = self.hosts.iter().filter_map(|host| host.disk.durable().get(id));
                let mut jobs = records.filter_map(Record::job);
                if !jobs.any(|job| job.progress == *reference_run.final_progress()) {
                    return Err(format!("job {id:?} of {} is not finished", resource.name));
                }
            }
        }
        self.check_converged()
    }

    fn newest(&self, resource: &SimResource) -> Option<&Record> {
        let nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        nodes.filter_map(|node| node.record(&resource.id)).max_by_key(|record| record.life)
    }

    /// Returns `true` if the latest generation of a resource is not a tombstone.
    pub(super) fn exists(&self, resource: &SimResource) -> bool {
        self.newest(resource).is_some_and(|record| record.body.is_some())
    }

    /// Returns `true` if a resource exists and is not canceled.
    pub(super) fn is_active(&self, resource: &SimResource) -> bool {
        match self.newest(resource).and_then(|record| record.body.as_ref()) {
            Some(body @ (Body::Training(_) | Body::Study(_))) => {
                Parent::of(body).is_some_and(|parent| !parent.is_cancelled())
            }
            Some(Body::Dataset(_) | Body::Job(_) | Body::Token(_) | Body::Revocation(_)) => true,
            None => false,
        }
    }

    /// Returns `true` if one of the resource's jobs was abandoned after too many lost leases.
    pub(super) fn has_failed(&self, resource: &SimResource) -> bool {
        let nodes = self.hosts.iter().filter_map(|host| host.node.as_ref());
        let mut jobs =
            nodes.flat_map(|node| resource.jobs.iter().filter_map(|(id, _)| node.record(id)?.job()));
        jobs.any(|job| job.error().is_some())
    }

    /// Checks that an idle cluster has no leftover requests, replication traffic, tombstones or leases.
    fn check_leftovers(&mut self) {
        let claims = self.workers.iter().filter(|worker| worker.is_running()).count();
        if self.requests.len() > claims {
            let open = self.requests.len();
            self.violate(Invariant::Bounded, || {
                format!("{open} requests are in flight, but only {claims} workers are claiming")
            });
        }
        // A very late message may cause a few batches, so this checks the oldest of the last four.
        if self.last_batch_times[0] + Duration::from_secs(30) > self.now {
            self.violate(Invariant::Bounded, || "replicas are sent although nothing changes".into());
        }
        // With fewer nodes than the replication factor, a cluster cannot rule out unknown holders, so it keeps its
        // tombstones.
        let may_collect = !(2..self.settings.replication as usize).contains(&self.hosts.len());
        for host in 0..self.hosts.len() {
            let tombstones =
                self.hosts[host].disk.durable().values().filter(|record| record.body.is_none()).count();
            let diverged = self.hosts[host].node.as_ref().map_or(0, crate::Node::divergences);
            if tombstones > 0 && may_collect {
                self.violate(Invariant::Bounded, || {
                    format!("host {host} still keeps {tombstones} tombstones")
                });
            }
            if diverged > 0 {
                self.violate(Invariant::SameBytes, || {
                    format!("host {host} detected {diverged} divergent replicas")
                });
            }
        }
        self.check_no_leases();
    }

    fn check_no_leases(&mut self) {
        let roots: Vec<Digest> = self.resources.iter().map(|resource| resource.id).collect();
        for root in roots {
            for host in 0..self.hosts.len() {
                if let Some(Response::Leases(leases)) = self.query(host, Request::Leases { id: root })
                    && !leases.is_empty()
                {
                    self.violate(Invariant::Bounded, || format!("host {host} still has leases: {leases:?}"));
                }
            }
        }
    }
}

/// Groups the live records of a disk by their root record.
fn group_by_root(records: &BTreeMap<Digest, Record>) -> RecordsByRoot<'_> {
    let mut resources = RecordsByRoot::new();
    for (id, record) in records {
        let Some(body) = &record.body else { continue };
        let root = body.parent_id().unwrap_or(*id);
        resources.entry(root).or_default().push((*id, record));
    }
    resources
}
