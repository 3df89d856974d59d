//! The columns that a request may have for other versions of a deployment, and that the answering one ignores.
//!
//! They are those of the canary, the shadow and a loading version. Clients may still send them after a trial has been
//! withdrawn or rolled back, so the columns of later registered versions count too. The registry outlasts a restart and
//! is the same for all workers, which a worker's memory of past trials is not.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use dml_compute::table::NameIndex;
use dml_core::{
    Digest,
    ledger::{Actor, Item, Key, Namespace, Query, Selector},
};
use dml_net_client::link::Link;
use dml_net_protocol::{
    ledger::{Consistency, ReadRequest},
    problem::Problem,
};
use serde::Deserialize;
use tokio::{
    sync::{Semaphore, watch},
    time::{Instant, sleep, timeout_at},
};

use super::routes::ServedVersion;

/// The number of a registered model's newest versions that are considered.
const MAX_VERSIONS: usize = 16;

/// The time after a change of a deployment's versions for which its requests wait for their columns.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

const RETRY_DELAY: Duration = Duration::from_secs(2);

/// An input in a version's stored contract.
#[derive(Deserialize)]
struct Column {
    name: String,
    #[serde(default)]
    is_unused: bool,
}

/// The difference between the inputs of a version and those of another.
#[derive(PartialEq)]
struct ColumnChange {
    added: Vec<String>,
    dropped: Vec<String>,
}

/// The columns that one version ignores.
#[derive(Default)]
#[doc(hidden)]
pub struct TrialColumns(Vec<ColumnChange>);

impl TrialColumns {
    /// Returns those among the columns of a request.
    pub fn among<'a>(&self, names: &[&'a str]) -> BTreeSet<&'a str> {
        let index = NameIndex::new(names.iter().copied());
        // Without a dropped column, an added one may be its new name. Ignoring it would predict a missing value.
        let is_safe = |change: &&ColumnChange| change.dropped.iter().all(|name| index.find(name).is_some());
        let added = self.0.iter().filter(is_safe).flat_map(|change| &change.added);
        added.filter_map(|name| Some(names[index.find(name)?])).collect()
    }

    /// Adds the columns of `other` that are neither the version's `own` nor `excluded`.
    fn add(&mut self, own: &[Column], other: &[Column], excluded: &[Column]) {
        let known = NameIndex::new(own.iter().chain(excluded).map(|column| column.name.as_str()));
        let kept = NameIndex::new(other.iter().map(|column| column.name.as_str()));
        let added = other.iter().filter(|column| known.find(&column.name).is_none());
        let dropped = own.iter().filter(|column| !column.is_unused && kept.find(&column.name).is_none());
        let change = ColumnChange {
            added: added.map(|column| column.name.clone()).collect(),
            dropped: dropped.map(|column| column.name.clone()).collect(),
        };
        // A version without named columns takes all by position.
        if !own.is_empty() && !change.added.is_empty() && !self.0.contains(&change) {
            self.0.push(change);
        }
    }
}

/// The [`TrialColumns`] of a deployment's versions that have any, by content ID.
#[derive(Clone, Default)]
#[doc(hidden)]
pub struct RouteColumns(Arc<BTreeMap<Digest, TrialColumns>>);

impl RouteColumns {
    pub fn of(&self, version: &ServedVersion) -> Option<&TrialColumns> {
        self.0.get(&version.slot.file.content)
    }
}

/// Finds [`RouteColumns`] in the background, so that requests need no db node.
#[derive(Clone)]
pub(super) struct ColumnLookup {
    /// The columns, and `true` once they are no longer those of the previous lookup.
    found: watch::Receiver<(RouteColumns, bool)>,
    deadline: Instant,
}

impl ColumnLookup {
    /// Starts a lookup for `versions`, of which the serving one is the first. It ends when it is dropped.
    pub(super) fn start(
        link: Link,
        permits: Arc<Semaphore>,
        versions: Vec<Arc<ServedVersion>>,
        previous: Option<&Self>,
    ) -> Self {
        let previous = previous.map(|previous| previous.found.borrow().0.clone());
        let (sender, found) = watch::channel((previous.unwrap_or_default(), false));
        tokio::spawn(async move {
            let look_up = async {
                loop {
                    let permit = permits.acquire().await;
                    match find(&link, &versions).await {
                        Ok(columns) => break columns,
                        Err(error) => {
                            tracing::debug!(%error, "failed to read the columns of deployed versions")
                        }
                    }
                    drop(permit);
                    sleep(RETRY_DELAY).await;
                }
            };
            tokio::select! {
                columns = look_up => drop(sender.send_replace((columns, true))),
                () = sender.closed() => {}
            }
        });
        Self { found, deadline: Instant::now() + LOOKUP_TIMEOUT }
    }

