//! The assignment of attempts to workers, the expiry of their leases, and the firing of schedules.
//!
//! The scheduler only proposes. Whatever it does twice or too late, the ledger accepts once or not at all, so a new
//! leader starts with an empty scheduler.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::{cmp::Reverse, time::Duration};

use super::{
    CatchUp, Obstacle, QualityTrigger,
    advance::AttemptEnd,
    definition::{Definition, StepDefinition},
    message::{Assignment, AttemptId, AttemptReport, Claim, DriftWatch, Grant, StopReason},
    run::{AttemptLog, Run, StepState},
    schedule::{Calendar, GRACE_MS, MAX_SKEW_MS},
    shares::Shares,
};
use crate::{
    id::Digest,
    ledger::{Key, Ledger, MAX_QUEUED_RUNS, Namespace, Operation, RunChange, WorkflowChange},
    resources::{Requirements, UnitCounts, WorkerResources},
    retention::RunStamp,
    sort::SharedSort,
};

/// The time without a claim after which a worker counts as lost, and its attempts are repeated.
pub const LEASE: Duration = Duration::from_secs(10);

/// The time within which every live worker has sent a claim to a new scheduler.
const DISCOVERY_TIME: Duration = Duration::from_secs(3);

/// The maximum number of attempts on one worker, including those that wait.
const MAX_ATTEMPTS_PER_WORKER: usize = 2000;

/// The number of attempts that an owner may have on a worker even if those of others have reached that maximum.
const MIN_ATTEMPTS_PER_OWNER: usize = 100;

/// The maximum number of runs that one workflow's schedule proposes at a time.
const MAX_FIRES: usize = 100;

/// The scheduler of one term of the ledger's leader. `now` is monotonic, and `wall_ms` is the time since the Unix epoch.
#[derive(Debug)]
pub struct Scheduler {
    started: Duration,
    workers: BTreeMap<String, KnownWorker>,
    /// The attempts that have been granted or are running.
    leases: BTreeMap<AttemptId, Lease>,
    /// For each workflow, the version and the handled time from which its next scheduled time was computed.
    next_times: BTreeMap<Key, ((u64, u64), Option<u64>)>,
    /// The workflows whose handled time is in the future, because a clock was ahead.
    ahead: BTreeSet<Key>,
    tickets: u64,
    shares: Shares,
    is_isolated: bool,
}

/// The right to answer a claim. A later claim of the same worker revokes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ticket(Duration, u64);

#[derive(Debug)]
struct KnownWorker {
    heard_at: Duration,
    ticket: Ticket,
    resources: WorkerResources,
    capabilities: BTreeSet<String>,
    program_owners: Option<BTreeSet<String>>,
}

impl KnownWorker {
    fn can_hold(&self, step: &StepDefinition) -> bool {
        self.resources.can_hold(&step.requires) && step.capabilities.is_subset(&self.capabilities)
    }

    fn can_run(&self, owner: &str, step: &StepDefinition) -> bool {
        let runs_program = || step.capabilities.iter().any(|capability| capability.starts_with("program="));
        let is_permitted =
            self.program_owners.as_ref().is_none_or(|owners| owners.contains(owner) || !runs_program());
        is_permitted && self.can_hold(step)
    }
}

#[derive(Debug)]
struct Lease {
    worker: String,
    renewed_at: Duration,
    report: AttemptReport,
}

impl Run {
    /// Returns the latest attempt at an item, or with `ahead` set to 1, its next one.
    fn attempt_id(&self, step: usize, item: usize, ahead: u32) -> AttemptId {
        let state = &self.steps[step];
        let attempt = state.items[item].attempt_count() + ahead;
        AttemptId {
            run: self.key.clone(),
            step: step as u32,
            generation: state.generation,
            item: item as u32,
            attempt,
        }
    }

