//! Restoring a resource from a snapshot, with its names, its times and the results of its jobs.

use alloc::{collections::BTreeSet, string::ToString};

use super::{Create, Node, Refusal, Response, Ticket, bucket::adopt_prefix};
use crate::{
    merge::Merge,
    record::{self, Body, Record},
    retention::Marks,
};

impl Node {
    /// Merges the restored records of a resource into its current generation, or into a new one if it does not exist.
    /// Unlike a creation, this needs no dataset, because a finished resource can outlive its own.
    pub(super) fn restore(&mut self, ticket: Ticket, create: Create, time_ms: u64) {
        let root = create.id();
        let Create { ref body, prefix, restored: mut records, .. } = create;
        let mut saved = records.remove(0);
        let is_child = |record: &Record| {
            let is_valid = |child: &Body| child.parent_id() == Some(root) && child.is_within_limits();
            record.v == record::VERSION && record.body.as_ref().is_some_and(is_valid)
        };
        let is_root =
            saved.body.as_ref() == Some(body) && saved.id() == Some(root) && body.parent_id().is_none();
        if !is_root || !records.iter().all(is_child) {
            let refusal = Refusal::NotFound { what: "valid saved resource".into(), text: root.to_string() };
            return self.respond(ticket, Response::Refused(refusal));
        }
        saved.v = record::VERSION;
        saved.names.clear_prefixes();
        saved.names.clear_horizon();
        saved.names.clear_creations();
        let old = self.catalog.get(&root);
        let new = old.is_none_or(|old| old.body.is_none());
        let mut merged = match old {
            // The cluster's own cancellations and progress are more recent.
            Some(old) if !new => {
                let mut merged = old.clone();
                // Saved names may lie before the horizon, so only a new generation can give them their own times.
                if old.names.horizon().is_some() {
                    merged.observe_creations();
                    merged.life += 2;
                    merged.names.clear_horizon();
                }
                merged.names.merge(saved.names.clone());
                // A name that has been removed since returns too.
                saved.names.all().for_each(|name| merged.names.assign(name.into(), 0));
                merged
            }
            Some(_) if matches!(body, Body::Token(_)) => {
                let refusal = Refusal::NotFound { what: "unrevoked token".into(), text: root.to_string() };
                return self.respond(ticket, Response::Refused(refusal));
            }
            Some(old) => Record { life: old.life + 1, ..saved },
            None => Record { life: 1, ..saved },
        };
        let is_new_generation = old.is_some_and(|old| old.life < merged.life);
        adopt_prefix(prefix, &mut merged.names);
        self.count_creation(&root, &mut merged);
        merged.names.renew_deleted_names();
        Marks::add_restoration(&mut merged.names, time_ms);
        let life = merged.life;
        self.catalog.put(root, merged);
        if is_new_generation {
            // The other holders drop their jobs with the earlier generation.
            self.catalog.resource_records(root).into_iter().for_each(|id| self.add_pending_delta(id, None));
        }
        let mut changed = BTreeSet::from([root]);
        for child in records {
            if let Some(id) =
                child.body.as_ref().map(Body::id).filter(|id| self.belongs(root, life, *id, &child))
            {
                self.merge_record(id, child);
                self.record_change(id, None);
                changed.insert(id);
            }
        }
        self.on_record_changed(root);
        self.respond_when_all_replicated(
            ticket,
            Response::Created { id: root, new, replicas: 1 },
            root,
            changed,
        );
    }
}
