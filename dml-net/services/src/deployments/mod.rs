//! Deployments and their tasks.

mod bin_labels;
mod comparison;
mod differences;
mod drift;
mod join;
mod lifecycle;
mod lineage;
mod log_outputs;
mod log_settings;
mod log_survey;
mod log_table;
pub(crate) mod metrics;
mod outcomes;
mod positive_class;
mod quality;
mod quality_tally;
pub(crate) mod quality_trigger;
pub(crate) mod review;
pub(crate) mod status;
mod submission;
mod task_tables;
mod tasks;

use crate::Services;

/// Deploys models, and runs batch tasks on them.
pub struct Deployments<'a>(&'a Services);

impl Services {
    /// Returns the service for deployments.
    pub fn deployments(&self) -> Deployments<'_> {
        Deployments(self)
    }
}
