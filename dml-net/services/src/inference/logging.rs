//! The entries of an online request in its deployment's prediction log.

use std::sync::{Arc, OnceLock};

use arrow_array::StringArray;
use dml_core::Note;
use dml_net_protocol::random::random;
use dml_net_worker::serving::{LoggedRows, OnlineRoute, PredictionLog, Predictions, Queries, request_ids};

use super::Target;

/// The limit on a request's own ID, which each of its queries repeats.
const MAX_REQUEST_ID_BYTES: usize = 128;

/// The IDs of a request's queries in a log without an ID column.
struct GeneratedIds {
    prefix: String,
    /// The client's ID for the request, which replaces the prefix.
    requested: OnceLock<String>,
}

impl GeneratedIds {
    fn new() -> Self {
        // The letter keeps the readers of tables from taking an ID for a number.
        Self { prefix: format!("p{:016x}{:04x}", random(), random() as u16), requested: OnceLock::new() }
    }

    fn generate(&self, count: usize) -> StringArray {
        match self.requested.get() {
            Some(id) if count == 1 => StringArray::from(vec![id.as_str()]),
            requested => request_ids::generate(requested.unwrap_or(&self.prefix), count),
        }
    }
}

/// How one request is logged. By default, it is not.
#[derive(Clone, Default)]
pub(super) struct Logging {
    pub(super) log: Option<Arc<PredictionLog>>,
    pub(super) id_column: Option<Arc<str>>,
    generated: Option<Arc<GeneratedIds>>,
}

impl Logging {
    pub(super) fn of(route: &OnlineRoute) -> Self {
        let generates_ids = route.log.is_some() && route.id_column.is_none();
        let generated = generates_ids.then(|| Arc::new(GeneratedIds::new()));
        Self { log: route.log.clone(), id_column: route.id_column.clone(), generated }
    }
}

/// Queries that will be logged if their request succeeds.
pub(super) struct PendingEntries {
    ids: Option<StringArray>,
    queries: Queries,
}

impl PendingEntries {
    /// Keeps the entries whose flag is set, which are those of `queries`.
    pub(super) fn select(self, mask: &[bool], queries: Queries) -> Self {
        let ids = self
            .ids
            .map(|ids| ids.iter().zip(mask).filter_map(|(id, is_kept)| is_kept.then_some(id)).collect());
        Self { ids, queries }
    }
}

impl Target {
    /// Returns the common start of the IDs that are generated for this request's queries, if there are any.
    pub fn id_prefix(&self) -> Option<&str> {
        let ids = self.logging.generated.as_ref()?;
        ids.requested.get().is_none().then_some(ids.prefix.as_str())
    }

    /// Logs a single query under its request's `id`, and several under `ID-N`. Fills in an absent `id`.
    /// Call it while decoding. It does nothing unless IDs are generated.
    pub fn identify_request(&self, id: &mut Option<String>, queries: usize, notes: &mut Vec<Note>) {
        let Some(ids) = &self.logging.generated else { return };
        match id.as_deref().filter(|id| !id.trim().is_empty()) {
            Some(given) if given.len() > MAX_REQUEST_ID_BYTES => {
                let message = format!(
                    "the request's id has more than {MAX_REQUEST_ID_BYTES} bytes, so its Nth query is logged as {}-N",
                    ids.prefix
                );
                notes.push(Note::warning("missing-id", message));
            }
            Some(given) => {
                ids.requested.get_or_init(|| given.to_owned());
            }
            None if queries == 1 => *id = Some(format!("{}-1", ids.prefix)),
            None => *id = Some(ids.prefix.clone()),
        }
    }

    /// Removes the IDs from decoded queries. Returns `None` unless they are logged.
    pub(super) fn begin_log(&self, queries: &mut Queries) -> Option<PendingEntries> {
        let given = self.logging.id_column.as_ref().and_then(|_| request_ids::take(queries));
        self.logging.log.as_ref()?;
        let ids = self.logging.generated.as_ref().map(|ids| ids.generate(queries.count())).or(given);
        Some(PendingEntries { ids, queries: queries.clone() })
    }

    pub(super) fn log(
        &self,
        pending: Option<PendingEntries>,
        predictions: &Predictions,
    ) -> Option<LoggedRows> {
        let PendingEntries { ids, queries } = pending?;
        let version = &self.served.as_ref()?.slot.file.version;
        self.logging.log.as_ref()?.append(version, &self.pipeline, ids, &queries, predictions)
    }
}
