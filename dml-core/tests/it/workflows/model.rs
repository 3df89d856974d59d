//! A ledger with a clock, and builders for definitions.

use std::{collections::BTreeMap, time::Duration};

use dml_core::{
    Digest,
    ledger::{
        Actor, Batch, Command, Key, Ledger, LedgerId, Namespace, Operation, Outcome, RunChange, Workflow,
        WorkflowChange,
    },
    workflow::{
        AttemptEnd, Calendar, Claim, Definition, Grant, Run, RunRequest, RunState, Scheduler, StepDefinition,
    },
};

/// A multiple of every period that the tests use.
pub(crate) const START_MS: u64 = 1_800_000_000_000;

/// The calendar of tests whose schedules are periods.
pub(crate) struct NoCalendar;

impl Calendar for NoCalendar {
    fn next(&self, _: &str, _: &str, _: u64) -> Option<u64> {
        None
    }

    fn previous(&self, _: &str, _: &str, _: u64) -> Option<u64> {
        None
    }

    fn offset(&self, _: &str, _: u64) -> i32 {
        0
    }
}

pub(crate) fn key(name: &str) -> Key {
    Key::parse(Namespace::Workflow, name, "team").unwrap()
}

pub(crate) fn step(name: &str, needs: &[u32]) -> StepDefinition {
    let mut step = StepDefinition::default();
    step.name = name.into();
    step.needs = needs.iter().copied().collect();
    step
}

pub(crate) fn definition(steps: Vec<StepDefinition>) -> Definition {
    let mut definition = Definition::default();
    definition.max_active_runs = 1;
    definition.keep_runs = 100_000;
    definition.steps = steps;
    definition
}

pub(crate) fn claim(worker: &str, slots: u32) -> Claim {
    let mut claim = Claim::default();
    claim.worker = worker.into();
    claim.resources.slots = slots;
    claim
}

pub(crate) fn success() -> AttemptEnd {
    AttemptEnd::Succeeded(BTreeMap::new())
}

pub(crate) struct Model {
    pub(crate) ledger: Ledger,
    pub(crate) scheduler: Scheduler,
    pub(crate) now: Duration,
    pub(crate) quota: u64,
    /// Every batch that has been applied, as JSON.
    pub(crate) log: Vec<String>,
}

impl Model {
    pub(crate) fn new() -> Self {
        let ledger = Ledger::new(LedgerId::new(1));
        Self {
            ledger,
            scheduler: Scheduler::new(Duration::ZERO),
            now: Duration::ZERO,
            quota: u64::MAX,
            log: Vec::new(),
        }
    }

    pub(crate) fn wall_ms(&self) -> u64 {
        START_MS + self.now.as_millis() as u64
    }

    /// Applies a new command, and checks that it survives the log's encoding.
    pub(crate) fn commit(&mut self, key: &Key, operation: Operation) -> Outcome {
        let actor = Actor::new(key.owner(), "ada", false);
        let command = Command::new(Digest::of_value(&self.log.len()), actor, key.clone(), operation).unwrap();
        let batch = serde_json::to_string(&Batch::new(self.wall_ms(), self.quota, vec![command])).unwrap();
        let outcome = self.ledger.apply(&serde_json::from_str(&batch).unwrap())[0];
        self.log.push(batch);
        outcome
    }

    pub(crate) fn change(&mut self, name: &str, change: WorkflowChange) -> Outcome {
        self.commit(&key(name), Operation::Workflow(change))
    }

    pub(crate) fn apply(&mut self, name: &str, definition: Definition) {
        self.change(
            name,
            WorkflowChange::Define { definition: definition.into(), applies: true, pauses: false },
        )
        .unwrap();
    }

    /// Starts a manual run of the first version.
    pub(crate) fn start(&mut self, name: &str) -> Key {
        let seed = Digest::of_value(&self.log.len());
        let mut request = RunRequest::default();
        request.version = 1;
        self.change(name, WorkflowChange::Start { seed, request }).unwrap();
        Workflow::run_key(&key(name), &seed)
    }

    /// Lets time pass in one leap, and commits what the scheduler then proposes.
    pub(crate) fn pass(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        loop {
            let mut changes = self.scheduler.expire(self.now, &self.ledger);
            changes.extend(self.scheduler.fire(self.wall_ms(), &self.ledger, &NoCalendar));
            if changes.is_empty() {
                return;
            }
            for (key, operation) in changes {
                self.commit(&key, operation).unwrap();
            }
        }
    }

    /// Claims attempts, and begins them.
    pub(crate) fn begin(&mut self, claim: &Claim) -> Vec<Grant> {
        let ticket = self.scheduler.receive(self.now, &self.ledger, claim);
        let grants =
            self.scheduler.assign(self.now, self.wall_ms(), &self.ledger, claim, ticket).unwrap().grants;
        for grant in &grants {
            let begin = RunChange::Begin { id: grant.id.clone(), worker: claim.worker.clone() };
            assert_eq!(self.commit(&grant.id.run, Operation::Run(begin)), Ok(1));
        }
        grants
    }

    pub(crate) fn end(&mut self, grant: &Grant, end: AttemptEnd) {
        self.commit(&grant.id.run, Operation::Run(RunChange::End { id: grant.id.clone(), end, log: None }))
            .unwrap();
    }

    /// Performs attempts one at a time while any is ready, and returns them.
    pub(crate) fn work(&mut self, outcome: impl Fn(&Grant) -> AttemptEnd) -> Vec<Grant> {
        let mut performed = Vec::new();
        while let Some(grant) = self.begin(&claim("w", 1)).pop() {
            self.end(&grant, outcome(&grant));
            performed.push(grant);
        }
        performed
    }

    /// Returns a workflow's runs, oldest first.
    pub(crate) fn runs(&self, name: &str) -> Vec<&Run> {
        let mut runs = Vec::from_iter(self.ledger.runs_of(&key(name), u64::MAX));
        runs.reverse();
        runs
    }

    pub(crate) fn states(&self, name: &str) -> Vec<RunState> {
        self.runs(name).iter().map(|run| run.state).collect()
    }

    /// Returns the scheduled times of a workflow's runs, in seconds from the start.
    pub(crate) fn times(&self, name: &str) -> Vec<i64> {
        self.runs(name)
            .iter()
            .map(|run| (run.request.interval.end_ms as i64 - START_MS as i64) / 1000)
            .collect()
    }

    /// Replaces the ledger with its snapshot, whose indices and size are computed anew and must be equal.
    pub(crate) fn restart(&mut self) {
        let restored: Ledger = serde_json::from_slice(&serde_json::to_vec(&self.ledger).unwrap()).unwrap();
        assert!(restored == self.ledger, "the ledger differs from its snapshot");
        self.ledger = restored;
        self.scheduler = Scheduler::new(self.now);
    }
}
