//! Snapshots of releases 0.1.0 and 0.2.0. They hold tables, model files and the API's views instead of stored records.

mod contents;
mod from_index;
mod ledger;
mod records;
mod resources;

use std::fs;

use dml_core::ledger::Actor;
use dml_net_client::Client;

use self::contents::Contents;
use super::{
    index::Index,
    report::{Report, SnapshotError, found, of_this_release},
    store::{Store, if_present, with_file},
};

/// The directory to which a snapshot of this format moves when a later one is saved in its place.
const ASIDE: &str = "format-1";

pub(super) async fn verify(store: &Store) -> Result<Report, SnapshotError> {
    let contents = Contents::read(store).await?;
    let files = contents.data_files();
    let mut damage = Vec::new();
    for (done, file) in files.iter().enumerate() {
        store.progress("verifying", done, files.len());
        match file.check().await {
            Err(SnapshotError::Damaged(files)) => damage.extend(files),
            result => result?,
        }
    }
    match damage.is_empty() {
        true => Ok(Report { counts: contents.counts(), ..Report::default() }),
        false => Err(SnapshotError::Damaged(damage)),
    }
}

pub(super) async fn restore(store: &Store, client: &Client, paused: bool) -> Result<Report, SnapshotError> {
    let mut contents = Contents::read(store).await?;
    let Actor { owner, is_admin, .. } = of_this_release(found(client.export_ledger(true).await)?)?.actor;
    if !is_admin {
        contents.keep_only_models();
    }
    let mut report = Report::default();
    let limits = "a snapshot of format 1 has no tokens, runs, tasks, batch predictions, curves or importances, only \
                  the 20 best trials of a study, and only the latest name of each resource: if a resource had \
                  several, check what the others refer to";
    report.notes.push(limits.into());
    replay(&owner, store, client, &contents, paused, report).await
}

/// Restores a snapshot of the current format in the same way, which an owner may do without an administrator.
pub(super) async fn restore_for(
    owner: &str,
    store: &Store,
    client: &Client,
    index: Index,
    paused: bool,
    mut report: Report,
) -> Result<Report, SnapshotError> {
    let limits = "without an administrator, a restore keeps only the latest name of each dataset. Files and \
                  registered models get new authors, times and lineage, and are not shared. It leaves \
                  out runs, tasks, logs, drift baselines, and a deployment's history, log settings, shadow, sticky column and \
                  strict inputs. In a new cluster, take the next snapshot with --take-over";
    report.notes.push(limits.into());
    let contents = from_index::contents(store, index, owner, &mut report).await?;
    replay(owner, store, client, &contents, paused, report).await
}

async fn replay(
    owner: &str,
    store: &Store,
    client: &Client,
    contents: &Contents,
    paused: bool,
    mut report: Report,
) -> Result<Report, SnapshotError> {
    let owner = client.isolation().await?.is_isolated.then_some(owner);
    if owner.is_some() {
        let note = "this cluster is isolated, so the datasets, trainings and studies get new IDs, and are private to your owner";
        report.notes.push(note.into());
    }
    // Registered models come first, because they are what production uses.
    ledger::restore_versions(store, client, contents, &mut report).await?;
    ledger::restore_deployments(client, contents, &mut report).await?;
    let ids = resources::restore(store, client, contents, owner, &mut report).await?;
    // Workflows come last, so that restored files and aliases trigger no runs.
    ledger::restore_workflows(client, contents, paused, &mut report).await?;
    resources::restore_annotations(client, contents, &ids).await?;
    Ok(report)
}

/// Moves a snapshot of this format out of the way, so that no program mistakes it for the latest. Returns a note if it did.
pub(super) async fn set_aside(store: &Store) -> Result<Option<String>, SnapshotError> {
    let Some(directory) = store.as_directory() else { return Ok(None) };
    with_file(directory.into(), |directory| {
        if !directory.join("renamed.json").exists() {
            return Ok(None);
        }
        let aside = tempfile::Builder::new().prefix(&format!("{ASIDE}-")).tempdir_in(directory)?.keep();
        dml_store::private::restrict(&aside);
        // Both formats keep their models in the same directory.
        fs::create_dir(aside.join("models"))?;
        for model in if_present(fs::read_dir(directory.join("models")))?.into_iter().flatten() {
            let model = model?;
            let copy = aside.join("models").join(model.file_name());
            fs::hard_link(model.path(), &copy).or_else(|_| fs::copy(model.path(), &copy).map(drop))?;
        }
        let lists = ["deployments.json", "workflows.json", "annotations.json", "renamed.json"];
        for name in ["datasets", "trainings", "studies", "ledger"].into_iter().chain(lists) {
            if_present(fs::rename(directory.join(name), aside.join(name)))?;
        }
        Ok(Some(format!("the previous snapshot has an earlier format, and is now in {}", aside.display())))
    })
    .await
}
