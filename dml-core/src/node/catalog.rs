//! A node's in-memory records with their indices.

mod archive;
mod changes;
mod query;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::cmp::Reverse;

use super::{Cursor, replication::MergeOutcome};
use crate::{
    id::{Digest, DigestMap},
    injected_bugs::{self, Bug},
    job::Job,
    ledger::Stamp,
    parent::Parent,
    record::{Body, Record, RecordKind},
    schedule::SchedulingParams,
    stream,
    training::Training,
};
use archive::Archives;

/// The number of resources that a node reports for a reused name, which a recurring job gives to thousands.
pub(super) const MAX_BEARERS: usize = 16;

/// Records and their indices. All changes go through methods such as [`Catalog::put`], which keep the indices
/// consistent.
#[derive(Default)]
pub(super) struct Catalog {
    /// All records except archived jobs. They are boxed because the map moves its values.
    records: DigestMap<Box<Record>>,
    archives: Archives,
    /// The jobs of each training and study that is not archived.
    children: DigestMap<BTreeSet<Digest>>,
    /// The listing order: by record type, newest first.
    by_kind: BTreeSet<(RecordKind, Reverse<u64>, Digest)>,
    /// The reference count of each blob.
    refs: DigestMap<u32>,
    /// Blobs whose reference count has dropped to zero since the last write.
    unreferenced: Vec<Digest>,
    /// Pairs of a dataset or model and a resource that needs it while unfinished. Entries for finished
    /// resources are removed lazily.
    dependents: BTreeSet<(Digest, Digest)>,
    /// Pairs of a name and a resource that has or had it.
    by_name: BTreeSet<(Box<str>, Digest)>,
    /// The IDs of the tombstones.
    tombstones: BTreeSet<Digest>,
    /// The records that hold the content of the ledger's versions. They are not in `by_kind`, so no list or lookup
    /// finds them.
    contents: BTreeMap<Digest, Stamp>,
    /// The content records that are segments of streams.
    segments: BTreeSet<Digest>,
    /// The same records, by their [`stream_key`].
    by_stream: BTreeSet<(Digest, Digest)>,
}

impl Catalog {
    /// Returns a record. This decodes an archived job, so a scan of all resources must read only their root records.
    pub(super) fn get(&self, id: &Digest) -> Option<&Record> {
        let archived = || self.archived_jobs(self.archives.parents.get(id)?)?.get(id);
        self.records.get(id).or_else(archived).map(|record| &**record)
    }

    pub(super) fn body(&self, id: &Digest) -> Option<&Body> {
        self.get(id)?.body.as_ref()
    }

    pub(super) fn job(&self, id: &Digest) -> Option<&Job> {
        self.get(id)?.job()
    }

    pub(super) fn training(&self, id: &Digest) -> Option<&Training> {
        self.get(id)?.training()
    }

    /// Returns the record as a parent of jobs, if it is a training or study.
    pub(super) fn parent(&self, id: &Digest) -> Option<Parent<'_>> {
        Parent::of(self.body(id)?)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Returns the IDs of all root records, including tombstones.
    pub(super) fn roots(&self) -> impl Iterator<Item = Digest> {
        let is_root = |record: &Record| record.body.as_ref().and_then(Body::parent_id).is_none();
        self.records.iter().filter(move |(_, record)| is_root(record)).map(|(id, _)| *id)
    }

    /// Returns the ID and generation of each tombstone.
    pub(super) fn tombstones(&self) -> impl Iterator<Item = (Digest, u64)> {
        self.tombstones.iter().filter_map(|id| Some((*id, self.records.get(id)?.life)))
    }

