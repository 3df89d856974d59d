//! The sans-I/O core of DML: building blocks for a leaderless, replicated compute cluster.
//!
//! This crate is `no_std`, so it cannot access clocks, sockets, files, threads or system randomness. The caller
//! supplies the time and performs all I/O, so the types work with any runtime and transport. The crate contains no
//! learning algorithms; to train models, use the `dml` crate.
//!
//! # Building blocks
//!
//! Start with these four modules. Each has a short example, and `examples/building_blocks.rs` combines them.
//!
//! | Module | Start with | Provides |
//! |---|---|---|
//! | [`routing`] | [`RoutingTable`](routing::RoutingTable) | Which node holds which resource, with incremental updates |
//! | [`replication`] | [`place_replicas`](replication::place_replicas) | Owners and replica placement, without an election |
//! | [`lease`] | [`Leases`](lease::Leases) | Renewable, expiring leases on work units |
//! | [`merge`] | [`Merge`] | Conflict-free replicated data types (CRDTs) |
//!
//! These can be used on their own too:
//!
//! | Module | Provides |
//! |---|---|
//! | [`swim`] | Membership and failure detection (SWIM) |
//! | [`digest_summary`] | Compact digests that let two nodes compare replicas (anti-entropy) |
//! | [`ledger`] | A state machine of versioned names, for a consensus protocol to replicate |
//! | [`schedule`] | Fair scheduling with priorities |
//! | [`serving`] | Rollouts, task leases and fair scaling for the deployments in a ledger |
//! | [`workflow`] | Graphs of steps with conditions, retries and schedules, and a scheduler for their runs |
//! | [`resources`] | The labels, slots and memory that workers have and jobs need |
//! | [`id`], [`rng`] | Content-addressed IDs and stateless, reproducible random numbers |
//!
//! # The db node
//!
//! [`Node`] combines the building blocks into the state machine of a db node: it takes the time and an event, and
//! returns effects for a runtime to perform. Shared state consists of mergeable records ([`record`]), and all
//! computation is a pure function of content-addressed inputs ([`job`]). [`sim`] runs a whole cluster deterministically
//! from one seed, with injected faults.
//!
//! To write a runtime, call [`Node::handle`] for each [`Event`](node::Event), perform each [`Effect`](node::Effect), and set a
//! timer for [`Node::deadline`]. This example does so for three nodes on channels, and reads data after its owner has stopped:
//!
//! ```text
//! cargo run -p dml-core --example three_nodes
//! ```
//!
//! # Features
//!
//! - `schema`: implements `schemars::JsonSchema` for the types that the REST API exposes.
//! - `planted`: enables injected bugs, which are only for testing the simulator.
#![no_std]

extern crate alloc;

#[doc(hidden)]
pub mod capabilities;
mod coverage;
pub mod dataset;
mod deadline_map;
pub mod digest_summary;
pub mod ensemble;
#[doc(hidden)]
pub mod error_code;
pub mod id;
#[doc(hidden)]
pub mod injected_bugs;
pub mod job;
pub mod lease;
pub mod ledger;
pub mod member;
pub mod merge;
mod metric;
pub mod node;
mod note;
mod option_remedy;
pub mod param;
pub mod parent;
pub mod recipe;
pub mod record;
mod remedy;
pub mod replication;
pub mod resources;
#[doc(hidden)]
pub mod retention;
pub mod revocation;
pub mod rng;
pub mod routing;
pub mod schedule;
mod seeded_rng;
pub mod serving;
pub mod sim;
#[doc(hidden)]
pub mod sort;
pub mod split;
mod stored;
#[doc(hidden)]
pub mod stream;
pub mod study;
pub mod swim;
mod task;
pub mod token;
pub mod training;
pub mod workflow;

pub use coverage::IntervalCoverage;
pub use dataset::{Chunk, Column, ColumnType, Dataset, Summary};
pub use ensemble::{Bag, EnsembleSpec, Method};
#[doc(hidden)]
pub use error_code::ErrorCode;
pub use id::Digest;
pub use job::{Job, JobKind, JobSpec, Plan, Progress, Task, Work};
pub use member::{KnownMember, Member, NodeId};
pub use merge::Merge;
pub use metric::Metric;
pub use node::Node;
pub use note::Note;
#[doc(hidden)]
pub use note::Truncated;
#[doc(hidden)]
pub use option_remedy::OptionRemedy;
pub use option_remedy::SuggestedOption;
pub use param::{Params, Value};
pub use parent::Parent;
pub use recipe::{Effort, ForecastOptions, Gap, Monotone, Recipe, Threshold};
pub use record::{Body, Record, RecordKind};
#[doc(hidden)]
pub use remedy::Remedy;
pub use resources::{JobRequirements, Requirements, WorkerResources};
pub use revocation::Revocation;
pub use split::Split;
pub use study::{Dimension, Space, Strategy, Study, StudySpec};
pub use token::{Scope, Token};
pub use training::{ModelSpec, Training, TrainingSpec, Validation};
