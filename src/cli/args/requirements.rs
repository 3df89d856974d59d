//! Options that state what the work units of a job need from a worker.

use dml_net::view::NewRequirements;
use program::resources::{parse_label, parse_size};

const HEADING: &str = "Scheduling options";

#[derive(Debug, clap::Args)]
pub(crate) struct RequirementArgs {
    /// Run only on workers with this label (repeatable)
    #[arg(long, value_name = "LABEL", value_delimiter = ',', help_heading = HEADING, value_parser = parse_label)]
    require_label: Vec<String>,
    /// Occupy N slots with each work unit [default: 1]
    #[arg(long, value_name = "N", help_heading = HEADING, value_parser = clap::value_parser!(u32).range(1..=1024))]
    require_slots: Option<u32>,
    /// Reserve this much memory for each work unit, such as 2GiB [default: estimated]
    #[arg(long, value_name = "SIZE", help_heading = HEADING, value_parser = parse_size)]
    require_memory: Option<u64>,
}

impl RequirementArgs {
    pub(crate) fn requirements(&self) -> NewRequirements {
        let mut requirements = NewRequirements::default();
        requirements.labels.clone_from(&self.require_label);
        requirements.slots = self.require_slots;
        requirements.memory = self.require_memory;
        requirements
    }
}
