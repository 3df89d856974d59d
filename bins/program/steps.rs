//! Options for the steps of workflows.

use std::path::PathBuf;

use dml_core::ledger::check_owner;
use dml_net::workflows::{AllowedPrograms, Connections, WorkflowOptions};

/// The connections and programs that a worker's steps may use, and the number of steps that it runs at once.
#[derive(Debug, clap::Args)]
pub struct StepArgs {
    /// Let workflow steps use the databases, buckets and HTTP services in this TOML file
    #[arg(long, value_name = "FILE", env = "DML_CONNECTIONS", hide_env_values = true)]
    connections: Option<PathBuf>,
    /// Let workflow steps and Python models run these programs, such as python3 or NAME=PATH, with this process's privileges [default: none]
    #[arg(
        long,
        value_name = "PROGRAM,…",
        env = "DML_ALLOW_EXEC",
        hide_env_values = true,
        value_delimiter = ','
    )]
    allow_exec: Vec<String>,
    /// Let only the workflows of these owners run the programs of --allow-exec [default: all owners]
    #[arg(long, value_name = "OWNER,…", env = "DML_EXEC_OWNERS", hide_env_values = true, value_delimiter = ',', value_parser = parse_owner)]
    exec_owners: Vec<String>,
    /// Run at most this many workflow steps at once on each worker [default: twice its slots for work units]
    #[arg(long, value_name = "N", env = "DML_STEP_SLOTS", hide_env_values = true, value_parser = clap::value_parser!(u16).range(..=1024))]
    step_slots: Option<u16>,
}

impl StepArgs {
    /// Returns a worker's options, or an error if programs share a name or the connections cannot be loaded.
    pub fn options(&self) -> Result<WorkflowOptions, String> {
        let mut options = WorkflowOptions::default();
        options.slots = self.step_slots.map(usize::from);
        options.programs = AllowedPrograms::new(self.allow_exec.iter().filter(|program| !program.is_empty()));
        if let Some(message) = options.programs.names().find_map(|name| options.programs.ambiguity(name)) {
            return Err(message);
        }
        if !self.exec_owners.is_empty() {
            options.programs = options.programs.only_for(&self.exec_owners);
        }
        if let Some(file) = &self.connections {
            options.connections = Connections::load(file).map_err(|error| error.to_string())?;
        }
        Ok(options)
    }

    /// Returns the flags that grant the same connections and programs, each with its value.
    pub fn permission_flags(&self) -> Vec<(&'static str, String)> {
        let connections = self.connections.as_ref().map(|file| ("--connections", file.display().to_string()));
        let programs = (!self.allow_exec.is_empty()).then(|| ("--allow-exec", self.allow_exec.join(",")));
        connections.into_iter().chain(programs).collect()
    }
}

fn parse_owner(text: &str) -> Result<String, String> {
    check_owner(text).map(|()| text.into()).map_err(|error| error.to_string())
}
