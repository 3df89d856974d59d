//! An owner's creation and scheduling of the jobs of its resources.

use super::Node;
use crate::{
    id::Digest,
    job::Job,
    record::{Body, Record},
    resources::JobRequirements,
};

impl Node {
    pub(super) fn requirements(&self, root: &Digest) -> JobRequirements {
        self.catalog.get(root).map(|record| record.names.metadata().requirements()).unwrap_or_default()
    }

    /// Creates the missing jobs of the resource that `id` belongs to, and updates which of its jobs are
    /// scheduled. Does nothing unless this node owns the resource.
    pub(super) fn refresh_jobs(&mut self, id: Digest) {
        let root = self.catalog.root(id);
        if !self.owned.contains(&root) || self.catalog.archive(&root).is_some() {
            return;
        }
        let requirements = self.requirements(&root);
        self.reconcile(root);
        self.restart_sharded_jobs(root);
        let needed = self.catalog.needed_jobs(root);
        let mut has_open_job = false;
        for member in self.catalog.resource_records(root) {
            let job = self.catalog.job(&member).filter(|job| job.is_open());
            let open = job.is_some_and(|job| job.spec.parent.is_none() || needed.contains(&member));
            has_open_job |= open;
            if open { self.open_job(member, &requirements) } else { self.close_job(member) }
        }
        if has_open_job {
            self.catalog.reindex_dependencies(root);
        }
    }

    /// Restarts the stored jobs whose [sharded plan](Job::unsharded) no worker can run.
    fn restart_sharded_jobs(&mut self, root: Digest) {
        for id in self.catalog.resource_records(root) {
            if let Some(restarted) = self.catalog.job(&id).and_then(Job::unsharded) {
                self.close_job(id);
                self.catalog.update(id, |record| record.body = Some(Body::Job(restarted)));
                self.record_change(id, None);
            }
        }
    }

    /// Creates the missing child jobs of a training or study and replaces the outdated ones, unless it is cancelled.
    fn reconcile(&mut self, id: Digest) {
        let Some(parent) = self.catalog.parent(&id).filter(|parent| !parent.is_cancelled()) else { return };
        // Without the dataset, a new revision could only fail.
        let training = self.catalog.training(&id).filter(|_| self.knows_dataset(&parent.dataset()));
        let outdated = training.map(|training| training.spec.outdated_jobs(id, |job| self.catalog.job(job)));
        let outdated = outdated.unwrap_or_default();
        for spec in parent.reconcile(id, |job| self.catalog.job(job).filter(|_| !outdated.contains(job))) {
            let child = spec.id();
            let training = self.catalog.training(&id);
            let life = training
                .map_or(1, |training| training.spec.generation_of(id, &spec, |job| self.catalog.job(job)));
            let mut record = Record { life, ..Record::new(Body::Job(Job::new(spec))) };
            if let Some(old) = self.catalog.get(&child) {
                // The job only appears outdated if its inputs have not reached this replica yet.
                if old.life >= life {
                    continue;
                }
                record.names.clone_from(&old.names);
                self.close_job(child);
            }
            self.catalog.put(child, record);
            self.record_change(child, None);
        }
    }
}
