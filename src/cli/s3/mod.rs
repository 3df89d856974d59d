//! `dml model push` and `dml model pull`: copies models to and from an S3-compatible object store.
//! Credentials come from the standard AWS sources.
//!
//! ```text
//! PREFIX/TRAINING/index.json                  the training and its finished models, best first
//! PREFIX/TRAINING/ALGORITHM-ID/model.dml      a model, in DML's own format
//! PREFIX/TRAINING/ALGORITHM-ID/model.onnx     its ONNX export
//! PREFIX/TRAINING/ALGORITHM-ID/card.json      its model card, as printed by `dml model show --json`
//! ```
//!
//! TRAINING is the training's name, ALGORITHM is the model's name within the training, and ID is the first
//! twelve digits of the model's ID. The index depends only on the training, so concurrent pushes need no
//! coordination. It is written after the models, so it never appears before the models that were pushed with
//! it.

mod bucket;
mod error;
mod index;
mod pull;
mod push;

pub(crate) use pull::pull;
pub(crate) use push::push;
