//! The part of a snapshot that holds the definitions of applied workflows. Runs are not saved.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use dml_net::{
    Client, ClientError,
    view::{NameQuery, NewWorkflow, WorkflowView},
};
use serde::{Deserialize, Serialize};

use super::{exists, versioned::read_versioned};
use crate::{atomic_file::save, connect::Session, console::counted, error::CliError, listing};

/// The format version that is written, and the newest that can be read.
const FORMAT: u64 = 1;

#[derive(Serialize, Deserialize)]
struct WorkflowList {
    format: u64,
    /// The workflows by `OWNER:NAME`.
    workflows: BTreeMap<String, SavedWorkflow>,
}

#[derive(Serialize, Deserialize)]
struct SavedWorkflow {
    /// The source of each version before the applied one, oldest first.
    earlier: Vec<String>,
    /// The source of the applied version.
    applied: String,
    paused: bool,
}

fn list_path(directory: &Path) -> PathBuf {
    directory.join("workflows.json")
}

fn read(directory: &Path) -> Result<BTreeMap<String, SavedWorkflow>, CliError> {
    let list: Option<WorkflowList> = read_versioned(&list_path(directory), FORMAT, "workflows")?;
    Ok(list.map(|list| list.workflows).unwrap_or_default())
}

/// Adds the applied workflows to a snapshot, and returns their number. With `prune`, removes those that the cluster no
/// longer has, if it lists anything of their owner or the owner is one of `pruned_owners`.
pub(super) async fn create(
    session: &Session<'_>,
    directory: &Path,
    prune: bool,
    pruned_owners: &BTreeSet<String>,
) -> Result<u64, CliError> {
    let client = &session.client;
    let mut query = NameQuery::default();
    query.limit = Some(1);
    match client.workflows(&query).await {
        // The nodes are of a version without workflows.
        Err(ClientError::Problem(problem))
            if problem.status == 404 || problem.code == "upgrade-incomplete" =>
        {
            return Ok(0);
        }
        Err(ClientError::Problem(problem)) if problem.status == 503 => {
            session
                .console
                .eprint("note: the ledger has no quorum, so the snapshot's workflows were not updated");
            return Ok(0);
        }
        outcome => drop(outcome?),
    }
    query.limit = Some(1000);
    query.all_owners = true;
    let views = listing::fetch_all(async |paging| {
        query.cursor = paging.cursor;
        client.workflows(&query).await
    });
    let views = views.await?;
    let mut workflows = read(directory)?;
    let had_workflows = !workflows.is_empty();
    // Only an administrator sees all owners, so an owner without any name here may still have some.
    let is_listed =
        |owner: &str| pruned_owners.contains(owner) || views.iter().any(|view| view.owner == owner);
    workflows.retain(|name, _| !(prune && name.split_once(':').is_some_and(|(owner, _)| is_listed(owner))));
    let mut count = 0;
    for view in &views {
        if let Some(saved) = fetch_definitions(client, view).await? {
            let name = view.name.rsplit(':').next().unwrap_or_default();
            workflows.insert(format!("{}:{name}", view.owner), saved);
            count += 1;
        }
    }
    if workflows.len() as u64 > count {
        let kept = counted(workflows.len() as u64 - count, "workflow");
        let remedy = if prune { "" } else { "; use --prune to remove them" };
        session.console.eprint(&format!("note: kept {kept} that this cluster does not list{remedy}"));
    }
    if had_workflows || count > 0 {
        let list = WorkflowList { format: FORMAT, workflows };
        save(&list_path(directory), &serde_json::to_vec_pretty(&list).expect("workflows have string keys"))?;
    }
    Ok(count)
}

/// Returns `None` if the workflow has never been applied, or has just been removed.
async fn fetch_definitions(client: &Client, view: &WorkflowView) -> Result<Option<SavedWorkflow>, CliError> {
    let Some(applied) = view.version else { return Ok(None) };
    let versions = listing::fetch_all(async |paging| {
        let mut query = NameQuery::default();
        query.cursor = paging.cursor;
        client.workflow_versions(&view.name, &query).await
    });
    let versions = match versions.await {
        Err(error) if error.is_not_found() => return Ok(None),
        versions => versions?,
    };
    let oldest_first = versions.into_iter().rev().filter(|version| version.version <= applied);
    let mut earlier: Vec<_> = oldest_first.map(|version| version.source).collect();
    Ok(earlier.pop().map(|applied| SavedWorkflow { earlier, applied, paused: view.paused }))
}

/// The outcome of restoring a snapshot's workflows.
#[derive(Default)]
pub(super) struct RestoredWorkflows {
    /// The number of the snapshot's workflows that the cluster now has.
    pub(super) count: u64,
    /// The workflows that could not be restored, or not completely.
    pub(super) failed: Vec<String>,
}

/// Applies those of a snapshot's workflows that the cluster lacks. Restore everything else first, so that restored
/// files and aliases trigger no runs.
pub(super) async fn restore(session: &Session<'_>, directory: &Path) -> Result<RestoredWorkflows, CliError> {
    let mut restored = RestoredWorkflows::default();
    for (name, saved) in read(directory)? {
        match restore_one(&session.client, &name, saved).await {
            Ok(()) => restored.count += 1,
            Err(error) if error.is_fatal() => return Err(error),
            Err(error) => {
                session.console.eprint(&format!("cannot restore the workflow {name}: {}", error.message()));
                restored.failed.push(name);
            }
        }
    }
    Ok(restored)
}

async fn restore_one(client: &Client, name: &str, saved: SavedWorkflow) -> Result<(), CliError> {
    if exists(client.workflow(name).await)? {
        return Ok(());
    }
    let (owner, own_name) = name.split_once(':').ok_or_else(|| CliError::input("its name has no owner"))?;
    let sources: Vec<_> = saved.earlier.into_iter().chain([saved.applied]).collect();
    // A definition decides which workflow it is applied to, so one with another name could replace an existing one.
    let definitions = sources.iter().filter_map(|source| dml_net::workflows::check(source).definition);
    if let Some(other) = definitions.map(|definition| definition.name).find(|other| other != own_name) {
        return Err(CliError::input(format!("one of its versions defines the workflow {other}")));
    }
    for source in sources {
        // The pause keeps the triggers of earlier versions from firing.
        let mut new = NewWorkflow::new(source);
        new.owner = Some(owner.into());
        new.paused = true;
        client.apply_workflow(&new).await?;
    }
    if !saved.paused {
        client.resume_workflow(name).await?;
    }
    Ok(())
}
