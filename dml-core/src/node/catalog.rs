//! A node's in-memory records with their indices, and the requests that create, cancel and delete them.

mod archive;
mod query;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::cmp::Reverse;

use super::{
    Cursor, Node, Refusal, Request, Response, Ticket, isolation::owner_of, replication::MergeOutcome,
};
use crate::{
    id::{Digest, DigestMap},
    injected_bugs::{self, Bug},
    job::Job,
    ledger::{Actor, Stamp},
    merge::Merge,
    parent::{self, Parent},
    record::{Body, Metadata, Record, RecordKind},
    routing::ReplicaState,
    schedule::SchedulingParams,
    stream,
    study::Study,
    training::Training,
};
use archive::Archives;

/// The number of resources that a node reports for a reused name, which a recurring job gives to thousands.
pub(super) const MAX_BEARERS: usize = 16;

/// The maximum size of one name, which may hold metadata or an edit.
const MAX_NAME_BYTES: usize = 256 << 10;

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
        let is_plain =
            local.life == record.life && record.names == local.names.owner_only() && remote.failure.is_none();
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
        self.by_name.extend(names(record).map(|name| (name.into(), id)));
        if let Some(parent) = body.parent_id() {
            self.children.entry(parent).or_default().insert(id);
        }
        if let Some(stamp) = body.as_dataset().and_then(Stamp::of) {
            self.contents.insert(id, stamp);
            self.segments.extend(body.as_dataset().and_then(stream::marker).map(|_| id));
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
        for name in names(record) {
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

/// Returns the names to index for a record, including removed ones.
fn names(record: &Record) -> impl Iterator<Item = &str> {
    let is_name = |name: &&str| !name.is_empty() && !name.starts_with("!-") && !Metadata::is_annotation(name);
    record.names.0.keys().map(String::as_str).filter(is_name)
}

/// Clears the progress and the cancellation count of a submitted body, which a creation must not set.
fn reset_state(body: Body) -> Body {
    match body {
        Body::Dataset(_) | Body::Token(_) | Body::Revocation(_) => body,
        Body::Training(training) => Body::Training(Training { stops: 0, ..training }),
        Body::Study(study) => Body::Study(Study { stops: 0, ..study }),
        Body::Job(job) => Body::Job(Job::new(job.spec)),
    }
}

/// Handlers for the requests that modify records.
impl Node {
    pub(super) fn create(&mut self, ticket: Ticket, body: Body, name: Option<String>, time_ms: u64) {
        if name.as_ref().is_some_and(|name| name.len() > MAX_NAME_BYTES) {
            return self.respond(ticket, Response::Refused(Refusal::TooManyNames));
        }
        if let Some(edit) = name.as_deref().filter(|name| Metadata::is_edit(name)) {
            return self.add_edit(ticket, &body, edit, time_ms);
        }
        if let Some((reader, is_granted)) = name.as_deref().and_then(Metadata::parse_share) {
            return self.share(ticket, &body, reader, is_granted, time_ms);
        }
        if !body.is_within_limits() {
            return self.respond(ticket, Response::Refused(Refusal::TooManyUnits));
        }
        let restored = self.request_extension(ticket).restored;
        if !restored.is_empty() {
            return self.restore(ticket, &body, restored, time_ms);
        }
        if let Some(refusal) = self.missing_input(&body) {
            return self.respond(ticket, Response::Refused(refusal));
        }
        let dataset =
            Parent::of(&body).map(Parent::dataset).or(body.as_job().map(|job| job.spec.work.dataset()));
        match dataset.filter(|dataset| !self.knows_dataset(dataset)) {
            // The routing table may have missed the upload.
            Some(dataset) => self.create_if_found(ticket, dataset, Request::Create { body, name }, time_ms),
            None => self.create_now(ticket, body, name, time_ms),
        }
    }

    /// Creates a resource without checking its dependencies.
    pub(super) fn create_now(&mut self, ticket: Ticket, body: Body, name: Option<String>, time_ms: u64) {
        let body = reset_state(body);
        let id = self.created_id(ticket, &body);
        let kind = body.kind();
        let old = self.catalog.get(&id);
        let new = old.is_none_or(|old| old.body.is_none());
        let mut record = Record::owned_by(body, self.request_owner(ticket));
        // The empty name stores the creation time, so that unnamed resources have one too.
        record.names.0.extend(new.then(|| (String::new(), time_ms)));
        let mut merged = match old {
            Some(old) if new => Record { life: old.life + 1, ..record },
            Some(old) => {
                let mut merged = old.clone();
                merged.merge(Record { life: old.life, ..record });
                merged
            }
            None => record,
        };
        self.adopt_prefix(ticket, &mut merged.names, time_ms);
        let named_ms = self.mark_creation(ticket, id, &mut merged.names, name.as_deref(), time_ms);
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            let named_ms = named_ms.max(merged.names.earliest_assignment());
            let at = self.assignment_time(id, kind, merged.owner(), &name, named_ms);
            merged.names.assign(name, at);
        }
        self.compact_names(&id, &mut merged.names);
        if let Some(body) = &mut merged.body
            && Parent::of(body).is_some_and(Parent::is_cancelled)
        {
            parent::toggle_cancelled(body);
        }
        if self.catalog.get(&id) != Some(&merged) {
            self.catalog.put(id, merged);
            self.on_record_changed(id);
        }
        self.respond_when_replicated(ticket, Response::Created { id, new, replicas: 1 }, id);
    }

    /// Adds an edit to the names of an existing record, and changes nothing else.
    fn add_edit(&mut self, ticket: Ticket, body: &Body, edit: &str, time_ms: u64) {
        let id = self.created_id(ticket, body);
        let root = body.parent_id().unwrap_or(id);
        if self.catalog.get(&root).is_none() {
            // The request was routed with a stale table, and is retried on another holder.
            return self.respond(ticket, Response::Refused(Refusal::NoAnswer));
        }
        let Some(record) = self.catalog.get(&id).filter(|record| record.body.is_some()) else {
            let refusal = Refusal::NotFound { what: body.kind().name().into(), text: id.to_string() };
            return self.respond(ticket, Response::Refused(refusal));
        };
        let mut names = record.names.clone();
        // Without its own entry, the creation time would be that of the first edit.
        names.0.insert(String::new(), names.created_ms());
        names.assign(edit.into(), time_ms);
        self.compact_names(&root, &mut names);
        self.catalog.update(id, |record| record.names = names);
        self.mark_edit(root, time_ms);
        self.on_record_changed(id);
        self.respond_when_replicated(ticket, Response::Done, id);
    }

    /// Returns `true` if a dataset exists according to the local replica or, without one, the routing table.
    pub(super) fn knows_dataset(&self, id: &Digest) -> bool {
        match self.catalog.get(id) {
            Some(record) => record.dataset().is_some(),
            None => self.routing.holders(id).iter().any(|(_, held)| *held == ReplicaState::Alive),
        }
    }

    /// Returns an error if the parent or the model of a job is missing, for example because it was just deleted.
    fn missing_input(&self, body: &Body) -> Option<Refusal> {
        let missing = |kind: RecordKind, id: Digest| Refusal::NotFound {
            what: kind.name().into(),
            text: id.to_string(),
        };
        let spec = &body.as_job()?.spec;
        if let Some(parent) = spec.parent.filter(|parent| self.catalog.parent(parent).is_none()) {
            return Some(missing(RecordKind::Training, parent));
        }
        // A model stored on another node is known here only by its blob, which arrived with the request. The check is
        // therefore possible only without peers.
        let model =
            spec.work.blobs().into_iter().find(|blob| self.is_alone() && !self.catalog.refers_to(blob))?;
        Some(missing(RecordKind::Model, model))
    }

    pub(super) fn cancel(&mut self, ticket: Ticket, id: Digest) {
        let refusal = match self.catalog.body(&id) {
            Some(body) if Parent::of(body).is_some_and(Parent::is_cancelled) => None,
            Some(body) if Parent::of(body).is_some() && self.is_unfinished(id) => {
                self.catalog.update(id, |record| record.body.iter_mut().for_each(parent::toggle_cancelled));
                self.on_record_changed(id);
                None
            }
            Some(_) => Some(Refusal::NotCancellable),
            None => Some(Refusal::NotFound { what: "training".into(), text: id.to_string() }),
        };
        match refusal {
            Some(refusal) => self.respond(ticket, Response::Refused(refusal)),
            None => self.respond_when_replicated(ticket, Response::Done, id),
        }
    }

    pub(super) fn delete(&mut self, ticket: Ticket, id: Digest, name: Option<String>) {
        if self.catalog.segments.contains(&id) {
            return self.delete_segment(ticket, id);
        }
        if name.is_some_and(|name| self.remove_name(id, &name)) {
            return self.respond_when_replicated(ticket, Response::Found(id), id);
        }
        let Some(body) = self.catalog.body(&id) else {
            return match self.catalog.get(&id) {
                // Deletion is idempotent, because the first response may have been lost.
                Some(_) => self.respond_when_replicated(ticket, Response::Done, id),
                None => {
                    let refusal = Refusal::NotFound { what: "record".into(), text: id.to_string() };
                    self.respond(ticket, Response::Refused(refusal));
                }
            };
        };
        let root = self.catalog.root(id);
        if root != id && self.catalog.parent(&root).is_some() {
            let by = self.describe(root, self.request_user(ticket));
            return self.respond(ticket, Response::Refused(Refusal::InUse { by }));
        }
        let needs: Vec<Digest> = match body {
            // Revocations are permanent for every requester.
            Body::Revocation(_) => {
                let refusal = Refusal::NotFound { what: "record to delete".into(), text: id.to_string() };
                return self.respond(ticket, Response::Refused(refusal));
            }
            Body::Dataset(_) => alloc::vec![id],
            // An unfinished prediction may need one of the models.
            Body::Training(training) => {
                let models = 0..training.spec.models.len();
                models.filter_map(|m| self.catalog.job(&training.spec.model_id(id, m))?.result()).collect()
            }
            Body::Study(_) | Body::Job(_) | Body::Token(_) => Vec::new(),
        };
        self.delete_unless_used(ticket, id, needs);
    }

    /// Removes a name from a resource that has other names. Returns `false` if it has none.
    pub(super) fn remove_name(&mut self, id: Digest, name: &str) -> bool {
        let mut has_other = false;
        self.catalog.update(id, |record| has_other = record.names.unassign(name));
        if has_other {
            self.on_record_changed(id);
        }
        has_other
    }

    /// Deletes a resource without checking for dependents.
    pub(super) fn delete_now(&mut self, ticket: Ticket, id: Digest) {
        if self.catalog.body(&id).is_some() {
            self.drop_children(id);
            self.close_job(id);
            let is_content = self.catalog.is_content(&id);
            self.catalog.update(id, Record::delete);
            self.record_change(id, None);
            if is_content {
                self.collect_tombstone_soon(id);
            }
        }
        self.respond_when_replicated(ticket, Response::Done, id);
    }

    /// Deletes a single-use token, or fails if it has already been redeemed.
    pub(super) fn redeem(&mut self, ticket: Ticket, id: Digest) {
        let token = self.catalog.body(&id).and_then(Body::as_token);
        if token.is_some_and(|token| token.scope.is_join()) {
            return self.delete_now(ticket, id);
        }
        let refusal = Refusal::NotFound { what: RecordKind::Token.name().into(), text: id.to_string() };
        self.respond(ticket, Response::Refused(refusal));
    }

    /// Returns a description of an unfinished resource, other than `id`, that depends on any of `needs`.
    pub(super) fn find_dependent(
        &mut self,
        id: Digest,
        needs: &[Digest],
        user: Option<&Actor>,
    ) -> Option<String> {
        let mut unfinished = BTreeSet::new();
        for needed in needs {
            let all: Vec<Digest> =
                self.catalog.dependents_of(*needed).filter(|dependent| *dependent != id).collect();
            for dependent in all {
                // Two owners can train equal models, and neither may learn that. A prediction keeps its model's blob.
                if *needed != id && !self.catalog.is_visible(dependent, user) {
                    continue;
                }
                if self.is_unfinished(dependent) {
                    unfinished.insert(dependent);
                } else {
                    self.catalog.dependents.remove(&(*needed, dependent));
                }
            }
        }
        // Choose the smallest ID, so that the result is deterministic.
        unfinished.first().map(|dependent| self.describe(*dependent, user))
    }

    /// Returns a resource's type and its name or short ID, for error messages.
    fn describe(&self, id: Digest, user: Option<&Actor>) -> String {
        let record = self.catalog.get(&id);
        let kind = record.and_then(|record| record.body.as_ref()).map_or("record", |body| body.kind().name());
        if !self.catalog.is_visible(id, user) {
            return format!("a {kind} of another owner");
        }
        match record.and_then(|record| record.names.latest_for(owner_of(user))) {
            Some(name) => format!("{kind} '{name}'"),
            None => format!("{kind} {}", id.short()),
        }
    }

    pub(super) fn is_unfinished(&self, id: Digest) -> bool {
        match self.catalog.body(&id) {
            Some(_) if self.catalog.archive(&id).is_some() => false,
            Some(body @ (Body::Training(_) | Body::Study(_))) => {
                Parent::of(body).is_some_and(|parent| parent.is_unfinished(id, |job| self.catalog.job(job)))
            }
            Some(Body::Job(job)) => job.is_open(),
            Some(Body::Dataset(_) | Body::Token(_) | Body::Revocation(_)) | None => false,
        }
    }
}
