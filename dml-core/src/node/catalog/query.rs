//! Catalog queries: paginated listing, search by name, and resolution of names and ID prefixes.

use alloc::{
    boxed::Box,
    format,
    string::{String, ToString},
    vec::Vec,
};
use core::cmp::Reverse;

use super::{Catalog, Cursor};
use crate::{
    id::Digest,
    ledger::Actor,
    node::{Node, RecordEntry, Response, isolation::ScopedName},
    record::{Names, Record, RecordKind},
};

/// The minimum length of an ID prefix. Shorter text is more likely a mistyped name or the name of a deleted
/// resource.
const MIN_ID_PREFIX: usize = 8;

impl Node {
    pub(in crate::node) fn list(
        &self,
        kind: RecordKind,
        after: Option<Cursor>,
        limit: usize,
        search: Option<&str>,
        user: Option<&Actor>,
    ) -> Response {
        let limit = limit.max(1);
        // Fetch one extra entry to detect whether there is a next page.
        let count = limit.saturating_add(1);
        let mut page = match search {
            Some(text) => self.catalog.search(kind, text, after, count, user),
            None => self.catalog.newest(kind, after, count, user),
        };
        let more = page.len() > limit;
        page.truncate(limit);
        let next = page.last().copied().filter(|_| more);
        let entry = |at: Cursor| Some(RecordEntry { created_ms: at.created_ms, ..self.entry(at.id)? });
        Response::Page { entries: page.into_iter().filter_map(entry).collect(), next }
    }
}

impl Catalog {
    /// Returns `true` if `user` may read the resource that a record belongs to.
    pub(in crate::node) fn is_visible(&self, id: Digest, user: Option<&Actor>) -> bool {
        user.is_none_or(|user| self.get(&self.root(id)).is_some_and(|root| root.is_readable_by(user)))
    }

    /// Returns `true` if any list would show a record.
    pub(in crate::node) fn has_listed(&self) -> bool {
        !self.by_kind.is_empty()
    }

    /// Returns the resources of this type that match `text`: by name, with their [rank](ScopedName::rank),
    /// or by ID prefix, with `None`. They include those that `user` may not read.
    pub(in crate::node) fn find(
        &self,
        kind: RecordKind,
        text: &str,
        user: Option<&Actor>,
    ) -> Vec<(Digest, Option<u64>)> {
        // A full ID is never a name, so no search is needed.
        if let Ok(id) = text.parse::<Digest>() {
            return self.is_kind(kind, id).then_some((id, None)).into_iter().collect();
        }
        let named =
            ScopedName::meanings(text, user).into_iter().flat_map(|scoped| self.bearers(kind, &scoped));
        named.chain(self.with_id_prefix(kind, text).map(|id| (id, None))).collect()
    }

    /// Returns the resources of this type that have a name, with their ranks.
    fn bearers(&self, kind: RecordKind, scoped: &ScopedName<'_>) -> Vec<(Digest, Option<u64>)> {
        let text = scoped.name;
        let is_in_scope = |id: &Digest| self.get(id).and_then(Record::owner) == scoped.owner;
        let named = if kind == RecordKind::Model {
            // A model's name is derived from that of its training.
            let training = text.rsplit_once('/').map_or("", |(training, _)| training);
            self.models(self.with_name(training).filter(is_in_scope))
        } else {
            let resources = self.with_name(text).filter(|id| is_in_scope(id) && self.is_kind(kind, *id));
            resources.filter_map(|id| self.named_entry(id)).collect()
        };
        let named = named.into_iter();
        named
            .filter_map(|(created, id, name)| Some((id, Some(scoped.rank(name.get(text)?.max(created))))))
            .collect()
    }

    /// Returns the resources that have or had this name.
    fn with_name(&self, name: &str) -> impl Iterator<Item = Digest> {
        let name: Box<str> = name.into();
        let resources = self.by_name.range((name.clone(), Digest::MIN)..=(name, Digest::MAX));
        resources.map(|(_, id)| *id)
    }

