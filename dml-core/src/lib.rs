//! The brain of DML, pure: no clock, socket, file, thread or dice.
//!
//! What the cluster shares is a value that merges ([`record`]); what it computes is a pure function of
//! content-hashed inputs ([`job`]). A db node's whole behaviour is one value, [`node::Node`]: events and the time go
//! in, effects come out. It is `no_std`, so that purity is checked by the compiler.
#![no_std]

extern crate alloc;

pub mod dataset;
pub mod digest_summary;
pub mod ensemble;
pub mod id;
#[doc(hidden)]
pub mod injected_bugs;
pub mod job;
pub mod lease;
pub mod member;
pub mod merge;
pub mod node;
pub mod param;
pub mod parent;
pub mod record;
pub mod replication;
pub mod revocation;
pub mod rng;
pub mod routing;
pub mod schedule;
mod seeded_rng;
pub mod sim;
pub mod split;
pub mod study;
pub mod swim;
pub mod token;
pub mod training;

pub use dataset::{Chunk, Column, ColumnType, Dataset, Summary};
pub use ensemble::{Bag, EnsembleSpec, Method};
pub use id::Digest;
pub use job::{Job, JobSpec, Plan, Progress, Task, Work};
pub use member::{KnownMember, Member, NodeId};
pub use merge::Merge;
pub use node::Node;
pub use param::{Params, Value};
pub use parent::Parent;
pub use record::{Body, Record, RecordKind};
pub use revocation::Revocation;
pub use split::Split;
pub use study::{Dimension, Space, Strategy, Study, StudySpec};
pub use token::{Scope, Token};
pub use training::{ModelSpec, Training, TrainingSpec, Validation};

#[doc(hidden)]
pub use digest_summary as consistency;

#[doc(hidden)]
pub use injected_bugs as planted;

#[doc(hidden)]
pub use member::KnownMember as Known;

#[doc(hidden)]
pub use record::RecordKind as Kind;