    /// Returns the ID and stamp of each content record.
    pub(super) fn contents(&self) -> impl Iterator<Item = (Digest, Stamp)> {
        self.contents.iter().map(|(id, stamp)| (*id, *stamp))
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = Digest> {
        self.segments.iter().copied()
    }

    pub(super) fn is_content(&self, id: &Digest) -> bool {
        self.contents.contains_key(id)
    }

    /// Returns the approximate size of a resource. See [`Body::bytes`].
    pub(super) fn bytes(&self, id: &Digest) -> u64 {
        self.get(id).map_or(0, Record::replica_bytes)
    }

    /// Returns the names of the principals whose certificates are revoked.
    pub(super) fn revoked(&self) -> impl Iterator<Item = &str> {
        let revocations = self.listed(RecordKind::Revocation);
        let revocations = revocations.filter_map(|id| self.body(&id)?.as_revocation());
        revocations
            .filter(|revocation| !revocation.is_isolation())
            .map(|revocation| revocation.holder.as_str())
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = Digest> {
        self.records.keys().chain(self.archives.parents.keys()).copied()
    }

    /// Inserts or replaces a record.
    pub(super) fn put(&mut self, id: Digest, record: Record) {
        self.unarchive(record.body.as_ref().and_then(Body::parent_id).unwrap_or_else(|| self.root(id)));
        if let Some(old) = self.records.remove(&id) {
            self.unindex(id, &old);
        }
        self.index(id, &record);
        self.records.insert(id, Box::new(record));
    }

    /// Removes a record without leaving a tombstone.
    pub(super) fn remove(&mut self, id: Digest) {
        self.unarchive(self.root(id));
        if let Some(old) = self.records.remove(&id) {
            self.unindex(id, &old);
        }
    }

    /// Modifies a record in place.
    pub(super) fn update(&mut self, id: Digest, change: impl FnOnce(&mut Record)) {
        self.unarchive(self.root(id));
        if let Some(mut record) = self.records.remove(&id) {
            self.unindex(id, &record);
            change(&mut record);
            self.index(id, &record);
            self.records.insert(id, record);
        }
    }

    /// Merges finished units of the current round into a job without reindexing all its other units. Returns
    /// `None` if the record contains any other change, or the job is archived.
    pub(super) fn add_units(&mut self, id: Digest, record: &Record) -> Option<MergeOutcome> {
        let local = self.records.get_mut(&id)?;
        let remote = record.job()?;
        let has_known_names = record.names == local.names || record.names == local.names.owner_only();
        let is_plain = local.life == record.life && has_known_names && remote.failure.is_none();
        let job = local.job_mut().filter(|_| is_plain)?;
        if job.spec != remote.spec {
            return None;
        }
        let is_same =
            |unit: &u32, partial: &Digest| job.progress.units.get(unit).is_none_or(|local| local == partial);
        let progress = &remote.progress;
        let fits = (job.progress.round, job.progress.state) == (progress.round, progress.state)
            && progress.units.iter().all(|(unit, partial)| is_same(unit, partial));
        if !fits || injected_bugs::is_injected(Bug::MergeForgetsUnits) {
            return None;
        }
        let mut outcome = MergeOutcome::Unchanged;
        let was_ready_to_reduce = job.progress.is_ready_to_reduce(&job.spec.plan);
        for (unit, partial) in &progress.units {
            if job.progress.units.insert(*unit, *partial).is_none() {
                *self.refs.entry(*partial).or_default() += 1;
                outcome = MergeOutcome::UnitsAdded;
            }
        }
        let closes = !job.is_open() || was_ready_to_reduce != job.progress.is_ready_to_reduce(&job.spec.plan);
        Some(if closes && outcome == MergeOutcome::UnitsAdded { MergeOutcome::Changed } else { outcome })
    }

    fn index(&mut self, id: Digest, record: &Record) {
        let Some(body) = &record.body else {
            self.tombstones.insert(id);
            return;
        };
        for blob in record.blobs() {
            *self.refs.entry(blob).or_default() += 1;
        }
        self.dependents.extend(dependencies(body).into_iter().map(|needed| (needed, id)));
        self.by_name.extend(record.names.known().map(|name| (name.into(), id)));
        if let Some(parent) = body.parent_id() {
            self.children.entry(parent).or_default().insert(id);
        }
        if let Some(stamp) = body.as_dataset().and_then(Stamp::of) {
            self.contents.insert(id, stamp);
            self.segments.extend(body.as_dataset().and_then(stream::marker).map(|_| id));
            self.by_stream.extend(stream_key(body).map(|stream| (stream, id)));
        } else {
            self.by_kind.insert((body.kind(), Reverse(record.names.created_ms()), id));
        }
    }

    fn unindex(&mut self, id: Digest, record: &Record) {
        let Some(body) = &record.body else {
            self.tombstones.remove(&id);
            return;
        };
        for blob in record.blobs() {
            let left = self.refs.get_mut(&blob).expect("every reference was counted");
            *left -= 1;
            if *left == 0 {
                self.refs.remove(&blob);
                self.unreferenced.push(blob);
            }
        }
        for needed in dependencies(body) {
            self.dependents.remove(&(needed, id));
        }
        for name in record.names.known() {
            self.by_name.remove(&(name.into(), id));
        }
        if let Some(parent) = body.parent_id()
            && let Some(children) = self.children.get_mut(&parent)
        {
            children.remove(&id);
            if children.is_empty() {
                self.children.remove(&parent);
            }
        }
        self.by_kind.remove(&(body.kind(), Reverse(record.names.created_ms()), id));
        self.contents.remove(&id);
        self.segments.remove(&id);
        if let Some(stream) = stream_key(body) {
            self.by_stream.remove(&(stream, id));
        }
    }

    /// Returns the current indices, and indices rebuilt from the records.
    #[cfg(test)]
    pub(super) fn indices(&self) -> [impl PartialEq + core::fmt::Debug + use<>; 2] {
        let mut rebuilt = Self::default();
        self.ids().for_each(|id| rebuilt.put(id, self.get(&id).expect("the record exists").clone()));
        [self, &rebuilt].map(|it| {
            let mut children = it.children.clone();
            for (job, parent) in &it.archives.parents {
                children.entry(*parent).or_default().insert(*job);
            }
            (
                it.refs.clone(),
                children,
                it.roots().map(|root| (root, it.digest(root))).collect::<BTreeMap<_, _>>(),
                it.by_kind.clone(),
                it.by_name.clone(),
                it.tombstones.clone(),
                it.contents.clone(),
                it.by_stream.clone(),
            )
        })
    }

    /// Returns the resources that may depend on a dataset or model.
    fn dependents_of(&self, needed: Digest) -> impl Iterator<Item = Digest> {
        self.dependents.range((needed, Digest::MIN)..=(needed, Digest::MAX)).map(|(_, dependent)| *dependent)
    }

    #[cfg(test)]
    pub(super) fn has_indexed_dependencies(&self, id: &Digest) -> bool {
        self.body(id)
            .into_iter()
            .flat_map(dependencies)
            .all(|needed| self.dependents.contains(&(needed, *id)))
    }

    /// Restores the dependency entries of a resource that may be unfinished again.
    pub(super) fn reindex_dependencies(&mut self, id: Digest) {
        let needed = self.body(&id).map_or_else(Vec::new, dependencies);
        self.dependents.extend(needed.into_iter().map(|needed| (needed, id)));
    }

    pub(super) fn refers_to(&self, blob: &Digest) -> bool {
        self.refs.contains_key(blob)
    }

    pub(super) fn blobs(&self) -> impl Iterator<Item = Digest> {
        self.refs.keys().copied()
    }

    /// Returns the blobs that have lost their last reference since the previous call.
    pub(super) fn take_unreferenced(&mut self) -> BTreeSet<Digest> {
        core::mem::take(&mut self.unreferenced)
            .into_iter()
            .filter(|blob| !self.refs.contains_key(blob))
            .collect()
    }

    /// Returns the parent of a child job, or `id` itself for any other record.
    pub(super) fn root(&self, id: Digest) -> Digest {
        let archived = self.archives.parents.get(&id).copied();
        archived.or_else(|| self.body(&id)?.parent_id()).unwrap_or(id)
    }

    fn child_ids(&self, root: Digest) -> impl Iterator<Item = Digest> {
        let archived = self.archived_jobs(&root).into_iter().flat_map(BTreeMap::keys);
        self.children.get(&root).into_iter().flatten().chain(archived).copied()
    }

    /// Returns the IDs of a root record and its children.
    pub(super) fn resource_records(&self, root: Digest) -> Vec<Digest> {
        core::iter::once(root).chain(self.child_ids(root)).collect()
    }

    /// Returns the jobs of a training or study that contribute to a result that is still achievable. A
    /// cancelled parent needs none.
    pub(super) fn needed_jobs(&self, id: Digest) -> BTreeSet<Digest> {
        let jobs = self.child_ids(id);
        self.parent(&id)
            .map_or_else(BTreeSet::new, |parent| parent.needed_jobs(id, jobs, |job| self.job(job)))
    }

    /// Returns a job's scheduling parameters. Its priority and age are those of its root.
    pub(super) fn scheduling_params(&self, id: Digest, job: &Job) -> SchedulingParams {
        let root = self.root(id);
        SchedulingParams {
            priority: self.parent(&root).map_or(0, Parent::priority),
            created_ms: self.get(&root).map_or(0, |record| record.names.created_ms()),
            dataset: job.spec.work.dataset(),
        }
    }
}

/// Returns the digest of the text that a request for the segments of this record's stream searches for.
fn stream_key(body: &Body) -> Option<Digest> {
    let marker = stream::marker(body.as_dataset()?)?;
    Some(Digest::of(&marker.as_bytes()[..=marker.rfind('\n')?]))
}

/// Returns the datasets and models that a resource needs while it is unfinished. Child jobs have no
/// dependencies of their own.
fn dependencies(body: &Body) -> Vec<Digest> {
    match body {
        Body::Training(_) | Body::Study(_) => Parent::of(body).map_or_else(Vec::new, Parent::dependencies),
        Body::Job(job) if job.spec.parent.is_none() => {
            job.spec.work.blobs().into_iter().chain([job.spec.work.dataset()]).collect()
        }
        Body::Dataset(_) | Body::Job(_) | Body::Token(_) | Body::Revocation(_) => Vec::new(),
    }
}
