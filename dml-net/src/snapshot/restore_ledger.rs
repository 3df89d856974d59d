//! Restores the ledger's items. What the cluster has stays as it is, and two histories of one name are never mixed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use dml_core::{
    ledger::{Key, ModelVersion, Namespace, SavedItem, SavedState},
    workflow::{Run, RunState},
};
use dml_net_client::Client;
use dml_net_protocol::clock::now;
use tokio::time::{Instant, sleep};

use super::{
    files::{read_records, upload},
    index::{Index, describe, has_diverged},
    report::{Report, SnapshotError},
    store::Store,
    streams::{LogMoves, log_prefix},
    task_input,
};

/// The time for the workers to load the models of all restored deployments.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct LedgerRestore<'a> {
    store: &'a Store,
    client: &'a Client,
    index: &'a Index,
    existing: BTreeMap<Key, SavedState>,
    paused: bool,
    is_same_cluster: bool,
    /// The keys under which the cluster has something else than the snapshot.
    conflicts: BTreeSet<Key>,
    /// The deployments that have been added and should serve.
    deployments: Vec<String>,
}

impl<'a> LedgerRestore<'a> {
    pub(super) fn new(
        store: &'a Store,
        client: &'a Client,
        index: &'a Index,
        existing: Vec<SavedItem>,
        paused: bool,
        is_same_cluster: bool,
    ) -> Self {
        let existing = existing.into_iter().map(|item| (item.key, item.state)).collect();
        Self {
            store,
            client,
            index,
            existing,
            paused,
            is_same_cluster,
            conflicts: BTreeSet::new(),
            deployments: Vec::new(),
        }
    }

    pub(super) async fn restore(
        &mut self,
        namespaces: &[Namespace],
        report: &mut Report,
    ) -> Result<(), SnapshotError> {
        for namespace in namespaces {
            let mut items: Vec<_> =
                self.index.ledger.iter().filter(|item| item.key.namespace() == *namespace).collect();
            // A queued run would start at once if the running ones that it waits for were not there yet.
            items.sort_by_key(
                |item| matches!(&item.state, SavedState::Run(run) if run.state == RunState::Queued),
            );
            for (done, item) in items.iter().enumerate() {
                self.restore_item((*item).clone(), report).await?;
                self.store.progress(&format!("restoring {}s", namespace.name()), done + 1, items.len());
            }
        }
        Ok(())
    }

    async fn restore_item(&mut self, mut item: SavedItem, report: &mut Report) -> Result<(), SnapshotError> {
        let (kind, name) = describe(&item.key);
        if let Some(conflict) = self.conflict(&item) {
            report.omit(kind, name, conflict);
            self.conflicts.insert(item.key);
            return Ok(());
        }
        let existing = self.existing.get(&item.key);
        if existing.is_some_and(|existing| has_other_settings(existing, &item.state)) {
            let noun = item.key.namespace().name();
            report.notes.push(format!(
                "the {noun} {} differs from the snapshot, and stays as it is",
                item.key.relative_to("")
            ));
        }
        for alias in existing.map(|existing| missing_aliases(existing, &item.state)).unwrap_or_default() {
            report.omit(
                "alias",
                format!("{name}@{alias}"),
                "the cluster has its version without it: set it again",
            );
        }
        let is_cancelled =
            existing.is_none() && matches!(&item.state, SavedState::Run(run) if self.must_cancel(run));
        if is_cancelled {
            report.notes.push(format!(
                "the unfinished run {name} is restored as cancelled; `dml run retry` continues it"
            ));
        }
        if self.paused || is_cancelled {
            item.state.pause(now().as_millis() as u64);
        }
        let mut is_whole = true;
        for part in item.clone().into_parts() {
            let number = version_number(&part.state);
            if existing.is_none_or(|existing| number.is_some_and(|number| !has_version(existing, number))) {
                let label = number.map_or_else(|| name.clone(), |number| format!("{name}@{number}"));
                is_whole &= report.tolerate(kind, label, self.import(part).await)?.is_some();
            }
        }
        if is_whole {
            report.counts.add_item(&item.state);
            if existing.is_none()
                && matches!(&item.state, SavedState::Deployment(saved) if saved.serving.is_some())
            {
                self.deployments.push(name);
            }
        }
        Ok(())
    }

    /// Returns the reason why an item cannot be added to this cluster, if there is one.
    fn conflict(&self, item: &SavedItem) -> Option<String> {
        let other_model = |model: &ModelVersion| {
            self.conflicts
                .contains(&model.key(&item.key))
                .then(|| format!("{model} is another model in this cluster"))
        };
        match (&item.state, self.existing.get(&item.key)) {
            (SavedState::Versions(_, saved), Some(SavedState::Versions(_, current))) => {
                has_diverged(current, saved)
                    .then(|| "the cluster has other versions under this name: purge it first".into())
            }
            (SavedState::Workflow(saved), Some(SavedState::Workflow(current))) => {
                let mut shared =
                    saved.versions.iter().filter_map(|old| Some((old, current.version(old.number)?)));
                let differs = shared.any(|(old, new)| old.definition != new.definition);
                differs.then(|| "the cluster has another workflow under this name: remove it first".into())
            }
            (SavedState::Deployment(saved), _) => saved.models().chain(&saved.history).find_map(other_model),
            (SavedState::Task(saved), None) => other_model(&saved.model),
            (SavedState::Run(saved), None) => self
                .conflicts
                .iter()
                .any(|key| is_workflow_of(key, saved))
                .then(|| "its workflow was not restored".into()),
            _ => None,
        }
    }

