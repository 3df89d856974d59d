//! The state that an owner's tracking log amounts to. It is a CRDT: rows may be applied in any order, and repeatedly.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::LazyLock,
};

use dml_net_protocol::tracking::{ARTIFACT_SCHEME, Pair, TRAININGS_EXPERIMENT};

use super::change::{Change, Kind, Origin, Point, StoredFile, Subject, UsedDataset};

pub(crate) const DEFAULT_EXPERIMENT: &str = "0";

/// The start of the tag that shows a parameter's other value, if concurrent requests have logged two.
const CONFLICT_TAG: &str = "dml.conflict.";

/// The memory of an entry of an [`Entity`], without its texts.
const ENTRY_BYTES: usize = 100;

/// The memory of an [`Entity`] without entries, and the further memory of the first nodes of its maps.
const ENTITY_BYTES: usize = 640;
const FIRST_NODES_BYTES: usize = 3072;

/// A value with the order of its change. Of two, the greater is the later.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ordered<T> {
    order: i64,
    pub(crate) value: T,
}

impl<T: Ord> Ordered<T> {
    fn keep_later(&mut self, order: i64, value: T) {
        let other = Self { order, value };
        if other > *self {
            *self = other;
        }
    }
}

/// The state of one subject.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Entity {
    /// The first creation. A subject without one has changes whose creation is on unreachable db nodes.
    origin: Option<Ordered<Box<Origin>>>,
    pub(crate) name: Ordered<String>,
    pub(crate) description: Ordered<String>,
    pub(crate) status: Ordered<String>,
    pub(crate) end_time: Ordered<Option<i64>>,
    pub(crate) update_time: i64,
    deletion_time: Ordered<Option<i64>>,
    tags: BTreeMap<String, Ordered<Option<String>>>,
    /// The first value of each parameter.
    params: BTreeMap<String, Ordered<String>>,
    conflicting_params: BTreeSet<(String, String)>,
    /// The latest point of each metric, and for a logged model of each dataset. Only the log has the others.
    pub(crate) metrics: BTreeMap<String, Vec<Point>>,
    /// The times in the log of the first and the last row with points.
    pub(crate) point_times: Option<(i64, i64)>,
    /// The first use of each dataset, by name and digest.
    datasets: BTreeMap<(String, String), Ordered<Box<UsedDataset>>>,
    pub(crate) model_inputs: BTreeSet<String>,
    /// The steps and IDs of logged models.
    pub(crate) model_outputs: BTreeSet<(i64, String)>,
    files: BTreeMap<String, Ordered<Option<StoredFile>>>,
    pub(crate) is_purged: bool,
    /// The sum of [`Self::entry_bytes`].
    bytes: usize,
}

impl Entity {
    /// Creates an entity that is not in the log.
    pub(crate) fn of(changes: impl IntoIterator<Item = Change>) -> Self {
        let mut entity = Self::default();
        changes.into_iter().for_each(|change| entity.apply(0, 0, change));
        entity
    }

    fn apply(&mut self, order: i64, row_time: i64, change: Change) {
        if self.is_purged {
            return;
        }
        match change {
            Change::Create(value) => {
                let new = Ordered { order, value };
                self.origin = self.origin.take().into_iter().chain([new]).min();
            }
            Change::Name(name) => self.name.keep_later(order, name),
            Change::Description(text) => self.description.keep_later(order, text),
            Change::Status(status) => self.status.keep_later(order, status),
            Change::EndTime(time) => self.end_time.keep_later(order, Some(time)),
            Change::UpdateTime(time) => self.update_time = self.update_time.max(time),
            Change::DeletionTime(time) => self.deletion_time.keep_later(order, time),
            Change::Tag(key, value) => self.tags.entry(key).or_default().keep_later(order, value),
            Change::Param(key, value) => self.add_param(key, Ordered { order, value }),
            Change::Point(key, point) => self.add_point(key, point, row_time),
            Change::Dataset(value) => {
                let key = (value.name.clone(), value.digest.clone());
                let new = Ordered { order, value };
                if self.datasets.get(&key).is_none_or(|known| new < *known) {
                    self.datasets.insert(key, new);
                }
            }
            Change::ModelInput(id) => drop(self.model_inputs.insert(id)),
            Change::ModelOutput(id, step) => drop(self.model_outputs.insert((step, id))),
            Change::File(path, file) => self.files.entry(path).or_default().keep_later(order, file),
            Change::Purge => *self = Self { is_purged: true, ..Self::default() },
        }
    }

    fn add_param(&mut self, key: String, mut other: Ordered<String>) {
        let Some(first) = self.params.get_mut(&key) else { return drop(self.params.insert(key, other)) };
        if other < *first {
            std::mem::swap(first, &mut other);
        }
        self.conflicting_params.insert((key.clone(), other.value));
        self.conflicting_params.remove(&(key, first.value.clone()));
    }

