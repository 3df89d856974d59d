//! A deployment's settings for its prediction log, and the changes that come with a rollout.

use alloc::{boxed::Box, string::String, vec::Vec};
use core::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

use super::{Deployment, InvalidInput};

const DAY_SECONDS: u64 = 86_400;
const RETENTION_SECONDS: RangeInclusive<u64> = 1..=3650 * DAY_SECONDS;

/// The limit on the names of all columns in one setting.
const MAX_COLUMN_BYTES: usize = 1024;

/// The settings of a prediction log. They remain while logging is off, so that the log can still be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogSettings {
    /// The time at which the log was created. It separates the logs of successive deployments with the same name.
    pub epoch: u64,
    /// Set while queries are logged.
    pub enabled: bool,
    /// The column that identifies a query. Without one, IDs are generated.
    pub id_column: Option<String>,
    /// The share of the IDs that are logged, in parts per million.
    pub sample_ppm: u32,
    /// The time for which new rows are kept.
    pub retention_seconds: u64,
    /// The input columns that are not logged.
    pub exclude: Vec<String>,
}

impl LogSettings {
    /// The value of [`Self::sample_ppm`] that logs every query.
    pub const FULL_SAMPLE: u32 = 1_000_000;

    fn new(epoch: u64) -> Self {
        Self {
            epoch,
            enabled: true,
            id_column: None,
            sample_ppm: Self::FULL_SAMPLE,
            retention_seconds: 30 * DAY_SECONDS,
            exclude: Vec::new(),
        }
    }
}

/// The monitoring options of a rollout. `None` keeps a setting, and an empty column name removes it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MonitoringChange {
    /// Roll the version out as the [`Deployment::shadow`].
    pub shadow: bool,
    /// The new [`Deployment::sticky`].
    pub sticky: Option<String>,
    /// The new [`LogSettings::enabled`].
    pub log: Option<bool>,
    /// The new [`LogSettings::id_column`].
    pub id_column: Option<String>,
    /// The new [`LogSettings::sample_ppm`].
    pub sample_ppm: Option<u32>,
    /// The new [`LogSettings::retention_seconds`].
    pub retention_seconds: Option<u64>,
    /// The new [`LogSettings::exclude`].
    pub exclude: Option<Vec<String>>,
    /// Refuse the rollout unless this version, as `NAME@NUMBER`, serves, and the new one is its canary or its shadow.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub champion: Option<String>,
}

impl MonitoringChange {
    pub(super) fn check(&self) -> Result<(), InvalidInput> {
        if self.sample_ppm.is_some_and(|ppm| !(1..=LogSettings::FULL_SAMPLE).contains(&ppm)) {
            return Err(InvalidInput::LogSample);
        }
        if self.retention_seconds.is_some_and(|seconds| !RETENTION_SECONDS.contains(&seconds)) {
            return Err(InvalidInput::LogRetention);
        }
        let names =
            self.exclude.iter().flatten().chain(&self.sticky).chain(&self.id_column).chain(&self.champion);
        if names.map(|name| name.len().max(1)).sum::<usize>() > MAX_COLUMN_BYTES {
            return Err(InvalidInput::ColumnNames);
        }
        Ok(())
    }

    /// Changes the settings of a deployment.
    #[doc(hidden)]
    pub fn apply(&self, deployment: &mut Deployment, time_ms: u64) {
        if let Some(column) = &self.sticky {
            deployment.sticky = (!column.is_empty()).then(|| column.clone());
        }
        if self.log == Some(true) && deployment.log.is_none() {
            deployment.log = Some(Box::new(LogSettings::new(time_ms)));
        }
        let Some(log) = &mut deployment.log else { return };
        log.enabled = self.log.unwrap_or(log.enabled);
        log.sample_ppm = self.sample_ppm.unwrap_or(log.sample_ppm);
        log.retention_seconds = self.retention_seconds.unwrap_or(log.retention_seconds);
        if let Some(column) = &self.id_column {
            log.id_column = (!column.is_empty()).then(|| column.clone());
        }
        if let Some(columns) = &self.exclude {
            log.exclude = columns.iter().filter(|name| !name.is_empty()).cloned().collect();
        }
    }
}
