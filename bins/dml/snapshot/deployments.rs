//! The part of a snapshot that holds deployments. Their models are in the part that holds the [registry](super::ledger).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::Duration,
};

use dml_core::Digest;
use dml_net::{
    Client, ClientError,
    view::{DeploymentView, NameQuery, NewDeployment},
};
use serde::{Deserialize, Serialize};

use super::{exists, ledger, versioned::read_versioned};
use crate::{atomic_file::save, connect::Session, console::counted, deploy, error::CliError, registry};

/// The format version that is written, and the newest that can be read.
const FORMAT: u64 = 1;

#[derive(Serialize, Deserialize)]
struct DeploymentList {
    format: u64,
    /// The deployments by `OWNER:NAME`. Every name in the file has its owner, because another user may restore it.
    deployments: BTreeMap<String, SavedDeployment>,
}

#[derive(Serialize, Deserialize)]
struct SavedDeployment {
    serving: SavedVersion,
    canary: Option<SavedCanary>,
    /// The followed alias, as `OWNER:NAME@ALIAS`.
    follows: Option<String>,
    min_workers: u16,
}

#[derive(Serialize, Deserialize)]
struct SavedCanary {
    version: SavedVersion,
    percent: u8,
}

#[derive(Serialize, Deserialize)]
struct SavedVersion {
    /// `OWNER:NAME@NUMBER`.
    model: String,
    /// The model's digest. In another cluster, the same number may stand for another model.
    digest: Digest,
}

fn list_path(directory: &Path) -> PathBuf {
    directory.join("deployments.json")
}

fn read(directory: &Path) -> Result<BTreeMap<String, SavedDeployment>, CliError> {
    let list: Option<DeploymentList> = read_versioned(&list_path(directory), FORMAT, "deployments")?;
    Ok(list.map(|list| list.deployments).unwrap_or_default())
}

/// The deployments that the user may back up.
#[derive(Default)]
pub(super) struct CurrentDeployments {
    views: Vec<DeploymentView>,
    /// False if the cluster may have others.
    is_complete: bool,
}

pub(super) async fn fetch(client: &Client) -> Result<CurrentDeployments, ClientError> {
    match fetch_pages(client, false).await {
        // The nodes are of a version without deployments.
        Err(ClientError::Problem(problem))
            if problem.status == 404 || problem.code == "upgrade-incomplete" =>
        {
            Ok(CurrentDeployments::default())
        }
        Err(ClientError::Problem(problem)) if problem.status == 503 => {
            Ok(CurrentDeployments { views: fetch_pages(client, true).await?, is_complete: false })
        }
        views => Ok(CurrentDeployments { views: views?, is_complete: true }),
    }
}

async fn fetch_pages(client: &Client, stale: bool) -> Result<Vec<DeploymentView>, ClientError> {
    let mut query = NameQuery::default();
    query.limit = Some(1000);
    query.all_owners = true;
    query.stale = stale;
    let mut deployments = Vec::new();
    loop {
        let page = client.deployments(&query).await?;
        deployments.extend(page.items);
        if page.next_cursor.is_none() {
            return Ok(deployments);
        }
        query.cursor = page.next_cursor;
    }
}

/// Adds deployments to a snapshot that already has their models, and returns their number. Removes the other
/// deployments of `pruned_owners`.
pub(super) fn create(
    session: &Session<'_>,
    directory: &Path,
    current: &CurrentDeployments,
    pruned_owners: &BTreeSet<String>,
) -> Result<u64, CliError> {
    let mut deployments = read(directory)?;
    if current.views.is_empty() && deployments.is_empty() {
        return Ok(0);
    }
    let is_pruned = |name: &str| name.split_once(':').is_some_and(|(owner, _)| pruned_owners.contains(owner));
    deployments.retain(|name, _| !(current.is_complete && is_pruned(name)));
    let digests = ledger::model_digests(directory)?;
    let mut count = 0;
    for view in &current.views {
        match to_saved(view, &digests) {
            Some(saved) => {
                deployments.insert(qualified(view, &view.name), saved);
                count += 1;
            }
            None => {
                session.console.eprint(&format!("skipped the deployment {}: it serves no model", view.name))
            }
        }
    }
    if deployments.len() as u64 > count {
        let kept = counted(deployments.len() as u64 - count, "deployment");
        let remedy = if pruned_owners.is_empty() { "; use --prune to remove them" } else { "" };
        session.console.eprint(&format!("note: kept {kept} that this cluster does not list{remedy}"));
    }
    let list = DeploymentList { format: FORMAT, deployments };
    save(&list_path(directory), &serde_json::to_vec_pretty(&list).expect("deployments have string keys"))?;
    Ok(count)
}

/// Puts the owner of a deployment in front of one of its names. An owner is the only part before a colon.
fn qualified(view: &DeploymentView, name: &str) -> String {
    if name.contains(':') { name.into() } else { format!("{}:{name}", view.owner) }
}

fn to_saved(view: &DeploymentView, digests: &BTreeMap<String, Digest>) -> Option<SavedDeployment> {
    let version = |model: &str| {
        let model = qualified(view, model);
        Some(SavedVersion { digest: *digests.get(&model)?, model })
    };
    let canary = view.canary.as_ref();
    Some(SavedDeployment {
        serving: version(view.serving.as_ref().or(view.loading.as_ref())?)?,
        canary: canary.and_then(|canary| {
            Some(SavedCanary { version: version(&canary.model)?, percent: canary.percent })
        }),
        follows: view.follows.as_ref().map(|alias| qualified(view, alias)),
        min_workers: view.min_workers,
    })
}

/// The outcome of restoring a snapshot's deployments.
#[derive(Default)]
pub(super) struct RestoredDeployments {
    /// The number of the snapshot's deployments that the cluster now has.
    pub(super) count: u64,
    /// The deployments that could not be restored, or not completely.
    pub(super) failed: Vec<String>,
}

/// Deploys those of a snapshot's deployments that the cluster lacks. Restore the registry first.
pub(super) async fn restore(
    session: &Session<'_>,
    directory: &Path,
) -> Result<RestoredDeployments, CliError> {
    let mut restored = RestoredDeployments::default();
    for (name, saved) in read(directory)? {
        match restore_one(session, &name, &saved).await {
            Ok(()) => restored.count += 1,
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                session.console.eprint(&format!("cannot restore the deployment {name}: {}", error.message()));
                restored.failed.push(name);
            }
        }
    }
    Ok(restored)
}

async fn restore_one(session: &Session<'_>, name: &str, saved: &SavedDeployment) -> Result<(), CliError> {
    if exists(session.client.deployment(name, Duration::ZERO).await)? {
        return Ok(());
    }
    let canary = saved.canary.as_ref();
    for version in [&saved.serving].into_iter().chain(canary.map(|canary| &canary.version)) {
        if registry::version(session, &version.model).await?.digest != version.digest {
            return Err(CliError::failed(format!("{} is another model in this cluster", version.model)));
        }
    }
    // The serving version goes first, because the alias may point to a version that fails to load.
    let mut steps = vec![(&saved.serving.model, None)];
    steps.extend(saved.follows.as_ref().map(|alias| (alias, None)));
    steps.extend(canary.map(|canary| (&canary.version.model, Some(canary.percent))));
    for (model, percent) in steps {
        let mut new = NewDeployment::new(model);
        new.canary = percent;
        new.min_workers = Some(saved.min_workers);
        deploy::wait_for_rollout(session, session.client.deploy(name, &new).await?).await?;
    }
    Ok(())
}
