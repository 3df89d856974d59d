//! What a runtime needs in order to measure the space that resources take.

use alloc::collections::BTreeSet;

use super::Node;
use crate::{id::Digest, record::Record};

impl Node {
    /// Returns the ID, the root record and the version of each wanted resource for which this node is the first active holder,
    /// so that all nodes together return each resource once. The version changes with any of the resource's records.
    #[doc(hidden)]
    pub fn primary_resources<'a>(
        &'a self,
        is_wanted: &'a dyn Fn(&Record) -> bool,
    ) -> impl Iterator<Item = (Digest, &'a Record, u64)> {
        self.catalog.roots().filter_map(move |id| {
            let record = self.catalog.get(&id).filter(|record| is_wanted(record))?;
            let version = self.versions.get(&id).copied().unwrap_or(self.first_version);
            (self.owner(&id) == Some(self.me.id)).then_some((id, record, version))
        })
    }

    /// Returns the blobs that the jobs of a resource have produced and still refer to.
    #[doc(hidden)]
    pub fn produced_blobs(&self, root: &Digest) -> BTreeSet<Digest> {
        let children = self.catalog.cloned_jobs(root);
        let mut blobs = BTreeSet::new();
        for job in children.iter().filter_map(|(_, child)| child.job()).chain(self.catalog.job(root)) {
            blobs.extend(job.progress.state);
            blobs.extend(job.progress.units.values().copied());
        }
        blobs
    }
}