    fn add_point(&mut self, key: String, point: Point, row_time: i64) {
        fn dataset(point: &Point) -> Option<(&str, &str)> {
            point.source.as_ref().map(|source| (&*source.dataset_name, &*source.dataset_digest))
        }
        let (first, last) = self.point_times.unwrap_or((row_time, row_time));
        self.point_times = Some((first.min(row_time), last.max(row_time)));
        let latest = self.metrics.entry(key).or_insert_with(|| Vec::with_capacity(1));
        match latest.binary_search_by(|known| dataset(known).cmp(&dataset(&point))) {
            Ok(at) if point.recency() <= latest[at].recency() => {}
            Ok(at) => latest[at] = point,
            Err(at) => latest.insert(at, point),
        }
    }

    pub(crate) fn origin(&self) -> &Origin {
        static UNKNOWN: LazyLock<Origin> = LazyLock::new(Origin::default);
        self.origin.as_ref().map_or(&*UNKNOWN, |origin| &origin.value)
    }

    pub(crate) fn tag(&self, key: &str) -> Option<&str> {
        self.tags.get(key)?.value.as_deref()
    }

    pub(crate) fn tags(&self) -> Vec<Pair> {
        let set = self.tags.iter().filter_map(|(key, tag)| Some(Pair::new(key, tag.value.as_ref()?)));
        let conflicts = BTreeMap::from_iter(self.conflicting_params.iter().cloned());
        set.chain(conflicts.into_iter().map(|(key, value)| Pair::new(format!("{CONFLICT_TAG}{key}"), value)))
            .collect()
    }

    pub(crate) fn param(&self, key: &str) -> Option<&str> {
        self.params.get(key).map(|param| param.value.as_str())
    }

    pub(crate) fn params(&self) -> Vec<Pair> {
        self.params.iter().map(|(key, param)| Pair::new(key, &param.value)).collect()
    }

    pub(crate) fn datasets(&self) -> impl Iterator<Item = &UsedDataset> {
        self.datasets.values().map(|dataset| &*dataset.value)
    }

    pub(crate) fn file(&self, path: &str) -> Option<StoredFile> {
        self.files.get(path)?.value
    }

    /// Returns the artifacts below a directory, or below the empty path, with their paths from there.
    pub(crate) fn files_in(&self, directory: &str) -> impl Iterator<Item = (&str, StoredFile)> + use<'_> {
        let prefix = if directory.is_empty() { String::new() } else { format!("{directory}/") };
        let from = self.files.range(prefix.clone()..);
        let below = from.map_while(move |(path, file)| Some((path.strip_prefix(&prefix)?, file.value)));
        below.filter_map(|(path, file)| Some((path, file?)))
    }

    /// Returns `true` if a change would take another entry, beyond those that [`Self::entries`] counts.
    pub(crate) fn grows_by(&self, change: &Change) -> bool {
        match change {
            Change::Tag(key, _) => !self.tags.contains_key(key),
            Change::Param(key, _) => !self.params.contains_key(key),
            Change::Point(key, point) => point.source.is_some() || !self.metrics.contains_key(key),
            Change::File(path, _) => !self.files.contains_key(path),
            Change::Dataset(_) | Change::ModelInput(_) | Change::ModelOutput(..) => true,
            Change::Create(_)
            | Change::Name(_)
            | Change::Description(_)
            | Change::Status(_)
            | Change::EndTime(_)
            | Change::UpdateTime(_)
            | Change::DeletionTime(_)
            | Change::Purge => false,
        }
    }

    /// Returns `true` if a change may take more memory, beyond that of a short text.
    pub(crate) fn needs_memory_for(&self, change: &Change) -> bool {
        if let Change::Tag(key, Some(value)) = change
            && let Some(known) = self.tag(key)
        {
            return value.len() > known.len();
        }
        matches!(change, Change::Create(_) | Change::Tag(_, Some(_))) || self.grows_by(change)
    }

    /// Estimates the memory of this entity, in bytes.
    pub(crate) fn memory(&self) -> u64 {
        let Origin { artifacts, user, model_type, source_run, .. } = self.origin();
        let texts = [&self.name.value, &self.description.value, artifacts, user, model_type, source_run];
        let bytes = self.bytes + texts.into_iter().map(String::len).sum::<usize>();
        let nodes = if self.is_purged { 0 } else { FIRST_NODES_BYTES };
        // The allocator rounds sizes up, and the nodes of a B-tree are partly empty.
        (ENTITY_BYTES + nodes + bytes + bytes / 3) as u64
    }

    /// Returns roughly the memory of the entry that a change applies to, or 0 if there is none.
    fn entry_bytes(&self, change: &Change) -> usize {
        let text_bytes = match change {
            Change::Tag(key, _) => {
                self.tags.contains_key(key).then(|| key.len() + self.tag(key).map_or(0, str::len))
            }
            Change::Param(key, _) => self.param(key).map(|value| key.len() + value.len()),
            Change::Point(key, _) => {
                self.metrics.get(key).map(|latest| key.len() + (latest.len() - 1) * 3 * ENTRY_BYTES)
            }
            Change::Dataset(dataset) => self
                .datasets
                .get(&(dataset.name.clone(), dataset.digest.clone()))
                .map(|known| known.value.bytes()),
            Change::ModelInput(id) => self.model_inputs.get(id).map(String::len),
            Change::ModelOutput(id, step) => {
                self.model_outputs.contains(&(*step, id.clone())).then_some(id.len())
            }
            Change::File(path, _) => self.files.contains_key(path).then_some(path.len()),
            Change::Create(_)
            | Change::Name(_)
            | Change::Description(_)
            | Change::Status(_)
            | Change::EndTime(_)
            | Change::UpdateTime(_)
            | Change::DeletionTime(_)
            | Change::Purge => None,
        };
        text_bytes.map_or(0, |bytes| bytes + ENTRY_BYTES)
    }

    /// Returns the number of tags, parameters, metrics, artifacts, inputs and outputs, including removed ones.
    pub(crate) fn entries(&self) -> usize {
        let links = self.datasets.len() + self.model_inputs.len() + self.model_outputs.len();
        self.tags.len() + self.params.len() + self.metrics.len() + self.files.len() + links
    }
}

