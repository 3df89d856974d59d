//! Codecs for data that is stored in a field with another meaning, because the field's type is exhaustive.
//!
//! Several of these encodings are hashed into IDs, so none may change. Other modules use only the typed views.

mod edit;
mod job;
mod metadata;
mod params;
mod provenance;
mod readers;
mod sharded;
#[cfg(test)]
mod tests;

pub use job::JobKind;
pub use metadata::Metadata;
pub use params::{PREFIX, UnsupportedRecipe};
pub use provenance::Provenance;
