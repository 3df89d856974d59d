//! Feature levels: one number that says which formats and procedures a node understands.
//!
//! A change that an earlier node would misread gets a [`Feature`] at a new level. Three mechanisms keep it from such nodes:
//!
//! - A worker refuses a request for the feature while it knows of a node below that level.
//! - The ledger commits a barrier before it holds anything of a new level. See [`Ledger::level`](crate::ledger::Ledger::level).
//! - A job states its level among its [`Requirements`](crate::Requirements). No earlier worker gets it, and no earlier db
//!   node gets a replica of its resource.

use core::fmt;

use serde::{Deserialize, Serialize};

/// The formats and procedures that a node understands. Each level includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(transparent)]
pub struct FeatureLevel(u32);

impl FeatureLevel {
    /// The level of release 0.1.0.
    pub const FIRST: Self = Self(1);

    /// The level of release 0.2.0, which is the last whose nodes and formats do not state one.
    pub const UNSTATED: Self = Self(2);

    /// The level of this program.
    pub const CURRENT: Self = Self(5);

    /// Creates a level from its number.
    pub const fn new(number: u32) -> Self {
        Self(number)
    }

    /// Returns the level's number.
    pub const fn number(self) -> u32 {
        self.0
    }

    /// Returns the level as a message or a requirement states it.
    pub fn stated(self) -> Option<Self> {
        (self > Self::UNSTATED).then_some(self)
    }
}

impl fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A capability that nodes below some [`FeatureLevel`] lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Feature {
    /// Trainings and studies with recipe 2.
    Recipe2,
    /// Trainings and studies with recipe 3.
    Recipe3,
    /// Tables in a bucket.
    ObjectStorage,
    /// Descriptions and tags of resources.
    Annotations,
    /// Restoring records and the ledger's items as they were stored.
    Restore,
    /// Trainings and models that store the formats of their training file.
    InputFormats,
    /// Deployments that refuse a version with another signature.
    StrictInputs,
    /// The notes of tasks and of workflow steps in the ledger.
    StoredNotes,
    /// Tasks whose input has a limit on failed rows, or rows that could not be read.
    TaskInput2,
    /// Datasets and tasks without rows.
    EmptyTables,
    /// The workflow steps `check` and `compare`.
    CheckAndCompare,
    /// Reruns, and the record of a workflow's finished intervals.
    Reruns,
    /// Records that drop replaced metadata, overridden edits and old removed names.
    CompactedNames,
    /// Names in the ledger with more than 64 aliases.
    ManyAliases,
    /// The local dates of a run's interval.
    LocalDates,
    /// Feature sets of format 2, which has revised SQL functions.
    FeatureSet2,
    /// Appending to streams, whose segments an earlier node would list as datasets.
    Segments,
    /// Reading streams.
    Streams,
    /// The cleanup of expired runs, and pruning.
    Retention,
    /// Tokens that can only query some deployments.
    DeploymentTokens,
    /// Private datasets, trainings, studies and predictions.
    Isolation,
    /// The counts of a workflow's outcomes.
    RunOutcomes,
    /// Owners' quotas, and their shares of the ledger.
    Quotas,
    /// Imported tree models, and the declared target of an ONNX model.
    ImportedModels,
    /// Prediction logs, shadow versions, sticky canaries, and the steps and triggers that use them.
    Monitoring,
    /// Outcomes that name the time of their query.
    OutcomeTimes,
    /// Imported models with a positive class or a threshold.
    DecisionRules,
    /// The triggers `decay` and `trial`, and the steps and arguments that keep a deployment current.
    Retraining,
    /// Trainings and studies with recipe 4, and their model files.
    Recipe4,
    /// Forecasts, and their model files.
    Forecasts,
    /// Trainings and studies with recipe 5.
    Recipe5,
    /// Workers that assist with each other's fits, and fits that keep their rows on disk.
    Assistance,
    /// The files that command steps read and write.
    StepFiles,
    /// The errors of deployed forecasters on actual values, and the retraining of forecasters.
    Actuals,
    /// Paused promotions, and trained models with the default output of another library.
    KeptContracts,
    /// Models and steps whose Python code is stored in the cluster.
    PythonCode,
}

impl Feature {
    /// Returns the first level that has the feature.
    pub const fn level(self) -> FeatureLevel {
        match self {
            Self::Recipe2 | Self::ObjectStorage | Self::Annotations | Self::Segments => FeatureLevel(2),
            Self::Restore
            | Self::Recipe3
            | Self::InputFormats
            | Self::StrictInputs
            | Self::StoredNotes
            | Self::EmptyTables
            | Self::CheckAndCompare
            | Self::Reruns
            | Self::Streams
            | Self::Retention
            | Self::CompactedNames
            | Self::ManyAliases
            | Self::LocalDates
            | Self::FeatureSet2
            | Self::DeploymentTokens
            | Self::Isolation
            | Self::RunOutcomes
            | Self::Quotas
            | Self::ImportedModels
            | Self::Monitoring
            | Self::TaskInput2 => FeatureLevel(3),
            Self::OutcomeTimes | Self::DecisionRules | Self::Retraining | Self::Recipe4 | Self::Forecasts => {
                FeatureLevel(4)
            }
            Self::Recipe5
            | Self::Assistance
            | Self::StepFiles
            | Self::KeptContracts
            | Self::PythonCode
            | Self::Actuals => FeatureLevel(5),
        }
    }
}

impl fmt::Display for Feature {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Recipe2 => "recipe 2 and its options",
            Self::Recipe3 => "recipe 3 and its options",
            Self::Recipe4 => "recipe 4 and its options",
            Self::Assistance => "fits on several workers or on disk",
            Self::StepFiles => "files as inputs and outputs of steps",
            Self::Recipe5 => "recipe 5 and its options",
            Self::Forecasts => "forecasts",
            Self::Actuals => "actual values and retraining for forecasters",
            Self::PythonCode => "Python models and stored code",
            Self::KeptContracts => "paused promotions and default outputs of trained models",
            Self::ObjectStorage => "tables in an object store",
            Self::Annotations => "descriptions and tags",
            Self::Restore => "restores from snapshots",
            Self::InputFormats => "models with input formats",
            Self::StrictInputs => "strict inputs",
            Self::DeploymentTokens => "deployment tokens",
            Self::Reruns => "reruns",
            Self::Segments | Self::Streams => "the audit trail and other streams",
            Self::Retention => "cleanup and pruning",
            Self::CompactedNames => "compacted names",
            Self::ManyAliases => "more than 64 aliases",
            Self::Isolation => "isolated owners",
            Self::RunOutcomes => "counts of the outcomes of runs",
            Self::ImportedModels => "imported tree models and declared targets",
            Self::Quotas => "quotas",
            Self::Monitoring => "prediction logs, shadow versions and sticky canaries",
            Self::OutcomeTimes => "outcomes with times",
            Self::DecisionRules => "decision rules of imported models",
            Self::Retraining => "automatic retraining and its steps",
            Self::LocalDates => "local dates of runs",
            Self::FeatureSet2 => "feature sets with the current SQL functions",
            Self::StoredNotes => "notes of tasks and steps",
            Self::CheckAndCompare => "check and compare steps",
            Self::EmptyTables => "tables without rows",
            Self::TaskInput2 => "limits on the failed rows of a task",
        })
    }
}
