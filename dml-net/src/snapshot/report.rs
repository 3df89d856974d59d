//! The outcomes of saving, verifying and restoring.

use std::fmt::{self, Display};

use dml_core::{Body, ledger::SavedState};
use dml_net_client::ClientError;
use dml_net_protocol::{
    backup::{LEVEL, LedgerExport, SavedResource},
    format::counted,
};
use serde::{Deserialize, Serialize};

/// The reason why a snapshot could not be saved, verified or restored.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// A request to the cluster failed.
    #[error(transparent)]
    Cluster(#[from] ClientError),
    /// The directory or the bucket cannot be used.
    #[error("{0}")]
    Storage(String),
    /// There is no snapshot at this place.
    #[error("there is no snapshot at {0}")]
    NotFound(String),
    /// The snapshot or the cluster needs another version of DML.
    #[error("{0}")]
    Version(String),
    /// Files are missing or corrupt. Each entry describes one.
    #[error("the snapshot is damaged: {}", .0.join("; "))]
    Damaged(Vec<String>),
    /// An item conflicts with the cluster's state.
    #[error("{0}")]
    Conflict(String),
    /// An item to restore is not in the snapshot, or its name is ambiguous.
    #[error("{0}")]
    Selection(String),
    /// Everything else was done, but the report has omissions.
    #[error("{} left out: {}", counted(.0.omissions.len() as u64, "item"), join(&.0.omissions))]
    Incomplete(Box<Report>),
}

fn join(omissions: &[Omission]) -> String {
    omissions.iter().map(Omission::to_string).collect::<Vec<_>>().join("; ")
}

impl SnapshotError {
    pub(super) fn damaged(file: impl Display, defect: impl Display) -> Self {
        Self::Damaged(vec![format!("{file} {defect}")])
    }

    pub(super) fn is_not_found(&self) -> bool {
        matches!(self, Self::Cluster(ClientError::Problem(problem)) if problem.status == 404)
    }

    pub(super) fn is_outage(&self) -> bool {
        matches!(self, Self::Cluster(error) if error.is_outage())
    }

    /// Returns `true` if the following items would fail in the same way.
    fn is_fatal(&self) -> bool {
        match self {
            Self::Cluster(ClientError::Problem(problem)) if problem.status == 401 => true,
            Self::Cluster(error) => error.is_outage(),
            Self::Storage(_)
            | Self::NotFound(_)
            | Self::Version(_)
            | Self::Selection(_)
            | Self::Incomplete(_) => true,
            Self::Damaged(_) | Self::Conflict(_) => false,
        }
    }
}

/// Fails unless an export comes from a cluster that stores the same types as this program.
pub(super) fn of_this_release(export: Option<LedgerExport>) -> Result<LedgerExport, SnapshotError> {
    export.filter(|export| export.level == LEVEL).ok_or_else(|| {
        SnapshotError::Version("the cluster runs another version: use the dml of that version".into())
    })
}

/// Converts "not found" to `None`.
pub(super) fn found<T>(result: Result<T, impl Into<SnapshotError>>) -> Result<Option<T>, SnapshotError> {
    match result.map_err(Into::into) {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

/// Something that a snapshot or a restore left out.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Omission {
    /// Its type, such as `dataset`, `version` or `workflow`.
    pub kind: String,
    /// Its name or ID.
    pub name: String,
    /// The reason.
    pub reason: String,
}

impl Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.kind, self.name, self.reason)
    }
}

/// The result of saving, verifying or restoring a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Report {
    /// The numbers of items.
    #[serde(flatten)]
    pub counts: Counts,
    /// The omitted items. Empty except in [`SnapshotError::Incomplete`].
    pub omissions: Vec<Omission>,
    /// Remarks for the user.
    pub notes: Vec<String>,
    /// The db nodes that were unreachable while saving.
    pub silent_db_nodes: Vec<String>,
}

impl Report {
    pub(super) fn omit(&mut self, kind: &str, name: impl Display, reason: impl Display) {
        self.omissions.push(Omission {
            kind: kind.into(),
            name: name.to_string(),
            reason: reason.to_string(),
        });
    }

    /// Records the failure of one item as an omission, unless it must end the whole operation.
    pub(super) fn tolerate<T>(
        &mut self,
        kind: &str,
        name: impl Display,
        result: Result<T, SnapshotError>,
    ) -> Result<Option<T>, SnapshotError> {
        match result {
            Err(error) if !error.is_fatal() => {
                self.omit(kind, name, error);
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    pub(super) fn into_result(self) -> Result<Self, SnapshotError> {
        if self.omissions.is_empty() { Ok(self) } else { Err(SnapshotError::Incomplete(Box::new(self))) }
    }
}

/// The number of items of each type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Counts {
    /// Datasets.
    pub datasets: u64,
    /// Trainings.
    pub trainings: u64,
    /// The finished models of those.
    pub models: u64,
    /// Studies.
    pub studies: u64,
    /// Batch predictions.
    pub predictions: u64,
    /// Tokens.
    pub tokens: u64,
    /// Revoked certificates.
    pub revocations: u64,
    /// Versions of files and registered models.
    pub versions: u64,
    /// Deployments.
    pub deployments: u64,
    /// Tasks.
    pub tasks: u64,
    /// Applied workflows.
    pub workflows: u64,
    /// Runs of workflows.
    pub runs: u64,
    /// Tracked runs.
    pub tracked_runs: u64,
    /// Artifacts of tracked runs, logged models and registered versions.
    pub artifacts: u64,
}

impl Counts {
    pub(super) fn add_resource(&mut self, resource: &SavedResource) {
        self.models += resource.models().count() as u64;
        match &resource.root.body {
            Some(Body::Dataset(_)) => self.datasets += 1,
            Some(Body::Training(_)) => self.trainings += 1,
            Some(Body::Study(_)) => self.studies += 1,
            Some(Body::Job(_)) => self.predictions += 1,
            Some(Body::Token(_)) => self.tokens += 1,
            Some(Body::Revocation(revocation)) => self.revocations += u64::from(!revocation.is_isolation()),
            None => {}
        }
    }

    pub(super) fn add_item(&mut self, state: &SavedState) {
        if let SavedState::Versions(_, versions) = state {
            self.versions += versions.len() as u64;
        }
        self.deployments += u64::from(matches!(state, SavedState::Deployment(_)));
        self.tasks += u64::from(matches!(state, SavedState::Task(_)));
        self.workflows +=
            u64::from(matches!(state, SavedState::Workflow(workflow) if workflow.applied.is_some()));
        self.runs += u64::from(matches!(state, SavedState::Run(_)));
    }
}

impl Display for Counts {
    /// Lists all counts other than that of the models.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}", counted(self.datasets, "dataset"), counted(self.trainings, "training"))?;
        let optional = [
            (self.studies, "study", ""),
            (self.predictions, "batch prediction", ""),
            (self.versions, "version", " of files and registered models"),
            (self.deployments, "deployment", ""),
            (self.tasks, "task", ""),
            (self.workflows, "workflow", ""),
            (self.runs, "run", ""),
            (self.tracked_runs, "tracked run", ""),
            (self.artifacts, "artifact", ""),
            (self.tokens, "token", ""),
            (self.revocations, "revocation", ""),
        ];
        let mut present = optional.into_iter().filter(|(count, ..)| *count > 0);
        present.try_for_each(|(count, noun, suffix)| write!(f, ", {}{suffix}", counted(count, noun)))
    }
}
