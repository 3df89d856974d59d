//! The requests that create, cancel and delete records.

use alloc::{
    collections::BTreeSet,
    format,
    string::{String, ToString},
    vec::Vec,
};

use crate::{
    id::Digest,
    job::Job,
    ledger::Actor,
    merge::Merge,
    node::{Authority, Create, Node, Refusal, Response, Ticket, bucket::adopt_prefix, isolation::owner_of},
    parent::{self, Parent},
    record::{Annotation, Body, Record, RecordKind},
    routing::ReplicaState,
    study::Study,
    training::Training,
};

/// The maximum size of a name or an annotation.
const MAX_ENTRY_BYTES: usize = 256 << 10;

/// Clears the progress and the cancellation count of a submitted body, which a creation must not set.
fn reset_state(body: Body) -> Body {
    match body {
        Body::Dataset(_) | Body::Token(_) | Body::Revocation(_) => body,
        Body::Training(training) => Body::Training(Training { stops: 0, ..training }),
        Body::Study(study) => Body::Study(Study { stops: 0, ..study }),
        Body::Job(job) => Body::Job(Job::new(job.spec)),
    }
}

impl Node {
    pub(in crate::node) fn create(&mut self, ticket: Ticket, create: Create, time_ms: u64) {
        let Create { body, name, annotation, .. } = &create;
        let bytes = name.as_ref().map(String::len).max(annotation.as_ref().map(Annotation::bytes));
        if bytes > Some(MAX_ENTRY_BYTES) {
            return self.respond(ticket, Response::Refused(Refusal::TooManyNames));
        }
        if let Some(edit @ Annotation::Edit(_)) = annotation {
            return self.add_edit(ticket, &create, edit, time_ms);
        }
        if let Some(change @ Annotation::Share { .. }) = annotation {
            return self.share(ticket, create.id(), change, time_ms);
        }
        if !body.is_within_limits() {
            return self.respond(ticket, Response::Refused(Refusal::TooManyUnits));
        }
        if !create.restored.is_empty() {
            return self.restore(ticket, create, time_ms);
        }
        if let Some(refusal) = self.missing_input(body) {
            return self.respond(ticket, Response::Refused(refusal));
        }
        let dataset =
            Parent::of(body).map(Parent::dataset).or(body.as_job().map(|job| job.spec.work.dataset()));
        match dataset.filter(|dataset| !self.knows_dataset(dataset)) {
            // The routing table may have missed the upload.
            Some(dataset) => self.create_if_found(ticket, dataset, create, time_ms),
            None => self.create_now(ticket, create, time_ms),
        }
    }

    /// Creates a resource without checking its dependencies.
    pub(in crate::node) fn create_now(&mut self, ticket: Ticket, create: Create, time_ms: u64) {
        let id = create.id();
        let Create { body, name, annotation, owner, prefix, marks, .. } = create;
        let body = reset_state(body);
        let kind = body.kind();
        let old = self.catalog.get(&id);
        let new = old.is_none_or(|old| old.body.is_none());
        let mut record = Record::owned_by(body, owner.as_deref());
        record.names.created_ms = new.then_some(time_ms);
        let mut merged = match old {
            Some(old) if new => Record { life: old.life + 1, ..record },
            Some(old) => {
                let mut merged = old.clone();
                merged.merge(Record { life: old.life, ..record });
                merged
            }
            None => record,
        };
        adopt_prefix(prefix, &mut merged.names);
        let named_ms =
            self.mark_creation(marks, id, &mut merged.names, name.as_deref(), annotation.is_some(), time_ms);
        if new || annotation.is_none() {
            self.count_creation(&id, &mut merged);
        }
        if let Some(name) = name.filter(|name| !name.is_empty()) {
            // A concurrent deletion recognizes an assignment by its time.
            let previous_ms = merged.names.assigned_at(&name).filter(|_| !name.starts_with('!'));
            let named_ms = named_ms.max(previous_ms.map_or(0, |at| at.saturating_add(1)));
            let named_ms = named_ms.max(merged.names.earliest_assignment());
            let at = self.assignment_time(id, kind, merged.owner(), &name, named_ms);
            merged.names.assign(name, at);
        }
        if let Some(annotation) = &annotation {
            merged.names.annotate(annotation, time_ms);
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

    /// Adds an edit to an existing record, and changes nothing else.
    fn add_edit(&mut self, ticket: Ticket, create: &Create, edit: &Annotation, time_ms: u64) {
        let id = create.id();
        let body = &create.body;
        let root = body.parent_id().unwrap_or(id);
        if self.catalog.get(&root).is_none() {
            // The request was routed with a stale table, and is retried on another holder.
            return self.respond(ticket, Response::Refused(Refusal::NoAnswer));
        }
        if self.catalog.body(&id).is_none() {
            let refusal = Refusal::NotFound { what: body.kind().name().into(), text: id.to_string() };
            return self.respond(ticket, Response::Refused(refusal));
        }
        self.catalog.update(id, |record| _ = record.names.annotate(edit, time_ms));
        self.mark_edit(root, time_ms);
        self.on_record_changed(id);
        self.respond_when_replicated(ticket, Response::Done, id);
    }

    /// Returns `true` if a dataset exists according to the local replica or, without one, the routing table.
    pub(in crate::node) fn knows_dataset(&self, id: &Digest) -> bool {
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

    pub(in crate::node) fn cancel(&mut self, ticket: Ticket, id: Digest) {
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

    pub(in crate::node) fn delete(
        &mut self,
        ticket: Ticket,
        id: Digest,
        name: Option<String>,
        authority: Authority,
    ) {
        if self.catalog.segments.contains(&id) {
            return self.delete_segment(ticket, id);
        }
        if name.as_ref().is_some_and(|name| self.remove_name(id, name)) {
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
            let by = self.describe(root, authority.user());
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
        self.delete_unless_used(ticket, id, name, needs, authority);
    }

    /// Removes a name from a resource that has other names. Returns `false` if it has none.
    pub(in crate::node) fn remove_name(&mut self, id: Digest, name: &str) -> bool {
        let Some(record) = self.catalog.get(&id) else { return false };
        let has_other = record.names.all().any(|other| other != name) || self.has_unreachable_name(&id);
        if has_other {
            self.catalog.update(id, |record| record.names.remove(name));
            self.on_record_changed(id);
        }
        has_other
    }

    /// Deletes a resource without checking for dependents.
    pub(in crate::node) fn delete_now(&mut self, ticket: Ticket, id: Digest) {
        if self.catalog.body(&id).is_some() {
            self.drop_children(id);
            self.close_job(id);
            let is_content = self.catalog.is_content(&id);
            self.delete_record(id);
            self.record_change(id, None);
            if is_content {
                self.collect_tombstone_soon(id);
            }
        }
        self.respond_when_replicated(ticket, Response::Done, id);
    }

    /// Deletes a single-use token, or fails if it has already been redeemed.
    pub(in crate::node) fn redeem(&mut self, ticket: Ticket, id: Digest) {
        let token = self.catalog.body(&id).and_then(Body::as_token);
        if token.is_some_and(|token| token.scope.is_join()) {
            return self.delete_now(ticket, id);
        }
        let refusal = Refusal::NotFound { what: RecordKind::Token.name().into(), text: id.to_string() };
        self.respond(ticket, Response::Refused(refusal));
    }

    /// Returns a description of an unfinished resource, other than `id`, that depends on any of `needs`.
    pub(in crate::node) fn find_dependent(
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

    pub(in crate::node) fn is_unfinished(&self, id: Digest) -> bool {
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