    /// Returns `true` if an unfinished run may not go on by itself. The original went on after the snapshot.
    fn must_cancel(&self, run: &Run) -> bool {
        let could_repeat = |item: &SavedItem| {
            let SavedState::Workflow(workflow) = &item.state else { return false };
            let version = workflow.version(run.request.version).filter(|_| is_workflow_of(&item.key, run));
            let mut steps = version.into_iter().flat_map(|version| &version.definition.steps).zip(&run.steps);
            steps.any(|(definition, step)| definition.at_most_once && !step.state.is_final())
        };
        !run.state.is_final()
            && (self.paused || self.is_same_cluster || self.index.ledger.iter().any(could_repeat))
    }

    async fn import(&self, mut part: SavedItem) -> Result<(), SnapshotError> {
        let input_id =
            if let SavedState::Task(task) = &part.state { task.input.map(|input| input.id) } else { None };
        for content in part.state.contents_mut() {
            let records = self.index.contents.get(&content.id);
            let records = records.ok_or_else(|| SnapshotError::damaged("its content", "was not saved"))?;
            let mut resource = read_records(self.store, *records).await?;
            let mut rewritten = None;
            if input_id == Some(content.id) {
                let input = task_input::read(self.store, *records).await?;
                rewritten =
                    task_input::relink(self.client, &self.index.ledger, input, &mut resource, content)
                        .await?;
            }
            let restored =
                upload(self.store, self.client, &resource, Some(&part.key), rewritten.as_ref()).await?;
            content.id = restored.id;
            content.stamp = restored.stamp.unwrap_or(content.stamp);
        }
        Ok(self.client.import_item(&part).await?)
    }

    /// Returns where the saved logs go. Call it after the deployments are restored.
    pub(super) async fn log_moves(&self, report: &mut Report) -> Result<LogMoves, SnapshotError> {
        let mut moves = LogMoves::default();
        for SavedItem { key, state, .. } in &self.index.ledger {
            let (SavedState::Deployment(saved), Some(SavedState::Deployment(current))) =
                (state, self.existing.get(key))
            else {
                continue;
            };
            let Some(from) = saved.log.as_ref().map(|log| log_prefix(key, log)) else { continue };
            let to = current.log.as_ref().map(|log| log_prefix(key, log));
            if to.is_none()
                && self
                    .index
                    .segments
                    .select(self.store, std::slice::from_ref(&from))
                    .await?
                    .iter()
                    .next()
                    .is_some()
            {
                let reason = "that deployment now has none: turn logging on, and restore again";
                report.omit("prediction log", describe(key).1, reason);
            }
            if to.as_ref() != Some(&from) {
                moves.0.insert(from, to.filter(|_| !self.conflicts.contains(key)));
            }
        }
        Ok(moves)
    }

    /// Waits until the restored deployments serve.
    pub(super) async fn wait_for_deployments(&self, report: &mut Report) -> Result<(), SnapshotError> {
        let deadline = Instant::now() + LOAD_TIMEOUT;
        for (done, name) in self.deployments.iter().enumerate() {
            self.store.progress("loading deployed models", done, self.deployments.len());
            while !self.is_serving(name).await? {
                if Instant::now() > deadline {
                    report.omit(
                        "deployment",
                        name,
                        "it exists, but no worker has loaded its model: see `dml logs`",
                    );
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }

    async fn is_serving(&self, name: &str) -> Result<bool, SnapshotError> {
        let deployment = self.client.deployment(name, Duration::ZERO).await?;
        Ok(deployment.assignments.iter().any(|worker| worker.loaded))
    }
}

pub(super) fn is_workflow_of(key: &Key, run: &Run) -> bool {
    key.namespace() == Namespace::Workflow && key.owner() == run.key.owner() && key.name() == run.workflow
}

/// Returns the number of the version in a part of a file, a registered model or a workflow.
fn version_number(part: &SavedState) -> Option<u64> {
    if let SavedState::Workflow(workflow) = part {
        return workflow.versions.first().map(|version| version.number);
    }
    let SavedState::Versions(_, versions) = part else { return None };
    versions.first().map(|version| version.number)
}

fn has_version(state: &SavedState, number: u64) -> bool {
    if let SavedState::Versions(_, versions) = state {
        return versions.binary_search_by_key(&number, |version| version.number).is_ok();
    }
    matches!(state, SavedState::Workflow(workflow) if workflow.version(number).is_some())
}

/// Returns the saved aliases that a restore does not bring back, because they come with a version that exists already.
fn missing_aliases<'a>(current: &SavedState, saved: &'a SavedState) -> Vec<&'a String> {
    let (SavedState::Versions(header, _), SavedState::Versions(saved, _)) = (current, saved) else {
        return Vec::new();
    };
    let absent = saved.aliases.iter().filter(|(name, _)| !header.aliases.contains_key(*name));
    absent.filter_map(|(name, alias)| has_version(current, alias.version?).then_some(name)).collect()
}

/// Returns `true` if a name, an alias or a deployment selects another version than in the snapshot, or has other readers.
fn has_other_settings(current: &SavedState, saved: &SavedState) -> bool {
    match (current, saved) {
        (SavedState::Versions(current, _), SavedState::Versions(saved, _)) => {
            let has_moved =
                |(name, version)| current.aliases.get(name).is_some_and(|alias| alias.version != version);
            current.last_number > saved.last_number
                || current.readers != saved.readers
                || saved.aliases.iter().map(|(name, alias)| (name, alias.version)).any(has_moved)
        }
        (SavedState::Deployment(current), SavedState::Deployment(saved)) => {
            !current.models().eq(saved.models())
        }
        (SavedState::Workflow(current), SavedState::Workflow(saved)) => {
            (current.applied, current.is_paused) != (saved.applied, saved.is_paused)
        }
        (SavedState::Quota(current), SavedState::Quota(saved)) => current != saved,
        _ => false,
    }
}
