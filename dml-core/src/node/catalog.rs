//! The records of a node with their indices: by kind and age, by parent, and the blobs they refer to.

mod query;

use alloc::{
    boxed::Box,
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::cmp::Reverse;

use super::{Cursor, Node, Refusal, Response, Ticket, replication::MergeOutcome};
use crate::{
    id::{Digest, DigestMap},
    injected_bugs::{self, Bug},
    job::Job,
    merge::Merge,
    parent::{self, Parent},
    record::{Body, Record, RecordKind},
    routing::ReplicaState,
    schedule::SchedulingParams,
    study::Study,
    training::Training,
};

/// How many names one thing may have.
pub const MAX_NAMES: usize = 64;

/// The same with those that were taken away, of which there is a note: a new one each day for some years.
const MAX_NAMINGS: usize = 4096;

/// Records and their indices. Every change goes through [`Catalog::put`], which keeps the indices true.
#[derive(Default)]
pub(super) struct Catalog {
    /// In boxes, for a map moves what it holds.
    records: DigestMap<Box<Record>>,
    /// The jobs of each training and study.
    children: DigestMap<BTreeSet<Digest>>,
    /// What users list, newest first.
    by_kind: BTreeSet<(RecordKind, Reverse<u64>, Digest)>,
    /// How many records refer to a blob.
    refs: DigestMap<u32>,
    unreferred: Vec<Digest>,
    /// Datasets and models, each with what needs it as long as that is unfinished. What is found to be finished is left out
    /// from then on.
    needs: BTreeSet<(Digest, Digest)>,
    /// Names, and what has or had them.
    by_name: BTreeSet<(Box<str>, Digest)>,
    /// What was deleted.
    dead: BTreeSet<Digest>,
}

impl Catalog {
    pub(super) fn get(&self, id: &Digest) -> Option<&Record> {
        self.records.get(id).map(|record| &**record)
    }

    pub(super) fn body(&self, id: &Digest) -> Option<&Body> {
        self.records.get(id)?.body.as_ref()
    }

    pub(super) fn job(&self, id: &Digest) -> Option<&Job> {
        self.get(id)?.job()
    }

    pub(super) fn training(&self, id: &Digest) -> Option<&Training> {
        self.get(id)?.training()
    }

    /// What has jobs below it, if this has.
    pub(super) fn parent(&self, id: &Digest) -> Option<Parent<'_>> {
        Parent::of(self.body(id)?)
    }

    /// The things that are not part of others, deleted ones included.
    pub(super) fn roots(&self) -> impl Iterator<Item = Digest> {
        let is_root = |record: &Record| record.body.as_ref().and_then(Body::parent_id).is_none();
        self.records.iter().filter(move |(_, record)| is_root(record)).map(|(id, _)| *id)
    }

    /// The notes of deletions: things and lives.
    pub(super) fn tombstones(&self) -> impl Iterator<Item = (Digest, u64)> {
        self.dead.iter().filter_map(|id| Some((*id, self.records.get(id)?.life)))
    }

    /// How many bytes the blobs of a thing have: see [`Body::bytes`].
    pub(super) fn bytes(&self, id: &Digest) -> u64 {
        self.body(id).map_or(0, Body::bytes)
    }

    /// Whose certificates are not trusted any more.
    pub(super) fn revoked(&self) -> impl Iterator<Item = &str> {
        let things = self.of_kind(RecordKind::Revocation).into_iter();
        things.filter_map(|(_, id, _)| Some(self.body(&id)?.as_revocation()?.holder.as_str()))
    }

    #[cfg(test)]
    pub(super) fn ids(&self) -> impl Iterator<Item = Digest> {
        self.records.keys().copied()
    }

    /// Stores a record in place of what was under its id.
    pub(super) fn put(&mut self, id: Digest, record: Record) {
        if let Some(old) = self.records.remove(&id) {
            self.unlink(id, &old);
        }
        self.link(id, &record);
        self.records.insert(id, Box::new(record));
    }

    /// Forgets a record.
    pub(super) fn remove(&mut self, id: Digest) {
        if let Some(old) = self.records.remove(&id) {
            self.unlink(id, &old);
        }
    }

    /// Changes a record in place.
    pub(super) fn update(&mut self, id: Digest, change: impl FnOnce(&mut Record)) {
        if let Some(mut record) = self.records.remove(&id) {
            self.unlink(id, &record);
            change(&mut record);
            self.link(id, &record);
            self.records.insert(id, record);
        }
    }

    /// Adds units of the same round to a job that stays open, in place: a job with many of them is not looked through
    /// for each. None if the record brings anything else.
    pub(super) fn add_units(&mut self, id: Digest, record: &Record) -> Option<MergeOutcome> {
        let mine = self.records.get_mut(&id)?;
        let theirs = record.job()?;
        let is_plain = mine.life == record.life && record.names.0.is_empty() && theirs.failure.is_none();
        let job = mine.job_mut().filter(|_| is_plain)?;
        if job.spec != theirs.spec {
            return None;
        }
        let is_same =
            |unit: &u32, partial: &Digest| job.progress.units.get(unit).is_none_or(|mine| mine == partial);
        let news = &theirs.progress;
        let fits = (job.progress.round, job.progress.state) == (news.round, news.state)
            && news.units.iter().all(|(unit, partial)| is_same(unit, partial));
        if !fits || injected_bugs::is_injected(Bug::MergeForgetsUnits) {
            return None;
        }
        let mut learned = MergeOutcome::Unchanged;
        let was_foldable = job.progress.is_ready_to_reduce(&job.spec.plan);
        for (unit, partial) in &news.units {
            if job.progress.units.insert(*unit, *partial).is_none() {
                *self.refs.entry(*partial).or_default() += 1;
                learned = MergeOutcome::UnitsAdded;
            }
        }
        let closes = !job.is_open() || was_foldable != job.progress.is_ready_to_reduce(&job.spec.plan);
        Some(if closes && learned == MergeOutcome::UnitsAdded { MergeOutcome::Changed } else { learned })
    }

    fn link(&mut self, id: Digest, record: &Record) {
        let Some(body) = &record.body else {
            self.dead.insert(id);
            return;
        };
        for blob in body.blobs() {
            *self.refs.entry(blob).or_default() += 1;
        }
        self.needs.extend(needs(body).into_iter().map(|needed| (needed, id)));
        self.by_name.extend(names(record).map(|name| (name.into(), id)));
        if let Some(parent) = body.parent_id() {
            self.children.entry(parent).or_default().insert(id);
        }
        self.by_kind.insert((body.kind(), Reverse(record.names.created_ms()), id));
    }

    fn unlink(&mut self, id: Digest, record: &Record) {
        let Some(body) = &record.body else {
            self.dead.remove(&id);
            return;
        };
        for blob in body.blobs() {
            let left = self.refs.get_mut(&blob).expect("every reference was counted");
            *left -= 1;
            if *left == 0 {
                self.refs.remove(&blob);
                self.unreferred.push(blob);
            }
        }
        for needed in needs(body) {
            self.needs.remove(&(needed, id));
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
    }

    /// All indices, and the same made anew from the records.
    #[cfg(test)]
    pub(super) fn indices(&self) -> [impl PartialEq + core::fmt::Debug + use<>; 2] {
        let mut anew = Self::default();
        self.records.iter().for_each(|(id, record)| anew.put(*id, (**record).clone()));
        [self, &anew].map(|it| {
            (it.refs.clone(), it.children.clone(), it.by_kind.clone(), it.by_name.clone(), it.dead.clone())
        })
    }

    /// What may need a dataset or model.
    fn users(&self, needed: Digest) -> impl Iterator<Item = Digest> {
        self.needs.range((needed, Digest::MIN)..=(needed, Digest::MAX)).map(|(_, user)| *user)
    }

    #[cfg(test)]
    pub(super) fn has_indexed_dependencies(&self, id: &Digest) -> bool {
        self.body(id).into_iter().flat_map(needs).all(|needed| self.needs.contains(&(needed, *id)))
    }

    /// Something that was finished goes on.
    pub(super) fn reindex_dependencies(&mut self, id: Digest) {
        let needed = self.body(&id).map_or_else(Vec::new, needs);
        self.needs.extend(needed.into_iter().map(|needed| (needed, id)));
    }

    pub(super) fn refers_to(&self, blob: &Digest) -> bool {
        self.refs.contains_key(blob)
    }

    pub(super) fn blobs(&self) -> impl Iterator<Item = Digest> {
        self.refs.keys().copied()
    }

    /// The blobs that lost their last reference since the last call.
    pub(super) fn take_unreferenced(&mut self) -> BTreeSet<Digest> {
        core::mem::take(&mut self.unreferred)
            .into_iter()
            .filter(|blob| !self.refs.contains_key(blob))
            .collect()
    }

    /// The training that a job is part of, or the thing itself.
    pub(super) fn root(&self, id: Digest) -> Digest {
        self.body(&id).and_then(Body::parent_id).unwrap_or(id)
    }

    /// The id and those of the children.
    pub(super) fn resource_records(&self, root: Digest) -> Vec<Digest> {
        let children = self.children.get(&root).into_iter().flatten().copied();
        core::iter::once(root).chain(children).collect()
    }

    /// The jobs of a training or study that are wanted: those behind what can still be had, unless it was cancelled.
    pub(super) fn needed_jobs(&self, id: Digest) -> BTreeSet<Digest> {
        let jobs = self.children.get(&id).into_iter().flatten().copied();
        self.parent(&id)
            .map_or_else(BTreeSet::new, |parent| parent.needed_jobs(id, jobs, |job| self.job(job)))
    }

    /// A job's place in the order of service; it has its age and urgency from its parent.
    pub(super) fn scheduling_params(&self, id: Digest, job: &Job) -> SchedulingParams {
        let root = self.root(id);
        SchedulingParams {
            priority: self.parent(&root).map_or(0, Parent::priority),
            created_ms: self.get(&root).map_or(0, |record| record.names.created_ms()),
            dataset: job.spec.work.dataset(),
        }
    }
}

/// What this needs as long as it is unfinished; a part of something needs nothing by itself.
fn needs(body: &Body) -> Vec<Digest> {
    match body {
        Body::Training(_) | Body::Study(_) => Parent::of(body).map(Parent::dataset).into_iter().collect(),
        Body::Job(job) if job.spec.parent.is_none() => {
            job.spec.work.blobs().into_iter().chain([job.spec.work.dataset()]).collect()
        }
        Body::Dataset(_) | Body::Job(_) | Body::Token(_) | Body::Revocation(_) => Vec::new(),
    }
}

/// The names by which something may be found, those that were taken away included.
fn names(record: &Record) -> impl Iterator<Item = &str> {
    record.names.0.keys().map(String::as_str).filter(|name| !name.is_empty() && !name.starts_with("!-"))
}

/// What was asked for, without what only work and requests may bring about.
fn as_asked(body: Body) -> Body {
    match body {
        Body::Dataset(_) | Body::Token(_) | Body::Revocation(_) => body,
        Body::Training(training) => Body::Training(Training { stops: 0, ..training }),
        Body::Study(study) => Body::Study(Study { stops: 0, ..study }),
        Body::Job(job) => Body::Job(Job::new(job.spec)),
    }
}

/// The requests about records.
impl Node {
    pub(super) fn create(&mut self, ticket: Ticket, body: Body, name: Option<String>, time_ms: u64) {
        if !body.is_within_limits() {
            return self.respond(ticket, Response::Refused(Refusal::TooManyUnits));
        }
        let body = as_asked(body);
        let id = body.id();
        if let Some(refusal) = self.lacks(&body) {
            return self.respond(ticket, Response::Refused(refusal));
        }
        let old = self.catalog.get(&id);
        let new = old.is_none_or(|old| old.body.is_none());
        let mut record = Record::new(body);
        // What is new keeps the time of its creation, with or without a name.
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
        let mut is_named = false;
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            is_named = merged.names.assigned_at(&name).is_none();
            merged.names.assign(name, time_ms);
        }
        if is_named && (merged.names.all().count() > MAX_NAMES || merged.names.0.len() > MAX_NAMINGS) {
            return self.respond(ticket, Response::Refused(Refusal::TooManyNames));
        }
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

    /// What must be there before this can be worked on, and is not: it may just have been deleted.
    fn lacks(&self, body: &Body) -> Option<Refusal> {
        let missing = |what: &str, id: &Digest| Refusal::NotFound { what: what.into(), text: id.to_string() };
        let dataset = |id: &Digest| {
            let here = self.catalog.get(id).and_then(Record::dataset).is_some();
            let there = self.routing.holders(id).iter().any(|(_, held)| *held == ReplicaState::Alive);
            (!here && (!there || self.catalog.get(id).is_some()))
                .then(|| missing(RecordKind::Dataset.name(), id))
        };
        match body {
            Body::Dataset(_) | Body::Token(_) | Body::Revocation(_) => None,
            Body::Training(_) | Body::Study(_) => {
                Parent::of(body).and_then(|parent| dataset(&parent.dataset()))
            }
            Body::Job(job) => {
                let parent = job.spec.parent.filter(|parent| self.catalog.parent(parent).is_none());
                let parent = parent.map(|parent| missing(RecordKind::Training.name(), &parent));
                let inputs = job.spec.work.blobs();
                // A model of another node is known by its bytes alone, which have come along.
                let input = inputs.iter().find(|blob| self.is_alone() && !self.catalog.refers_to(blob));
                let model = input.map(|blob| missing(RecordKind::Model.name(), blob));
                parent.or(model).or_else(|| dataset(&job.spec.work.dataset()))
            }
        }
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
        if name.is_some_and(|name| self.take_name(id, &name)) {
            return self.respond_when_replicated(ticket, Response::Found(id), id);
        }
        let Some(body) = self.catalog.body(&id) else {
            return match self.catalog.get(&id) {
                // Deleting twice is deleting once: the first answer may have been lost.
                Some(_) => self.respond_when_replicated(ticket, Response::Done, id),
                None => {
                    let refusal = Refusal::NotFound { what: "record".into(), text: id.to_string() };
                    self.respond(ticket, Response::Refused(refusal));
                }
            };
        };
        let root = self.catalog.root(id);
        if root != id && self.catalog.parent(&root).is_some() {
            return self.respond(ticket, Response::Refused(Refusal::InUse { by: self.title(root) }));
        }
        let needs: Vec<Digest> = match body {
            // It is for good, whoever asks.
            Body::Revocation(_) => {
                let refusal = Refusal::NotFound { what: "record to delete".into(), text: id.to_string() };
                return self.respond(ticket, Response::Refused(refusal));
            }
            Body::Dataset(_) => alloc::vec![id],
            // A prediction that is not finished needs the model.
            Body::Training(training) => {
                let models = 0..training.spec.models.len();
                models.filter_map(|m| self.catalog.job(&training.spec.model_id(id, m))?.result()).collect()
            }
            Body::Study(_) | Body::Job(_) | Body::Token(_) => Vec::new(),
        };
        self.delete_unless_used(ticket, id, needs);
    }

    /// Takes a name away from a thing that has others.
    fn take_name(&mut self, id: Digest, name: &str) -> bool {
        let mut has_other = false;
        self.catalog.update(id, |record| has_other = record.names.unassign(name));
        if has_other {
            self.on_record_changed(id);
        }
        has_other
    }

    /// Deletes what nothing uses.
    pub(super) fn delete_now(&mut self, ticket: Ticket, id: Digest) {
        if self.catalog.body(&id).is_some() {
            self.drop_children(id);
            self.close_job(id);
            self.catalog.update(id, Record::delete);
            self.record_change(id, None);
        }
        self.respond_when_replicated(ticket, Response::Done, id);
    }

    /// Deletes a token that is good once, unless it has been used.
    pub(super) fn redeem(&mut self, ticket: Ticket, id: Digest) {
        let token = self.catalog.body(&id).and_then(Body::as_token);
        if token.is_some_and(|token| token.scope.is_join()) {
            return self.delete_now(ticket, id);
        }
        let refusal = Refusal::NotFound { what: RecordKind::Token.name().into(), text: id.to_string() };
        self.respond(ticket, Response::Refused(refusal));
    }

    /// Something unfinished, outside the family of `id`, that needs one of these.
    pub(super) fn find_dependent(&mut self, id: Digest, needs: &[Digest]) -> Option<String> {
        let mut users = BTreeSet::new();
        for needed in needs {
            let all: Vec<Digest> = self.catalog.users(*needed).filter(|user| *user != id).collect();
            for user in all {
                if self.is_unfinished(user) {
                    users.insert(user);
                } else {
                    self.catalog.needs.remove(&(*needed, user));
                }
            }
        }
        // Of several always the same one.
        users.first().map(|user| self.title(*user))
    }

    /// What a thing is and what it is called.
    fn title(&self, id: Digest) -> String {
        let record = self.catalog.get(&id);
        let kind = record.and_then(|record| record.body.as_ref()).map_or("record", |body| body.kind().name());
        match record.and_then(|record| record.names.latest()) {
            Some(name) => format!("{kind} '{name}'"),
            None => format!("{kind} {}", id.short()),
        }
    }

    pub(super) fn is_unfinished(&self, id: Digest) -> bool {
        match self.catalog.body(&id) {
            Some(body @ (Body::Training(_) | Body::Study(_))) => {
                Parent::of(body).is_some_and(|parent| parent.is_unfinished(id, |job| self.catalog.job(job)))
            }
            Some(Body::Job(job)) => job.is_open(),
            Some(Body::Dataset(_) | Body::Token(_) | Body::Revocation(_)) | None => false,
        }
    }
}
