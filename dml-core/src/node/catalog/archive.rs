//! The compressed form in which a catalog keeps the jobs of a training or study that has no work left.
//!
//! Archiving is lossless and local, so messages, digests and the disk are the same with and without it. A read of an archived
//! job decodes its whole archive, and a change to any record of the resource undoes the archiving first. Whatever a scan of
//! all resources needs to know about the jobs is kept beside the compressed bytes.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::sync::atomic::{AtomicUsize, Ordering};

use miniz_oxide::{deflate::compress_to_vec, inflate::decompress_to_vec};
use once_cell::race::OnceBox;
use serde::{Deserialize, Serialize};

use super::Catalog;
use crate::{
    digest_summary::resource_digest,
    id::{Digest, DigestMap},
    job::{Job, Work},
    parent::Parent,
    record::Record,
};

/// The DEFLATE level. Most of the output is digests, which higher levels cannot shrink.
const COMPRESSION_LEVEL: u8 = 3;

/// The number of decoded jobs that may stay in memory between events.
const MAX_DECODED_JOBS: usize = 256;

/// The most work units in the unfinished jobs of an archive. Each may still be running after a cancellation or a failure,
/// and its result would make every holder compress the whole resource again.
const MAX_OPEN_UNITS: u64 = 256;

type Jobs = BTreeMap<Digest, Box<Record>>;

/// The archives of a catalog.
#[derive(Default)]
pub(super) struct Archives {
    by_root: DigestMap<Box<Archive>>,
    /// The parent of each archived job.
    pub(super) parents: DigestMap<Digest>,
    /// The resources that have changed since [`Catalog::archive_finished`] last ran.
    changed: BTreeSet<Digest>,
    /// The number of jobs that reads have decoded since the last eviction.
    decoded_jobs: AtomicUsize,
}

/// The jobs of one training or study.
pub(in crate::node) struct Archive {
    /// A JSON array of [`ArchivedJob`], compressed.
    compressed: Box<[u8]>,
    decoded: OnceBox<Jobs>,
    /// The digest of the whole resource, including its root record.
    digest: Digest,
    /// The result of [`Catalog::finished_models`].
    pub(super) models: Box<[Digest]>,
    /// Set if a failure or a cancellation has left a job unfinished.
    pub(in crate::node) has_open_job: bool,
}

#[derive(Serialize, Deserialize)]
struct ArchivedJob {
    /// Set if the feature names were left out because they are the parent's. Those of a wide table exceed DEFLATE's window.
    inherits_features: bool,
    record: Box<Record>,
}

impl Archive {
    /// Decodes the jobs. `features` are those of their parent.
    fn decode(&self, features: &[String]) -> Jobs {
        let json = decompress_to_vec(&self.compressed).expect("this process compressed the archive");
        let archived: Vec<ArchivedJob> = serde_json::from_slice(&json).expect("records round-trip");
        let mut jobs = Jobs::new();
        for ArchivedJob { inherits_features, mut record } in archived {
            if inherits_features && let Some(own) = features_mut(&mut record) {
                own.extend_from_slice(features);
            }
            let id = record.job().expect("every child is a job").spec.id();
            jobs.insert(id, record);
        }
        jobs
    }
}

fn encode(jobs: Jobs, features: &[String]) -> Box<[u8]> {
    let mut archived = Vec::new();
    for mut record in jobs.into_values() {
        let inherited = features_mut(&mut record).filter(|own| own.as_slice() == features);
        let inherits_features = inherited.map(core::mem::take).is_some();
        archived.push(ArchivedJob { inherits_features, record });
    }
    // Similar jobs compress best as neighbors.
    archived.sort_by_cached_key(|archived| archived.record.job().map(|job| job.spec.role.clone()));
    let json = serde_json::to_vec(&archived).expect("records have string keys and finite numbers");
    compress_to_vec(&json, COMPRESSION_LEVEL).as_slice().into()
}

fn features_mut(record: &mut Record) -> Option<&mut Vec<String>> {
    match &mut record.job_mut()?.spec.work {
        Work::Prepare { problem, .. } | Work::Fit { problem, .. } | Work::Evaluate { problem, .. } => {
            Some(&mut problem.features)
        }
        Work::Search { study, .. } => Some(&mut study.training.problem.features),
        Work::Predict { .. } => None,
    }
}

impl Catalog {
    /// Returns the archive of a resource. A resource that has one has ended, lacks no job and needs none to run.
    pub(in crate::node) fn archive(&self, root: &Digest) -> Option<&Archive> {
        self.archives.by_root.get(root).map(|archive| &**archive)
    }