    pub(super) async fn columns(&self) -> RouteColumns {
        let (columns, is_current) = self.found.borrow().clone();
        if is_current {
            return columns;
        }
        let mut found = self.found.clone();
        let current = async { Some(found.wait_for(|(_, is_current)| *is_current).await.ok()?.0.clone()) };
        timeout_at(self.deadline, current).await.ok().flatten().unwrap_or(columns)
    }
}

async fn find(link: &Link, versions: &[Arc<ServedVersion>]) -> Result<RouteColumns, Problem> {
    let Some(deployment) = versions.first().map(|version| &version.deployment) else {
        return Ok(RouteColumns::default());
    };
    let mut items = Vec::new();
    for version in versions {
        let model = &version.slot.file.version;
        let query = Query::Get { key: model.key(deployment), selector: Selector::Number(model.number) };
        let item = read(link, deployment, query).await?.pop();
        items.push(item.ok_or_else(|| Problem::unavailable(format!("the db node does not know {model}")))?);
    }
    // A model that is deployed without a registered name gets that of the deployment.
    let default_name = Key::parse(Namespace::Model, deployment.name(), deployment.owner()).ok();
    let mut names: BTreeSet<Key> = items.iter().map(|item| item.key.clone()).collect();
    names.extend(default_name);
    let mut registered = Vec::new();
    for key in names {
        let query = Query::Versions { key, before: None, limit: MAX_VERSIONS };
        registered.extend(read(link, deployment, query).await?);
    }
    registered.retain(|other| items.iter().any(|item| is_later(other, item)));
    if registered.is_empty() && versions.len() == 1 {
        return Ok(RouteColumns::default());
    }

    let mut deployed = Vec::new();
    for (version, item) in versions.iter().zip(&items) {
        deployed.push(match stored_columns(item) {
            Some(columns) => columns,
            None => loaded_columns(version).await.unwrap_or_default(),
        });
    }
    let mut found = BTreeMap::new();
    for ((version, item), own) in versions.iter().zip(&items).zip(&deployed) {
        let mut columns = TrialColumns::default();
        // A trial must still fail on a column that it drops, as it would after its promotion.
        for trial in &deployed[1..] {
            columns.add(own, trial, &deployed[0]);
        }
        for later in registered.iter().filter(|other| is_later(other, item)).filter_map(stored_columns) {
            columns.add(own, &later, &[]);
        }
        if !columns.0.is_empty() {
            found.insert(version.slot.file.content, columns);
        }
    }
    Ok(RouteColumns(Arc::new(found)))
}

fn is_later(item: &Item, than: &Item) -> bool {
    if item.key == than.key {
        item.version.number > than.version.number
    } else {
        item.version.created_ms > than.version.created_ms
    }
}

/// Returns nothing for a name or a version that does not exist.
async fn read(link: &Link, deployment: &Key, query: Query) -> Result<Vec<Item>, Problem> {
    let actor = Actor::new(deployment.owner(), "", false);
    let response =
        link.read_ledger(&ReadRequest { actor, query, consistency: Consistency::Available }).await?;
    Ok(response.listing.map(|listing| listing.items).unwrap_or_default())
}

/// Returns the columns of a version's stored contract. A very wide model has none.
fn stored_columns(item: &Item) -> Option<Vec<Column>> {
    #[derive(Deserialize)]
    struct Details {
        contract_1: Contract,
    }
    #[derive(Deserialize)]
    struct Contract {
        columns: Vec<Column>,
    }
    Some(serde_json::from_str::<Details>(&item.version.details).ok()?.contract_1.columns)
}

async fn loaded_columns(version: &ServedVersion) -> Option<Vec<Column>> {
    let model = version.slot.load().await.ok()?;
    let columns = model.signature().table?.columns.iter();
    Some(columns.map(|column| Column { name: column.name.clone(), is_unused: !column.required }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_that_may_be_a_new_name_is_ignored_only_beside_the_old_one() {
        let columns = |names: [&str; 2]| names.map(|name| Column { name: name.into(), is_unused: false });
        let mut ignored = TrialColumns::default();
        ignored.add(&columns(["x", "size"]), &columns(["X", "area"]), &[]);
        assert_eq!(ignored.among(&["x", "size", "Area", "typo"]), BTreeSet::from(["Area"]));
        assert!(ignored.among(&["x", "area"]).is_empty());
    }
}
