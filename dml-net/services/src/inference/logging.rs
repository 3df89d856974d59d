//! The entries of an online request in its deployment's prediction log.

use std::sync::Arc;

use arrow_array::StringArray;
use dml_net_protocol::random::random;
use dml_net_worker::serving::{LoggedRows, OnlineRoute, PredictionLog, Predictions, Queries, request_ids};

use super::Target;

/// How one request is logged. By default, it is not.
#[derive(Clone, Default)]
pub(super) struct Logging {
    pub(super) log: Option<Arc<PredictionLog>>,
    pub(super) id_column: Option<Arc<str>>,
    id_prefix: Option<Arc<str>>,
}

impl Logging {
    pub(super) fn of(route: &OnlineRoute) -> Self {
        let generates_ids = route.log.is_some() && route.id_column.is_none();
        // The letter keeps the readers of tables from taking an ID for a number.
        let id_prefix = generates_ids.then(|| format!("p{:016x}{:04x}", random(), random() as u16).into());
        Self { log: route.log.clone(), id_column: route.id_column.clone(), id_prefix }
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
        self.logging.id_prefix.as_deref()
    }

    /// Removes the IDs from decoded queries. Returns `None` unless they are logged.
    pub(super) fn begin_log(&self, queries: &mut Queries) -> Option<PendingEntries> {
        let given = self.logging.id_column.as_ref().and_then(|_| request_ids::take(queries));
        self.logging.log.as_ref()?;
        let ids = self.id_prefix().map(|prefix| request_ids::generate(prefix, queries.count())).or(given);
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
