//! Remembers the results of recent jobs, so that a race with another budget does not compute them again.
//!
//! Only digests are kept. A key includes the dataset's ID, so only readers of the same dataset share results.

use std::{
    collections::VecDeque,
    sync::{Mutex, MutexGuard},
};

use dml_compute::{Engine, Inputs};
use dml_core::{Digest, JobSpec};

/// Maximum number of results, which covers the jobs of several large races.
const MAX_RESULTS: usize = 4096;

/// The [key](Engine::reuse_key) and the result of the jobs that this worker has finished, latest first.
#[derive(Default)]
pub(crate) struct RecentResults(Mutex<VecDeque<(Digest, Digest)>>);

impl RecentResults {
    fn lock(&self) -> MutexGuard<'_, VecDeque<(Digest, Digest)>> {
        self.0.lock().expect("lock poisoned")
    }

    /// Returns the key of a job, if it has one. An error is left to the computation, which reads the same inputs.
    pub(crate) fn key(&self, job: &JobSpec, inputs: &dyn Inputs) -> Option<Digest> {
        let origin =
            |model| self.lock().iter().find(|(_, result)| *result == model).map_or(model, |(key, _)| *key);
        Engine::reuse_key(job, &origin, inputs).ok().flatten()
    }

    /// Returns the result of a job with this key, if an earlier one provides it. This blocks.
    pub(crate) fn find(&self, key: Digest, job: &JobSpec, inputs: &dyn Inputs) -> Option<Vec<u8>> {
        let (_, result) = *self.lock().iter().find(|(other, _)| *other == key)?;
        let adapted = inputs.blob(result).and_then(|bytes| Engine::adapt_result(job, &bytes));
        if adapted.is_err() {
            // The earlier training may have been deleted.
            self.lock().retain(|entry| *entry != (key, result));
        }
        adapted.ok()
    }

    pub(crate) fn insert(&self, key: Digest, result: Digest) {
        let mut entries = self.lock();
        entries.push_front((key, result));
        entries.truncate(MAX_RESULTS);
    }
}