    /// Returns the positions of the steps that have unfinished items.
    fn running_steps(&self) -> impl Iterator<Item = usize> {
        (0..self.steps.len()).filter(|step| self.steps[*step].state == StepState::Running)
    }
}

/// Returns the worker that is running an attempt, according to the ledger.
fn runner<'a>(ledger: &'a Ledger, id: &AttemptId) -> Option<&'a str> {
    let attempt = ledger.run(&id.run)?.item(id)?.attempts.last()?;
    (attempt.number == id.attempt && attempt.finished_ms.is_none()).then_some(&attempt.worker)
}

fn is_awaited(ledger: &Ledger, id: &AttemptId) -> bool {
    ledger.run(&id.run).is_some_and(|run| run.awaits(id))
}

impl Scheduler {
    /// Creates a scheduler that knows no workers.
    pub fn new(now: Duration) -> Self {
        Self {
            started: now,
            workers: BTreeMap::new(),
            leases: BTreeMap::new(),
            next_times: BTreeMap::new(),
            ahead: BTreeSet::new(),
            tickets: 0,
            shares: Shares::default(),
            is_isolated: false,
        }
    }

    /// Sets whether owners get equal shares of the workers. Otherwise priorities order the steps of all owners.
    pub fn set_isolated(&mut self, is_isolated: bool) {
        self.is_isolated = is_isolated;
    }

