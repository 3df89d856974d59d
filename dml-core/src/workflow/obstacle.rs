//! The reasons why no worker can run a step.

use core::fmt;

/// The requirement of a step that no live worker meets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Obstacle<'a> {
    Workers,
    Connection(&'a str),
    Program(&'a str),
    DuckDb,
    CustomStep(&'a str),
    Label(&'a str),
    /// The permission to run programs for this owner.
    Owner(&'a str),
    /// Each requirement is met somewhere, but not all on one worker.
    Resources,
}

impl Obstacle<'_> {
    /// Returns the stable identifier that the API reports.
    pub fn code(self) -> &'static str {
        match self {
            Self::Workers => "workers",
            Self::Connection(_) => "connection",
            Self::Program(_) => "program",
            Self::DuckDb => "duckdb",
            Self::CustomStep(_) => "custom-step",
            Self::Label(_) => "label",
            Self::Owner(_) => "owner",
            Self::Resources => "resources",
        }
    }
}

impl fmt::Display for Obstacle<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Workers => f.write_str("no worker runs steps"),
            Self::Connection(name) => write!(f, "no worker has the connection '{name}': see --connections"),
            Self::Program(name) => write!(f, "no worker may run '{name}': see --allow-exec"),
            Self::DuckDb => f.write_str(
                "no worker has DuckDB: run `pip install duckdb-cli` on a worker, or set DML_DUCKDB to the program's path, \
                 and restart it",
            ),
            Self::CustomStep(name) => write!(f, "no worker has the custom step '{name}'"),
            Self::Label(label) => write!(f, "no worker has the label '{label}'"),
            Self::Owner(owner) => write!(f, "no worker may run this command for the owner '{owner}': see --exec-owners"),
            Self::Resources => f.write_str("no worker has all the slots, memory, labels and connections that the step needs"),
        }
    }
}
