//! Leases on the steps of tasks.

use alloc::vec::Vec;
use core::time::Duration;

use super::{
    coordinator::Coordinator,
    message::{LoadState, ModelFile, Step, StepGrant, StepReport},
};
use crate::{
    ledger::{Key, Ledger, Namespace},
    resources::UnitCounts,
};

impl Coordinator {
    /// Counts the steps of all tasks that could run now: the parts without a result, or else the publication.
    pub fn backlog(&self, ledger: &Ledger) -> UnitCounts {
        let mut counts = UnitCounts::default();
        for (key, task) in
            ledger.deployments().flat_map(|(deployment, _)| ledger.unfinished_tasks(deployment))
        {
            counts.add(task.unfinished_parts().count().max(1), self.running_steps(key, task).count());
        }
        counts
    }

    /// Leases to a worker the steps that it reports, and returns those that are finished or held by another.
    pub(super) fn renew(
        &mut self,
        now: Duration,
        ledger: &Ledger,
        worker: &str,
        steps: Vec<(Step, StepReport)>,
    ) -> Vec<Step> {
        let mut revoked = Vec::new();
        for (step, report) in steps {
            let task = ledger.task(&step.task).filter(|task| step.is_needed(task));
            match task.filter(|_| !self.leases.contains_key(&step)) {
                Some(task) => {
                    let deployment = step.task.sibling(Namespace::Deployment, &task.deployment);
                    // An earlier coordinator may have granted the step, and it needs a weight on the worker.
                    let state = self.deployments.entry(deployment.clone()).or_default();
                    state.assignments.entry(worker.into()).or_default().needed_at = now;
                    self.lease(worker, step, deployment, report);
                }
                None => revoked.push(step),
            }
        }
        revoked
    }

    fn lease(&mut self, name: &str, step: Step, deployment: Key, report: StepReport) {
        if let Some(worker) = self.workers.get_mut(name) {
            self.leases.insert(step.clone(), name.into());
            worker.steps.insert(step, (deployment, report));
        }
    }

    /// Leases to a worker as many parts as its shares can run, and outputs to publish, oldest task first.
    pub(super) fn grant(&mut self, ledger: &Ledger, name: &str) -> Vec<StepGrant> {
        let Some(worker) = self.workers.get(name) else { return Vec::new() };
        let publishing = worker.steps.keys().filter(|step| step.part.is_none()).count();
        let mut publications = (worker.slots as usize).saturating_sub(publishing);
        let mut grants = Vec::new();
        for (deployment, state) in &self.deployments {
            let Some(assignment) = state.assignments.get(name) else { continue };
            let computing = worker.steps.iter().filter(|(step, (key, report))| {
                step.part.is_some() && key == deployment && !report.is_computed
            });
            let mut parts = slots_for(assignment.share).saturating_sub(computing.count());
            for (key, task) in ledger.unfinished_tasks(deployment) {
                let is_complete = task.unfinished_parts().next().is_none();
                if parts == 0 && !is_complete {
                    continue;
                }
                let (Some(model), Some(input)) = (ModelFile::find(ledger, key, &task.model), task.input)
                else {
                    continue;
                };
                let grant = |part, results| StepGrant {
                    step: Step { task: key.clone(), part },
                    deployment: deployment.clone(),
                    model: model.clone(),
                    input: input.id,
                    results,
                };
                let is_free = |part| !self.leases.contains_key(&Step { task: key.clone(), part });
                if is_complete {
                    if publications > 0 && is_free(None) {
                        publications -= 1;
                        grants.push(grant(None, task.parts.iter().flatten().copied().collect()));
                    }
                } else if worker.models.get(&model.content).is_none_or(|state| *state == LoadState::Loaded) {
                    for part in task.unfinished_parts().filter(|part| is_free(Some(*part))).take(parts) {
                        parts -= 1;
                        grants.push(grant(Some(part), Vec::new()));
                    }
                }
            }
        }
        for grant in &grants {
            self.lease(name, grant.step.clone(), grant.deployment.clone(), StepReport::default());
        }
        grants
    }
}

/// Returns the number of slots that a share runs in, ignoring rounding errors.
fn slots_for(share: f64) -> usize {
    let whole = share as usize;
    whole + usize::from(share - whole as f64 > 1e-9)
}
