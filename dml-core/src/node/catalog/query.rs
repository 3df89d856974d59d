//! Catalog queries: paginated listing, search by name, and resolution of names and ID prefixes.

use alloc::{boxed::Box, format, string::ToString, vec::Vec};
use core::cmp::Reverse;

use super::{Catalog, Cursor, MAX_BEARERS};
use crate::{
    id::Digest,
    ledger::Actor,
    node::{Node, RecordEntry, Response, isolation::ScopedName},
    record::{Record, RecordKind},
    stream,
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
        let search = search.map(str::to_lowercase);
        self.page(limit, |count| self.catalog.newest(kind, after, count, search.as_deref(), user))
    }

    /// Lists the segments of one stream, or of all. They have no readers, so a user gets none.
    pub(in crate::node) fn list_segments(
        &self,
        stream: Option<&str>,
        after: Option<Cursor>,
        limit: usize,
        user: Option<&Actor>,
    ) -> Response {
        self.page(limit, |count| match user {
            Some(_) => Vec::new(),
            None => self.catalog.newest_segments(&stream::marker_prefix(stream), after, count),
        })
    }

    /// Builds a page from a function that returns the first so many entries.
    fn page(&self, limit: usize, first: impl FnOnce(usize) -> Vec<Cursor>) -> Response {
        let limit = limit.max(1);
        // Fetch one extra entry to detect whether there is a next page.
        let mut page = first(limit.saturating_add(1));
        let more = page.len() > limit;
        page.truncate(limit);
        let next = page.last().copied().filter(|_| more);
        let entry = |at: Cursor| Some(RecordEntry { created_ms: at.created_ms, ..self.entry(at.id)? });
        Response::Page { entries: page.into_iter().filter_map(entry).collect(), next, is_incomplete: false }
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

    /// Returns the resources of this type that received a name last, with their ranks.
    fn bearers(&self, kind: RecordKind, scoped: &ScopedName<'_>) -> Vec<(Digest, Option<u64>)> {
        // A model's name is derived from that of its training.
        let (name, model) = match kind == RecordKind::Model {
            true => scoped.name.rsplit_once('/').unwrap_or_default(),
            false => (scoped.name, ""),
        };
        let with_rank = |id: Digest| {
            let Record { names, .. } = self.get(&id).filter(|record| record.owner() == scoped.owner)?;
            Some((scoped.rank(names.assigned_at(name)?.max(names.created_ms())), id))
        };
        let mut ranked: Vec<(u64, Digest)> = self.with_name(name).filter_map(with_rank).collect();
        ranked.sort_unstable();
        let bearer = |id: Digest| match kind == RecordKind::Model {
            true => self.named_models(id, |other| other == model).pop(),
            false => self.is_kind(kind, id).then_some(id),
        };
        let latest_first = ranked.into_iter().rev();
        latest_first.filter_map(|(rank, id)| Some((bearer(id)?, Some(rank)))).take(MAX_BEARERS).collect()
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
    /// page size, and on the resources in between that `user` may not read or that do not match `search`.
    fn newest(
        &self,
        kind: RecordKind,
        after: Option<Cursor>,
        count: usize,
        search: Option<&str>,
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
            let items = self.list_items(kind, id, search).into_iter();
            found.extend(items.map(|id| Cursor { created_ms, id }).filter(is_after_cursor));
            if kind != RecordKind::Model && found.len() >= count {
                break;
            }
        }
        found[sorted..].sort_by_key(sort_key);
        found.truncate(count);
        found
    }

    /// Returns what a list of this type shows of a record: itself or its models, if `search` is in one of their names.
    /// `search` must be lowercase.
    fn list_items(&self, kind: RecordKind, id: Digest, search: Option<&str>) -> Vec<Digest> {
        let Some(text) = search else {
            return if kind == RecordKind::Model { self.finished_models(id) } else { alloc::vec![id] };
        };
        // Child jobs have no names, so the archived ones need no decoding.
        let Some(record) = self.records.get(&id) else { return Vec::new() };
        let names: Vec<_> = record.names.all().map(str::to_lowercase).collect();
        if kind != RecordKind::Model {
            return names.iter().any(|name| name.contains(text)).then_some(id).into_iter().collect();
        }
        self.named_models(id, |model| {
            let model = model.to_lowercase();
            names.iter().any(|training| format!("{training}/{model}").contains(text))
        })
    }

    /// Returns a page of the segments whose markers start with `prefix`.
    fn newest_segments(&self, prefix: &str, after: Option<Cursor>, count: usize) -> Vec<Cursor> {
        let cursor = |id: Digest| {
            let record = self.get(&id)?;
            let is_match = stream::marker(record.dataset()?)?.starts_with(prefix);
            is_match.then(|| Cursor { created_ms: record.names.created_ms(), id })
        };
        let mut found: Vec<Cursor> = if prefix.ends_with('\n') {
            let stream = Digest::of(prefix.as_bytes());
            let of_stream = self.by_stream.range((stream, Digest::MIN)..=(stream, Digest::MAX));
            of_stream.filter_map(|(_, id)| cursor(*id)).collect()
        } else {
            self.segments().filter_map(cursor).collect()
        };
        found.retain(|segment| after.is_none_or(|after| sort_key(segment) > sort_key(&after)));
        found.sort_unstable_by_key(sort_key);
        found.truncate(count);
        found
    }

    /// Returns the IDs indexed under this record type, newest first.
    pub(in crate::node) fn listed(&self, kind: RecordKind) -> impl Iterator<Item = Digest> {
        let from = (kind, Reverse(u64::MAX), Digest::MIN);
        self.by_kind.range(from..).take_while(move |(k, _, _)| *k == kind).map(|(_, _, id)| *id)
    }

    /// Returns the finished final models of the training `id` whose names within it satisfy `is_wanted`.
    fn named_models(&self, id: Digest, is_wanted: impl Fn(&str) -> bool) -> Vec<Digest> {
        let Some(training) = self.training(&id) else { return Vec::new() };
        let names = training.spec.model_names();
        let wanted = (0..names.len()).filter(|model| is_wanted(&names[*model]));
        let mut models: Vec<Digest> = wanted.map(|model| training.spec.model_id(id, model)).collect();
        if !models.is_empty() {
            let finished = self.finished_models(id);
            models.retain(|model| finished.contains(model));
        }
        models
    }
}

/// Returns the sort key for lists: newest first, then by ID.
fn sort_key(resource: &Cursor) -> (Reverse<u64>, Digest) {
    (Reverse(resource.created_ms), resource.id)
}
