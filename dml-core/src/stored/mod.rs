//! Readers of earlier formats, and codecs for data that is stored in a field with another meaning.
//!
//! Several of these encodings are hashed into IDs, so none may change. Other modules use only the typed views.

mod job;
mod params;
mod provenance;
pub(crate) mod record_v1;
mod sharded;
#[cfg(test)]
mod tests;

pub use job::JobKind;
pub use params::{PREFIX, UnsupportedRecipe};
pub use provenance::Provenance;
