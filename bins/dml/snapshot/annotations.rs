//! The part of a snapshot that holds descriptions and tags. Those of files and registered models are saved with their
//! versions instead.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use dml_core::Digest;
use dml_net::{
    Client, ClientError,
    view::{Annotated, AnnotationChange, Annotations, Collection},
};
use serde::{Deserialize, Serialize};

use super::versioned::read_versioned;
use crate::{atomic_file::save, error::CliError, listing::fetch_all};

/// The format version that is written, and the newest that can be read.
const FORMAT: u64 = 1;

/// The collections that are saved, each with `true` if its items have owners.
const COLLECTIONS: [(Collection, bool); 6] = [
    (Collection::Datasets, false),
    (Collection::Trainings, false),
    (Collection::Studies, false),
    (Collection::Models, false),
    (Collection::Deployments, true),
    (Collection::Workflows, true),
];

/// The annotations by collection, and then by ID or `OWNER:NAME`.
type Saved = BTreeMap<Collection, BTreeMap<String, Annotations>>;

#[derive(Serialize, Deserialize)]
struct AnnotationList {
    format: u64,
    annotations: Saved,
}

/// The fields that identify an item of any collection.
#[derive(Deserialize)]
#[serde(untagged)]
enum Item {
    Record { id: Digest },
    Owned { owner: String, name: String },
}

impl Item {
    fn key(&self) -> String {
        match self {
            Self::Record { id } => id.to_string(),
            Self::Owned { owner, name } => format!("{owner}:{}", name.rsplit(':').next().unwrap_or_default()),
        }
    }
}

fn list_path(directory: &Path) -> PathBuf {
    directory.join("annotations.json")
}

fn read(directory: &Path) -> Result<Saved, CliError> {
    let list: Option<AnnotationList> =
        read_versioned(&list_path(directory), FORMAT, "descriptions and tags")?;
    Ok(list.map(|list| list.annotations).unwrap_or_default())
}

/// Adds the annotations to a snapshot. Those of resources that the cluster no longer lists are removed only if they are
/// records and `prunes_records` is set, or if they belong to one of `pruned_owners`.
pub(super) async fn create(
    client: &Client,
    directory: &Path,
    prunes_records: bool,
    pruned_owners: &BTreeSet<String>,
) -> Result<(), CliError> {
    let mut annotations = read(directory)?;
    let had_any = !annotations.is_empty();
    for (collection, has_owners) in COLLECTIONS {
        let items = match list(client, collection, has_owners).await {
            // The nodes have no ledger or no quorum, which the other parts of the snapshot have reported.
            Err(_) if has_owners => continue,
            items => items?,
        };
        let saved = annotations.entry(collection).or_default();
        saved.retain(|key, _| {
            !key.split_once(':').map_or(prunes_records, |(owner, _)| pruned_owners.contains(owner))
        });
        saved.extend(items.into_iter().map(|item| (item.key(), item.annotations)));
        saved.retain(|_, annotations| !annotations.is_empty());
    }
    annotations.retain(|_, saved| !saved.is_empty());
    if had_any || !annotations.is_empty() {
        let list = AnnotationList { format: FORMAT, annotations };
        save(
            &list_path(directory),
            &serde_json::to_vec_pretty(&list).expect("collections serialize as strings"),
        )?;
    }
    Ok(())
}

async fn list(
    client: &Client,
    collection: Collection,
    has_owners: bool,
) -> Result<Vec<Annotated<Item>>, CliError> {
    fetch_all(async |paging| {
        let mut parameters = vec![("limit", "1000")];
        parameters.extend(paging.cursor.as_deref().map(|cursor| ("cursor", cursor)));
        parameters.extend(has_owners.then_some(("all_owners", "true")));
        client.annotated_page(collection, &parameters).await
    })
    .await
}

/// Annotates the restored resources that have no description or tags yet. `ids` maps saved IDs to restored ones.
pub(super) async fn restore(
    client: &Client,
    directory: &Path,
    ids: &BTreeMap<Digest, Digest>,
) -> Result<(), CliError> {
    for (collection, saved) in read(directory)? {
        for (key, annotations) in saved {
            let id = key.parse().ok().and_then(|id: Digest| ids.get(&id)).map_or(key, Digest::to_string);
            match client.annotations(collection, &id).await {
                Ok(current) if current.is_empty() => {
                    client.annotate(collection, &id, &AnnotationChange::from(annotations)).await?;
                }
                Ok(_) => {}
                // The resource was not restored, which has been reported.
                Err(ClientError::Problem(problem)) if problem.status == 404 => {}
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}