    /// Returns the owner whose share a run uses, which is empty if all have one share together.
    fn share_owner<'a>(&self, run: &'a Key) -> &'a str {
        if self.is_isolated { run.owner() } else { "" }
    }

    /// Registers a claim and renews its leases. Answer it with [`Self::assign`].
    pub fn receive(&mut self, now: Duration, ledger: &Ledger, claim: &Claim) -> Ticket {
        // A grant that the claim does not list has not reached the worker.
        self.leases.retain(|id, lease| lease.worker != claim.worker || runner(ledger, id).is_some());
        for (id, report) in &claim.attempts {
            if runner(ledger, id).map_or_else(|| is_awaited(ledger, id), |worker| worker == claim.worker) {
                let lease = Lease { worker: claim.worker.clone(), renewed_at: now, report: report.clone() };
                self.leases.insert(id.clone(), lease);
            }
        }
        self.tickets += 1;
        let ticket = Ticket(self.started, self.tickets);
        let worker = KnownWorker {
            heard_at: now,
            ticket,
            resources: claim.resources.clone(),
            capabilities: claim.capabilities.clone(),
            program_owners: claim.program_owners.clone(),
        };
        self.workers.insert(claim.worker.clone(), worker);
        ticket
    }

    /// Returns the response to a claim, or `None` if the ticket has been revoked. While the response is empty, call
    /// this again whenever the ledger changes or time passes.
    pub fn assign(
        &mut self,
        now: Duration,
        wall_ms: u64,
        ledger: &Ledger,
        claim: &Claim,
        ticket: Ticket,
    ) -> Option<Assignment> {
        let worker = self.workers.get(&claim.worker).filter(|worker| worker.ticket == ticket)?;
        let mut shares = core::mem::take(&mut self.shares);
        shares.advance(now, self.occupied_slots(ledger));
        let grants = self.choose(wall_ms, ledger, claim, worker, &mut shares);
        self.shares = shares;
        for grant in &grants {
            let lease =
                Lease { worker: claim.worker.clone(), renewed_at: now, report: AttemptReport::default() };
            self.leases.insert(grant.id.clone(), lease);
        }
        let is_over = |id: &&AttemptId| runner(ledger, id) != Some(&claim.worker) && !is_awaited(ledger, id);
        let stops = claim.attempts.iter().map(|(id, _)| id).filter(is_over).map(|id| {
            let item = ledger.run(&id.run).and_then(|run| run.item(id));
            let is_cancelled = item.is_none_or(|item| item.state == StepState::Cancelled);
            (id.clone(), if is_cancelled { StopReason::Cancelled } else { StopReason::Ended })
        });
        // One worker watches all triggers.
        let is_watcher = self.workers.keys().next() == Some(&claim.worker);
        let watches = if is_watcher { drift_watches(ledger) } else { Vec::new() };
        let quality = if is_watcher { quality_watches(ledger) } else { Vec::new() };
        let watched = if is_watcher { watched_workflows(ledger) } else { Vec::new() };
        Some(Assignment {
            grants,
            stops: stops.collect(),
            watches: Some(watches).filter(|new| *new != claim.watches),
            quality_watches: Some(quality).filter(|new| *new != claim.quality_watches),
            watched_workflows: Some(watched).filter(|new| *new != claim.watched_workflows),
        })
    }

    /// Returns the owner and the slots of each attempt that occupies any.
    fn occupied_slots<'a>(&'a self, ledger: &'a Ledger) -> impl Iterator<Item = (&'a str, u32)> {
        self.leases.iter().filter(|(_, lease)| !lease.report.is_waiting).filter_map(move |(id, _)| {
            let run = ledger.run(&id.run).filter(|run| run.awaits(id) || runner(ledger, id).is_some())?;
            let step = ledger.definition_of(run).steps.get(id.step as usize)?;
            Some((self.share_owner(&id.run), step.requires.slots))
        })
    }

    /// Fills a worker's free slots with ready items. Owners take turns, and each one's items go by priority and then by
    /// the age of the run.
    fn choose(
        &self,
        wall_ms: u64,
        ledger: &Ledger,
        claim: &Claim,
        worker: &KnownWorker,
        shares: &mut Shares,
    ) -> Vec<Grant> {
        let mut free_slots = claim.resources.slots.saturating_sub(claim.resources.busy);
        let mut free_memory = claim.resources.free_memory;
        let mut grants: Vec<Grant> = Vec::new();
        if free_slots == 0 {
            return grants;
        }
        let mut by_owner: BTreeMap<&str, Vec<(&Run, &Definition, usize)>> = BTreeMap::new();
        for (run, definition) in ledger.running_runs() {
            let eligible =
                run.running_steps().filter(|step| worker.can_run(run.key.owner(), &definition.steps[*step]));
            let steps = by_owner.entry(self.share_owner(&run.key)).or_default();
            steps.extend(eligible.map(|step| (run, definition, step)));
        }
        let mut queues = BTreeMap::new();
        for (owner, mut steps) in by_owner {
            steps.shared_sort_by_key(|(_, definition, step)| Reverse(definition.steps[*step].priority));
            let items = steps.into_iter().flat_map(|(run, definition, index)| {
                let ready = self.ready_items(wall_ms, run, &definition.steps[index], index);
                ready.map(move |item| (run, definition, index, item))
            });
            let mut items = items.peekable();
            if items.peek().is_some() {
                queues.insert(owner, items);
            }
        }
        shares.rebase(queues.keys().copied());
        while let Some((&owner, queue)) = queues.iter_mut().min_by_key(|(owner, _)| shares.load(owner)) {
            let held = claim.attempts.iter().map(|(id, _)| id).chain(grants.iter().map(|grant| &grant.id));
            let is_full = claim.attempts.len() + grants.len() >= MAX_ATTEMPTS_PER_WORKER
                && held.filter(|id| self.share_owner(&id.run) == owner).count() >= MIN_ATTEMPTS_PER_OWNER;
            let Some((run, definition, index, item)) = queue.next().filter(|_| !is_full) else {
                queues.remove(owner);
                continue;
            };
            let step = &definition.steps[index];
            if step.replaces_model() && self.has_rival(ledger, run, &grants) {
                continue;
            }
            // Stopping at the first item that does not fit keeps small steps from starving a large one.
            if step.requires.slots > free_slots || step.requires.memory > free_memory {
                break;
            }
            free_slots -= step.requires.slots;
            free_memory -= step.requires.memory;
            shares.record_grant(owner, step.requires.slots);
            grants.push(grant(run, definition, index, item));
        }
        grants
    }

    /// Returns the items of a run's step that could start now.
    fn ready_items<'a>(
        &'a self,
        wall_ms: u64,
        run: &'a Run,
        step: &StepDefinition,
        index: usize,
    ) -> impl Iterator<Item = usize> + use<'a> {
        let items = &run.steps[index].items;
        let is_granted = move |item| self.leases.contains_key(&run.attempt_id(index, item, 1));
        let is_taken = |item: &usize| {
            items[*item].state == StepState::Running || items[*item].needs_attempt() && is_granted(*item)
        };
        let room = step.max_parallel.map_or(usize::MAX, |limit| {
            (limit as usize).saturating_sub((0..items.len()).filter(is_taken).count())
        });
        let ready = (0..items.len()).filter(move |item| items[*item].is_ready(wall_ms) && !is_granted(*item));
        ready.take(room)
    }

    /// Returns `true` if another run of the same workflow is replacing a model. Parallel runs do that one at a time, or an
    /// older model could pass its comparison just before a newer one is deployed.
    fn has_rival(&self, ledger: &Ledger, run: &Run, grants: &[Grant]) -> bool {
        let is_taken = |other: &Run, step: usize| {
            other.steps[step].items.iter().enumerate().any(|(item, stored)| {
                let next = other.attempt_id(step, item, 1);
                let is_granted =
                    self.leases.contains_key(&next) || grants.iter().any(|grant| grant.id == next);
                // An attempt that an earlier leader granted may have no lease yet.
                stored.state == StepState::Running || stored.needs_attempt() && is_granted
            })
        };
        ledger.running_runs().any(|(other, definition)| {
            other.number != run.number
                && other.workflow == run.workflow
                && other.key.owner() == run.key.owner()
                && other
                    .running_steps()
                    .any(|step| definition.steps[step].replaces_model() && is_taken(other, step))
        })
    }

    /// Returns the changes that end the attempts of lost workers. Call it several times per second.
    pub fn expire(&mut self, now: Duration, ledger: &Ledger) -> Vec<(Key, Operation)> {
        self.workers.retain(|_, worker| now.saturating_sub(worker.heard_at) < LEASE);
        self.leases.retain(|id, lease| match runner(ledger, id) {
            Some(worker) => worker == lease.worker,
            None => is_awaited(ledger, id) && now.saturating_sub(lease.renewed_at) < LEASE,
        });
        let mut changes = Vec::new();
        for (run, _) in ledger.running_runs() {
            let items = run
                .running_steps()
                .flat_map(|step| (0..run.steps[step].items.len()).map(move |item| (step, item)));
            for (step, item) in
                items.filter(|(step, item)| run.steps[*step].items[*item].state == StepState::Running)
            {
                let id = run.attempt_id(step, item, 0);
                // An attempt that an earlier leader granted gets a full lease.
                let lease = self.leases.entry(id.clone()).or_insert_with(|| Lease {
                    worker: runner(ledger, &id).unwrap_or_default().into(),
                    renewed_at: now,
                    report: AttemptReport::default(),
                });
                if now.saturating_sub(lease.renewed_at) >= LEASE {
                    let log = AttemptLog::tail_of(&lease.report.log);
                    changes.push((
                        run.key.clone(),
                        Operation::Run(RunChange::End { id, end: AttemptEnd::Lost, log }),
                    ));
                }
            }
        }
        changes
    }

    /// Returns the changes that start the runs whose scheduled times have come. Commit them in order.
    pub fn fire(&mut self, wall_ms: u64, ledger: &Ledger, calendar: &dyn Calendar) -> Vec<(Key, Operation)> {
        self.next_times.retain(|key, _| ledger.workflow(key).is_some());
        self.ahead.retain(|key| ledger.workflow(key).is_some());
        let mut changes = Vec::new();
        for (key, workflow) in ledger.workflows() {
            let Some((version, definition)) = workflow.triggered() else { continue };
            let Some(schedule) = &definition.triggers.schedule else { continue };
            if workflow.handled_ms > wall_ms + MAX_SKEW_MS {
                self.ahead.insert(key.clone());
            }
            if self.ahead.contains(key) {
                if workflow.handled_ms <= wall_ms {
                    self.ahead.remove(key);
                }
                let latest = schedule.before(calendar, wall_ms.min(workflow.handled_ms) + 1);
                let applied_ms = workflow.version(version).map_or(u64::MAX, |version| version.created_ms);
                let catches_up = definition.triggers.catch_up != CatchUp::None;
                let interval = latest
                    .filter(|time| wall_ms - time <= GRACE_MS || catches_up && *time > applied_ms)
                    .map(|time| schedule.interval(calendar, time));
                let start = interval.and_then(|interval| ledger.start_passed_over(key, interval));
                changes.extend(start.map(|start| (key.clone(), Operation::Workflow(start))));
                continue;
            }
            let basis = (version, workflow.handled_ms);
            let known = self.next_times.get(key).filter(|(known, _)| *known == basis);
            if known.is_some_and(|(_, next)| next.is_none_or(|next| wall_ms < next)) {
                continue;
            }
            // A full queue delays the times instead of skipping them.
            let room = MAX_QUEUED_RUNS.saturating_sub(ledger.active_runs(key).1).min(MAX_FIRES);
            let due =
                schedule.due(calendar, definition.triggers.catch_up, workflow.handled_ms, wall_ms, room);
            if due.is_empty() && room > 0 {
                self.next_times.insert(key.clone(), (basis, schedule.after(calendar, wall_ms).next()));
            }
            changes.extend(due.into_iter().map(|time| {
                let interval = schedule.interval(calendar, time);
                (key.clone(), Operation::Workflow(WorkflowChange::Fire { version, interval }))
            }));
        }
        changes
    }

    /// Counts the items that could run now, by the requirements and capabilities of their steps. It leaves out attempts
    /// that have given up their slots, retries that are not due, and items beyond a step's `max_parallel`.
    pub fn backlog(
        &self,
        wall_ms: u64,
        ledger: &Ledger,
    ) -> BTreeMap<(Requirements, BTreeSet<String>), UnitCounts> {
        let mut classes: BTreeMap<_, UnitCounts> = BTreeMap::new();
        for (run, definition) in ledger.running_runs() {
            for index in run.running_steps() {
                let step = &definition.steps[index];
                let items = &run.steps[index].items;
                let begun = (0..items.len()).filter(|item| items[*item].state == StepState::Running);
                let room = step
                    .max_parallel
                    .map_or(usize::MAX, |limit| (limit as usize).saturating_sub(begun.clone().count()));
                let has_slot =
                    |item: &usize| self.report(run, index, *item).is_none_or(|report| !report.is_waiting);
                let running = begun.filter(has_slot).count();
                let ready = items.iter().filter(|item| item.is_ready(wall_ms));
                let available = running + ready.take(room).count();
                if available > 0 {
                    let mut capabilities = step.capabilities.clone();
                    if self.is_forbidden(run.key.owner(), step) {
                        // No worker has this capability, so an autoscaler adds none for the step.
                        capabilities.insert(format!("exec-owner={}", run.key.owner()));
                    }
                    let class = (step.requires.clone(), capabilities);
                    classes.entry(class).or_default().add(available, running);
                }
            }
        }
        classes
    }

    /// Returns each live worker's resources for steps, and its capabilities.
    pub fn workers(&self) -> impl Iterator<Item = (&WorkerResources, &BTreeSet<String>)> {
        self.workers.values().map(|worker| (&worker.resources, &worker.capabilities))
    }

    /// Returns the worker's latest report on an item's running attempt.
    pub fn report(&self, run: &Run, step: usize, item: usize) -> Option<&AttemptReport> {
        self.leases.get(&run.attempt_id(step, item, 0)).map(|lease| &lease.report)
    }

    /// Returns `true` if live workers could run a step, but none of them for this owner.
    fn is_forbidden(&self, owner: &str, step: &StepDefinition) -> bool {
        let workers = || self.workers.values();
        workers().any(|worker| worker.can_hold(step)) && !workers().any(|worker| worker.can_run(owner, step))
    }

    /// Returns the reason why none of the live workers can ever run a step, if that is so. With an `owner`, it also
    /// considers whether the workers run that owner's programs.
    #[doc(hidden)]
    pub fn obstacle<'a>(
        &self,
        now: Duration,
        owner: Option<&'a str>,
        step: &'a StepDefinition,
    ) -> Option<Obstacle<'a>> {
        let workers = || self.workers.values();
        if now.saturating_sub(self.started) < DISCOVERY_TIME {
            return None;
        }
        if workers().any(|worker| worker.can_hold(step)) {
            return owner.filter(|owner| self.is_forbidden(owner, step)).map(Obstacle::Owner);
        }
        let capability =
            step.capabilities.iter().find(|needed| !workers().any(|w| w.capabilities.contains(*needed)));
        let label = step
            .requires
            .labels
            .iter()
            .find(|needed| !workers().any(|w| w.resources.labels.contains(*needed)));
        Some(match (capability.and_then(|capability| capability.split_once('=')), label) {
            _ if self.workers.is_empty() => Obstacle::Workers,
            (Some(("connection", name)), _) => Obstacle::Connection(name),
            (Some(("program", name)), _) => Obstacle::Program(name),
            (Some(("engine", _)), _) => Obstacle::DuckDb,
            (Some((_, name)), _) => Obstacle::CustomStep(name),
            (None, Some(label)) => Obstacle::Label(label),
            (None, None) => Obstacle::Resources,
        })
    }
}