#[derive(Debug, PartialEq)]
pub(crate) struct State {
    entities: BTreeMap<Subject, Box<Entity>>,
    /// The number of entities that are not purged.
    pub(crate) count: usize,
    /// Roughly the memory of their entries.
    pub(crate) bytes: usize,
    /// The sum of [`Entity::memory`].
    pub(crate) memory: u64,
}

impl Default for State {
    fn default() -> Self {
        let builtin =
            [(DEFAULT_EXPERIMENT, "Default"), (TRAININGS_EXPERIMENT, "DML trainings")].map(|(id, name)| {
                let origin = Origin { artifacts: format!("{ARTIFACT_SCHEME}{id}"), ..Origin::default() };
                let entity = Entity::of([Change::Create(origin.into()), Change::Name(name.into())]);
                (Kind::Experiment.of(id), Box::new(entity))
            });
        let memory = builtin.iter().map(|(_, entity)| entity.memory()).sum();
        Self { count: builtin.len(), bytes: 0, memory, entities: builtin.into() }
    }
}

impl State {
    pub(crate) fn apply(&mut self, subject: Subject, order: i64, row_time: i64, changes: Vec<Change>) {
        let entity = self.entities.entry(subject).or_insert_with(|| {
            self.count += 1;
            self.memory += Entity::default().memory();
            Box::default()
        });
        let was_purged = entity.is_purged;
        self.bytes -= entity.bytes;
        self.memory -= entity.memory();
        for change in changes {
            entity.bytes -= entity.entry_bytes(&change);
            entity.apply(order, row_time, change.clone());
            entity.bytes += entity.entry_bytes(&change);
        }
        self.bytes += entity.bytes;
        self.memory += entity.memory();
        self.count -= usize::from(entity.is_purged && !was_purged);
    }

    /// Returns a subject that has been created, and not purged.
    pub(crate) fn get(&self, subject: &Subject) -> Option<&Entity> {
        self.known(subject).filter(|entity| entity.origin.is_some())
    }

    /// Returns a subject that has any change.
    pub(crate) fn known(&self, subject: &Subject) -> Option<&Entity> {
        self.entities.get(subject).map(Box::as_ref)
    }

    pub(crate) fn all_known(&self) -> impl Iterator<Item = (&Subject, &Entity)> {
        self.entities.iter().map(|(subject, entity)| (subject, entity.as_ref()))
    }

    /// Returns the IDs and states of the subjects of one kind, including deleted ones.
    pub(crate) fn all(&self, kind: Kind) -> impl Iterator<Item = (&str, &Entity)> {
        let of_kind = self.entities.range(kind.of("")..).take_while(move |(subject, _)| subject.kind == kind);
        of_kind
            .filter(|(_, entity)| entity.origin.is_some())
            .map(|(subject, entity)| (&*subject.id, &**entity))
    }

    /// Returns the time at which a subject was deleted, alone or with its experiment.
    pub(crate) fn deletion_time(&self, kind: Kind, entity: &Entity) -> Option<i64> {
        let own = &entity.deletion_time;
        let experiment = self.get(&Kind::Experiment.of(&entity.origin().experiment));
        match experiment.map(|experiment| &experiment.deletion_time) {
            // Restoring an experiment restores all its runs, but not a model that was deleted by itself.
            Some(inherited) if kind == Kind::Run => own.max(inherited).value,
            Some(inherited) => own.value.or(own.max(inherited).value),
            None => own.value,
        }
    }

    pub(crate) fn is_deleted(&self, kind: Kind, entity: &Entity) -> bool {
        self.deletion_time(kind, entity).is_some()
    }

    pub(crate) fn lifecycle_stage(&self, kind: Kind, entity: &Entity) -> &'static str {
        if self.is_deleted(kind, entity) { "deleted" } else { "active" }
    }
}