    /// Returns the jobs of an archived resource, which stay decoded until [`Self::evict_decoded`].
    pub(super) fn archived_jobs(&self, root: &Digest) -> Option<&Jobs> {
        let archive = self.archive(root)?;
        Some(archive.decoded.get_or_init(|| {
            let jobs = archive.decode(self.features(root));
            self.archives.decoded_jobs.fetch_add(jobs.len(), Ordering::Relaxed);
            Box::new(jobs)
        }))
    }

    /// Returns copies of a resource's child jobs in the order of their IDs. Unlike [`Self::get`], it keeps nothing decoded.
    pub(in crate::node) fn cloned_jobs(&self, root: &Digest) -> Vec<(Digest, Record)> {
        if let Some(archive) = self.archive(root) {
            return archive.decode(self.features(root)).into_iter().map(|(id, job)| (id, *job)).collect();
        }
        let children = self.children.get(root).into_iter().flatten();
        children.filter_map(|id| Some((*id, self.get(id)?.clone()))).collect()
    }

    /// Returns the digest by which replicas of a resource are compared.
    pub(in crate::node) fn digest(&self, root: Digest) -> Digest {
        if let Some(archive) = self.archive(&root) {
            return archive.digest;
        }
        resource_digest(self.resource_records(root).into_iter().filter_map(|id| Some((id, self.get(&id)?))))
    }

    /// Archives the changed resources that have no work left.
    pub(in crate::node) fn archive_finished(&mut self) {
        for root in core::mem::take(&mut self.archives.changed) {
            if !self.has_no_work_left(root) || self.open_units(root) > MAX_OPEN_UNITS {
                continue;
            }
            let digest = self.digest(root);
            let models = self.finished_models(root).into();
            let children = self.children.remove(&root).unwrap_or_default();
            let jobs: Jobs = children.iter().filter_map(|id| self.records.remove_entry(id)).collect();
            let has_open_job = jobs.values().filter_map(|record| record.job()).any(Job::is_open);
            let compressed = encode(jobs, self.features(&root));
            let archive = Archive { compressed, decoded: OnceBox::new(), digest, models, has_open_job };
            self.archives.parents.extend(children.into_iter().map(|job| (job, root)));
            self.archives.by_root.insert(root, Box::new(archive));
        }
    }

    /// Prepares a resource for a change to any of its records.
    pub(super) fn unarchive(&mut self, root: Digest) {
        self.archives.changed.insert(root);
        let Some(archive) = self.archives.by_root.remove(&root) else { return };
        for (id, record) in archive.decode(self.features(&root)) {
            self.archives.parents.remove(&id);
            self.children.entry(root).or_default().insert(id);
            self.records.insert(id, record);
        }
    }

    /// Frees the jobs that reads have decoded, if there are many.
    pub(in crate::node) fn evict_decoded(&mut self) {
        let count = self.archives.decoded_jobs.get_mut();
        if *count > MAX_DECODED_JOBS {
            *count = 0;
            self.archives.by_root.values_mut().for_each(|archive| archive.decoded = OnceBox::new());
        }
    }

    /// Returns the number of records that are in memory uncompressed.
    #[cfg(test)]
    pub(in crate::node) fn uncompressed_records(&self) -> usize {
        let decoded = self.archives.by_root.values().filter_map(|archive| archive.decoded.get());
        self.records.len() + decoded.map(BTreeMap::len).sum::<usize>()
    }

    /// Returns `true` for a parent of jobs whose owner would neither create nor schedule one.
    fn has_no_work_left(&self, root: Digest) -> bool {
        let Some((parent, children)) = self.parent(&root).zip(self.children.get(&root)) else { return false };
        if parent.is_cancelled() {
            return true;
        }
        let job = |id: &Digest| self.job(id);
        let is_open = |id: &Digest| job(id).is_some_and(Job::is_open);
        // Only a failure makes an open job unnecessary. This rules out most running resources without deriving any IDs.
        if children.iter().any(is_open) && children.iter().filter_map(job).all(|job| job.error().is_none()) {
            return false;
        }
        !parent.is_unfinished(root, job)
            && !self.needed_jobs(root).iter().any(is_open)
            && parent.reconcile(root, job).is_empty()
            && self.training(&root).is_none_or(|training| training.spec.outdated_jobs(root, job).is_empty())
    }

    fn open_units(&self, root: Digest) -> u64 {
        let jobs = self.children.get(&root).into_iter().flatten().filter_map(|id| self.job(id));
        jobs.filter(|job| job.is_open()).map(|job| u64::from(job.spec.plan.units)).sum()
    }

    fn features(&self, root: &Digest) -> &[String] {
        match self.parent(root) {
            Some(Parent::Training(training)) => &training.spec.problem.features,
            Some(Parent::Study(study)) => &study.spec.training.problem.features,
            None => &[],
        }
    }
}