    /// Returns the resources of this type whose ID starts with `text`, if it is long enough to be a prefix.
    fn with_id_prefix(&self, kind: RecordKind, text: &str) -> impl Iterator<Item = Digest> {
        let first = text.get(..MIN_ID_PREFIX).filter(|_| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let first = first.and_then(|first| u32::from_str_radix(first, 16).ok()).map(u32::to_be_bytes);
        let models = first.filter(|_| kind == RecordKind::Model).into_iter().flat_map(|_| self.ids());
        let others = first.into_iter().flat_map(move |_| self.listed(kind));
        let ids = models
            .chain(others)
            .filter(move |id| first.is_some_and(|first| id.as_bytes().starts_with(&first)));
        ids.filter(move |id| self.is_kind(kind, *id) && id.to_string().starts_with(text))
    }

    /// Returns a resource's creation time, ID and names.
    fn named_entry(&self, id: Digest) -> Option<(u64, Digest, NameSource<'_>)> {
        let names = &self.get(&id)?.names;
        Some((names.created_ms(), id, NameSource::Assigned(names)))
    }

    /// Returns `true` if `id` is a user-visible resource of this type.
    fn is_kind(&self, kind: RecordKind, id: Digest) -> bool {
        if kind != RecordKind::Model {
            return self.body(&id).is_some_and(|body| body.kind() == kind) && !self.is_content(&id);
        }
        self.finished_models(self.root(id)).contains(&id)
    }

    /// Returns the IDs of a training's final models that have finished fitting.
    pub(in crate::node) fn finished_models(&self, training: Digest) -> Vec<Digest> {
        if let Some(archive) = self.archive(&training) {
            return archive.models.to_vec();
        }
        let spec = self.training(&training).map(|training| &training.spec);
        let models = spec
            .into_iter()
            .flat_map(move |spec| (0..spec.models.len()).map(move |m| spec.model_id(training, m)));
        models.filter(|model| self.job(model).is_some_and(|job| job.result().is_some())).collect()
    }

    /// Returns up to `count` resources of this type after the cursor, newest first. The cost depends on the
    /// page size, and on the resources in between that `user` may not read.
    fn newest(
        &self,
        kind: RecordKind,
        after: Option<Cursor>,
        count: usize,
        user: Option<&Actor>,
    ) -> Vec<Cursor> {
        let is_after_cursor =
            |resource: &Cursor| after.is_none_or(|after| sort_key(resource) > sort_key(&after));
        let listed = if kind == RecordKind::Model { RecordKind::Training } else { kind };
        // Models share their training's creation time, so each group with the same time is sorted separately.
        let since = Reverse(after.map_or(u64::MAX, |after| after.created_ms));
        let id = after.filter(|_| kind != RecordKind::Model).map_or(Digest::MIN, |after| after.id);
        let from = self.by_kind.range((listed, since, id)..).take_while(|(kind, _, _)| *kind == listed);
        let mut found: Vec<Cursor> = Vec::new();
        let mut sorted = 0;
        for &(_, Reverse(created_ms), id) in from.filter(|(.., id)| self.is_visible(*id, user)) {
            if found.last().is_some_and(|last| last.created_ms != created_ms) {
                found[sorted..].sort_by_key(sort_key);
                sorted = found.len();
                if sorted >= count {
                    break;
                }
            }
            if kind == RecordKind::Model {
                found.extend(
                    self.finished_models(id)
                        .into_iter()
                        .map(|id| Cursor { created_ms, id })
                        .filter(is_after_cursor),
                );
            } else {
                found.extend(Some(Cursor { created_ms, id }).filter(is_after_cursor));
                if found.len() >= count {
                    break;
                }
            }
        }
        found[sorted..].sort_by_key(sort_key);
        found.truncate(count);
        found
    }

    /// Returns a page like [`Self::newest`], restricted to resources with `text` in a name. It scans all
    /// names.
    fn search(
        &self,
        kind: RecordKind,
        text: &str,
        after: Option<Cursor>,
        count: usize,
        user: Option<&Actor>,
    ) -> Vec<Cursor> {
        let text = text.to_lowercase();
        let resources = self.of_kind(kind).into_iter().filter(|(.., name)| name.contains(&text));
        let resources = resources.filter(|(_, id, _)| self.is_visible(*id, user));
        let resources = resources.map(|(created_ms, id, _)| Cursor { created_ms, id });
        let mut found: Vec<Cursor> = resources
            .filter(|resource| after.is_none_or(|after| sort_key(resource) > sort_key(&after)))
            .collect();
        found.sort_unstable_by_key(sort_key);
        found.truncate(count);
        found
    }

    /// Returns the IDs indexed under this record type, newest first.
    fn listed(&self, kind: RecordKind) -> impl Iterator<Item = Digest> {
        let from = (kind, Reverse(u64::MAX), Digest::MIN);
        self.by_kind.range(from..).take_while(move |(k, _, _)| *k == kind).map(|(_, _, id)| *id)
    }

    /// Returns the creation time, ID and names of all resources of this type, newest first.
    pub(super) fn of_kind(&self, kind: RecordKind) -> Vec<(u64, Digest, NameSource<'_>)> {
        let listed = if kind == RecordKind::Model { RecordKind::Training } else { kind };
        let resources = self.listed(listed);
        if kind == RecordKind::Model {
            self.models(resources)
        } else {
            resources.filter_map(|id| self.named_entry(id)).collect()
        }
    }

    /// Returns the finished final models of these trainings. A model is named after its training and its
    /// algorithm.
    fn models(&self, trainings: impl Iterator<Item = Digest>) -> Vec<(u64, Digest, NameSource<'_>)> {
        let mut models = Vec::new();
        for id in trainings {
            let Some(record) = self.get(&id) else { continue };
            let Some(training) = self.training(&id) else { continue };
            let finished = self.finished_models(id);
            for (m, name) in training.spec.model_names().into_iter().enumerate() {
                let job = training.spec.model_id(id, m);
                if finished.contains(&job) {
                    models.push((record.names.created_ms(), job, NameSource::Model(&record.names, name)));
                }
            }
        }
        models
    }
}

/// Returns the sort key for lists: newest first, then by ID.
fn sort_key(resource: &Cursor) -> (Reverse<u64>, Digest) {
    (Reverse(resource.created_ms), resource.id)
}

/// The names of a resource: assigned directly, or derived from a model's training.
pub(super) enum NameSource<'a> {
    Assigned(&'a Names),
    Model(&'a Names, String),
}

impl NameSource<'_> {
    /// Returns the time at which this name was assigned, or `None` if the resource does not have it.
    fn get(&self, text: &str) -> Option<u64> {
        match self {
            Self::Assigned(names) => names.assigned_at(text),
            Self::Model(names, model) => {
                let training = text.strip_suffix(model.as_str())?.strip_suffix('/')?;
                names.assigned_at(training)
            }
        }
    }

    /// Returns `true` if any name contains `text`, which must be lowercase.
    fn contains(&self, text: &str) -> bool {
        match self {
            Self::Assigned(names) => names.all().any(|name| name.to_lowercase().contains(text)),
            Self::Model(names, model) => {
                let full_name = |training: &str| format!("{training}/{model}").to_lowercase();
                names.all().any(|training| full_name(training).contains(text))
            }
        }
    }
}
