//! What users look for: pages of lists, by name or not, and what a text names.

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
    node::{Node, RecordEntry, Response},
    record::{Names, RecordKind},
};

/// So many digits of an id name a thing. Shorter ones are rather names that were mistyped, or of what is gone.
const SHORTEST: usize = 8;

impl Node {
    pub(in crate::node) fn list(
        &self,
        kind: RecordKind,
        after: Option<Cursor>,
        limit: usize,
        search: Option<&str>,
    ) -> Response {
        let limit = limit.max(1);
        // One more than wanted tells whether there is a next page.
        let count = limit.saturating_add(1);
        let mut page = match search {
            Some(text) => self.catalog.search(kind, text, after, count),
            None => self.catalog.newest(kind, after, count),
        };
        let more = page.len() > limit;
        page.truncate(limit);
        let next = page.last().copied().filter(|_| more);
        let entry = |at: Cursor| Some(RecordEntry { created_ms: at.created_ms, ..self.entry(at.id)? });
        Response::Page { entries: page.into_iter().filter_map(entry).collect(), next }
    }
}

impl Catalog {
    /// What of this kind a text may name: things that were given this name, and when, and those whose id begins so.
    pub(in crate::node) fn find(&self, kind: RecordKind, text: &str) -> Vec<(Digest, Option<u64>)> {
        // A whole id is no name: nothing needs to be looked through.
        if let Ok(id) = text.parse::<Digest>() {
            return self.is_of(kind, id).then_some((id, None)).into_iter().collect();
        }
        let named = if kind == RecordKind::Model {
            // Models have their names from their trainings.
            let training = text.rsplit_once('/').map_or("", |(training, _)| training);
            self.models(self.called(training))
        } else {
            let things = self.called(text).filter(|id| self.is_of(kind, *id));
            things.filter_map(|id| self.given(id)).collect()
        };
        let named = named.into_iter();
        let named = named.filter_map(|(created, id, name)| Some((id, Some(name.get(text)?.max(created)))));
        named.chain(self.beginning(kind, text).map(|id| (id, None))).collect()
    }

    /// What has or had this name.
    fn called(&self, name: &str) -> impl Iterator<Item = Digest> {
        let name: Box<str> = name.into();
        let things = self.by_name.range((name.clone(), Digest::MIN)..=(name, Digest::MAX));
        things.map(|(_, id)| *id)
    }

    /// The things of a kind whose ids begin so, if that is enough of an id.
    fn beginning(&self, kind: RecordKind, text: &str) -> impl Iterator<Item = Digest> {
        let first = text.get(..SHORTEST).filter(|_| text.bytes().all(|byte| byte.is_ascii_hexdigit()));
        let first = first.and_then(|first| u32::from_str_radix(first, 16).ok()).map(u32::to_be_bytes);
        let models =
            first.filter(|_| kind == RecordKind::Model).into_iter().flat_map(|_| self.records.keys());
        let others = first.into_iter().flat_map(move |_| self.listed(kind));
        let ids = models
            .copied()
            .chain(others)
            .filter(move |id| first.is_some_and(|first| id.as_bytes().starts_with(&first)));
        ids.filter(move |id| self.is_of(kind, *id) && id.to_string().starts_with(text))
    }

    /// A thing with its names.
    fn given(&self, id: Digest) -> Option<(u64, Digest, NameSource<'_>)> {
        let names = &self.get(&id)?.names;
        Some((names.created_ms(), id, NameSource::Given(names)))
    }

    /// Whether users know something of this kind by this id.
    fn is_of(&self, kind: RecordKind, id: Digest) -> bool {
        if kind != RecordKind::Model {
            return self.body(&id).is_some_and(|body| body.kind() == kind);
        }
        let parent = self.job(&id).and_then(|job| job.spec.parent);
        parent.is_some_and(|parent| self.kept(parent).any(|model| model == id))
    }

    /// The fits that a training keeps and that are there.
    fn kept(&self, training: Digest) -> impl Iterator<Item = Digest> {
        let spec = self.training(&training).map(|training| &training.spec);
        let models = spec
            .into_iter()
            .flat_map(move |spec| (0..spec.models.len()).map(move |m| spec.model_id(training, m)));
        models.filter(|model| self.job(model).is_some_and(|job| job.result().is_some()))
    }