fn grant(run: &Run, definition: &Definition, index: usize, item: usize) -> Grant {
    let step = &definition.steps[index];
    let id = run.attempt_id(index, item, 1);
    let mut scope = run.scope(definition, step);
    if step.for_each.is_some() {
        scope.insert("item".into(), run.steps[index].items[item].value.clone());
        scope.insert("index".into(), item.into());
    }
    // The time of creation distinguishes a rerun from an expired run with the same ID.
    let key = Digest::of_value(&(&run.key, run.created_ms, id.step, id.generation, id.item));
    Grant {
        id,
        workflow: run.workflow.clone(),
        version: run.request.version,
        step: step.clone(),
        scope,
        idempotency_key: key.to_string()[..32].into(),
        run: run.started_ms.map(|started_ms| RunStamp {
            workflow: run.key.sibling(Namespace::Workflow, &run.workflow),
            started_ms,
            is_temporary: definition.cleanup,
        }),
    }
}

fn watched_workflows(ledger: &Ledger) -> Vec<Key> {
    let watched = ledger.workflows().filter_map(|(key, workflow)| {
        let triggers = &workflow.triggered()?.1.triggers;
        (triggers.decay.is_some() || triggers.trial.is_some()).then(|| key.clone())
    });
    watched.collect()
}

fn quality_watches(ledger: &Ledger) -> Vec<(Key, QualityTrigger)> {
    let watches = ledger
        .workflows()
        .filter_map(|(key, workflow)| Some((key.clone(), workflow.triggered()?.1.triggers.quality.clone()?)));
    watches.collect()
}

fn drift_watches(ledger: &Ledger) -> Vec<DriftWatch> {
    let watches = ledger.workflows().filter_map(|(key, workflow)| {
        let trigger = workflow.triggered()?.1.triggers.drift.clone()?;
        Some(DriftWatch { workflow: key.clone(), trigger })
    });
    watches.collect()
}
