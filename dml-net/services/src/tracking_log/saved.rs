//! The tracking logs in a snapshot, and what their rows refer to.

use std::collections::BTreeMap;

use bytes::Bytes;
use dml_core::{Chunk, Digest, ledger::Version, stream::Segment};
use dml_net_protocol::problem::Problem;
use dml_net_worker::streams::decode_chunk;

use super::{
    FILES_TAG,
    change::{Change, Kind, Rows},
    log::STREAM,
    state::State,
};

/// The subjects and artifacts of each owner that saved segments amount to.
#[derive(Default)]
pub struct SavedTracking(BTreeMap<String, State>);

impl SavedTracking {
    /// Returns `true` if a segment has rows of a tracking log.
    pub fn is_log(segment: &Segment) -> bool {
        segment.stream.split_once(':').is_some_and(|(_, name)| name == STREAM)
    }

    /// Adds a chunk of such a segment. Chunks may come in any order, and repeatedly.
    pub fn add(&mut self, segment: &Segment, chunk: &Chunk, bytes: Bytes) -> Result<(), Problem> {
        let table = decode_chunk(bytes, chunk.rows as usize, &segment.columns)?;
        let rows = Rows::of(&table)?;
        let state = self.0.entry(segment.owner().into()).or_default();
        for row in 0..table.num_rows() {
            let mut changes = rows.changes(row)?;
            changes.retain(|change| matches!(change, Change::Create(_) | Change::File(..) | Change::Purge));
            state.apply(rows.subject(row)?, rows.orders.value(row), 0, changes);
        }
        Ok(())
    }

    /// Returns the number of runs, including deleted ones that can be restored.
    pub fn runs(&self) -> u64 {
        self.0.values().map(|state| state.all(Kind::Run).count() as u64).sum()
    }

    /// Returns each artifact as `OWNER:KIND/ID/PATH`, with its attachment unless it is empty.
    pub fn artifacts(&self) -> Vec<(String, Option<Digest>)> {
        let mut artifacts = Vec::new();
        for (owner, state) in &self.0 {
            for (subject, entity) in state.all_known() {
                for (path, file) in entity.files_in("") {
                    artifacts.push((format!("{owner}:{subject}/{path}"), file.attachment));
                }
            }
        }
        artifacts
    }

    /// Returns the runs and logged models whose experiment is unknown: the noun, `OWNER:ID` and that experiment's ID.
    pub fn without_experiment(&self) -> Vec<(&'static str, String, String)> {
        let mut orphans = Vec::new();
        for (owner, state) in &self.0 {
            for kind in [Kind::Run, Kind::Model] {
                for (id, entity) in state.all(kind) {
                    let experiment = &entity.origin().experiment;
                    if state.get(&Kind::Experiment.of(experiment)).is_none() {
                        orphans.push((kind.noun(), format!("{owner}:{id}"), experiment.clone()));
                    }
                }
            }
        }
        orphans
    }

    /// Returns the ID of the original files that a registered version has, if they are not there.
    pub fn missing_files<'a>(&self, owner: &str, version: &'a Version) -> Option<&'a str> {
        let id = version.annotations.tags.get(FILES_TAG)?.as_str();
        self.0.get(owner).and_then(|state| state.get(&Kind::Version.of(id))).is_none().then_some(id)
    }
}