    /// At most so many things of a kind, newest first, from behind this one on. It costs by how many they are, not by how
    /// many there are.
    fn newest(&self, kind: RecordKind, after: Option<Cursor>, count: usize) -> Vec<Cursor> {
        let behind = |thing: &Cursor| after.is_none_or(|after| age(thing) > age(&after));
        let listed = if kind == RecordKind::Model { RecordKind::Training } else { kind };
        // Models have the age of their training, so those of a moment are sorted among themselves.
        let since = Reverse(after.map_or(u64::MAX, |after| after.created_ms));
        let id = after.filter(|_| kind != RecordKind::Model).map_or(Digest::MIN, |after| after.id);
        let from = self.by_kind.range((listed, since, id)..).take_while(|(kind, _, _)| *kind == listed);
        let mut found: Vec<Cursor> = Vec::new();
        let mut sorted = 0;
        for &(_, Reverse(created_ms), id) in from {
            if found.last().is_some_and(|last| last.created_ms != created_ms) {
                found[sorted..].sort_by_key(age);
                sorted = found.len();
                if sorted >= count {
                    break;
                }
            }
            if kind == RecordKind::Model {
                found.extend(self.kept(id).map(|id| Cursor { created_ms, id }).filter(behind));
            } else {
                found.extend(Some(Cursor { created_ms, id }).filter(behind));
                if found.len() >= count {
                    break;
                }
            }
        }
        found[sorted..].sort_by_key(age);
        found.truncate(count);
        found
    }

    /// The same of those that have this text in a name. All names are looked through.
    fn search(&self, kind: RecordKind, text: &str, after: Option<Cursor>, count: usize) -> Vec<Cursor> {
        let text = text.to_lowercase();
        let things = self.of_kind(kind).into_iter().filter(|(.., name)| name.contains(&text));
        let things = things.map(|(created_ms, id, _)| Cursor { created_ms, id });
        let mut found: Vec<Cursor> =
            things.filter(|thing| after.is_none_or(|after| age(thing) > age(&after))).collect();
        found.sort_unstable_by_key(age);
        found.truncate(count);
        found
    }

    /// What is listed under a kind, newest first.
    fn listed(&self, kind: RecordKind) -> impl Iterator<Item = Digest> {
        let from = (kind, Reverse(u64::MAX), Digest::MIN);
        self.by_kind.range(from..).take_while(move |(k, _, _)| *k == kind).map(|(_, _, id)| *id)
    }

    /// Everything of a kind, newest first.
    pub(super) fn of_kind(&self, kind: RecordKind) -> Vec<(u64, Digest, NameSource<'_>)> {
        let listed = if kind == RecordKind::Model { RecordKind::Training } else { kind };
        let things = self.listed(listed);
        if kind == RecordKind::Model {
            self.models(things)
        } else {
            things.filter_map(|id| self.given(id)).collect()
        }
    }

    /// The fits that these trainings keep, as soon as they are there. A model is named after its training and its kind.
    fn models(&self, trainings: impl Iterator<Item = Digest>) -> Vec<(u64, Digest, NameSource<'_>)> {
        let mut models = Vec::new();
        for id in trainings {
            let (Some(record), Some(training)) = (self.get(&id), self.training(&id)) else { continue };
            for (m, name) in training.spec.model_names().into_iter().enumerate() {
                let job = training.spec.model_id(id, m);
                if self.job(&job).is_some_and(|job| job.result().is_some()) {
                    models.push((record.names.created_ms(), job, NameSource::Model(&record.names, name)));
                }
            }
        }
        models
    }
}

/// What lists are sorted by.
fn age(thing: &Cursor) -> (Reverse<u64>, Digest) {
    (Reverse(thing.created_ms), thing.id)
}

/// The names of something.
pub(super) enum NameSource<'a> {
    Given(&'a Names),
    Model(&'a Names, String),
}

impl NameSource<'_> {
    /// When it was given this name; none if it was not.
    fn get(&self, text: &str) -> Option<u64> {
        match self {
            Self::Given(names) => names.assigned_at(text),
            Self::Model(names, model) => {
                let training = text.strip_suffix(model.as_str())?.strip_suffix('/')?;
                names.assigned_at(training)
            }
        }
    }

    /// Whether this, in small letters, is in a name.
    fn contains(&self, text: &str) -> bool {
        match self {
            Self::Given(names) => names.all().any(|name| name.to_lowercase().contains(text)),
            Self::Model(names, model) => {
                let whole = |training: &str| format!("{training}/{model}").to_lowercase();
                names.all().any(|training| whole(training).contains(text))
            }
        }
    }
}
