//! Digest summaries for anti-entropy, which let two nodes compare their resources without sending them.
//!
//! Resources are grouped into 256 buckets by the first byte of their ID. Digests are combined by XOR, so a bucket's
//! digest is independent of order and can be updated incrementally.

use alloc::{collections::BTreeMap, vec::Vec};

use crate::{
    id::{Digest, Digester},
    record::Record,
};

/// The combined digest of each non-empty bucket, keyed by bucket.
pub type DigestSummary = Vec<(u8, Digest)>;

/// Returns the digest of all records of a resource, independent of their order.
pub fn resource_digest<'a>(records: impl IntoIterator<Item = (Digest, &'a Record)>) -> Digest {
    xor(records.into_iter().map(|(id, record)| {
        let mut digester = Digester::default();
        digester.update(id.as_bytes());
        digester.update(&record.to_bytes());
        digester.finish()
    }))
}

/// Per-bucket digests of a set of resources. The cost of an insertion or removal is independent of the size of the set.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct BucketDigests(BTreeMap<u8, (u64, Digest)>);

impl BucketDigests {
    /// Adds a resource with the given digest.
    pub fn insert(&mut self, root: &Digest, digest: &Digest) {
        let (count, total) = self.0.entry(bucket_of(root)).or_insert((0, Digest::from_bytes([0; 32])));
        *count += 1;
        *total = xor([*total, entry_digest(root, digest)]);
    }

    /// Removes a resource. It must have been inserted with the same digest.
    pub fn remove(&mut self, root: &Digest, digest: &Digest) {
        let Some((count, total)) = self.0.get_mut(&bucket_of(root)) else { return };
        *count -= 1;
        // XOR is its own inverse, so this cancels the insertion.
        *total = xor([*total, entry_digest(root, digest)]);
        if *count == 0 {
            self.0.remove(&bucket_of(root));
        }
    }

    /// Returns the summary to send to a peer.
    pub fn summary(&self) -> DigestSummary {
        self.0.iter().map(|(bucket, (_, total))| (*bucket, *total)).collect()
    }
}

fn entry_digest(root: &Digest, digest: &Digest) -> Digest {
    let mut digester = Digester::default();
    digester.update(root.as_bytes());
    digester.update(digest.as_bytes());
    digester.finish()
}

/// Returns the bucket of the resource with this root ID.
pub fn bucket_of(root: &Digest) -> u8 {
    root.as_bytes()[0]
}

/// Returns the buckets in which two summaries differ.
pub fn differing_buckets(mine: &DigestSummary, theirs: &DigestSummary) -> Vec<u8> {
    let mine: BTreeMap<_, _> = mine.iter().copied().collect();
    let theirs: BTreeMap<_, _> = theirs.iter().copied().collect();
    (0..=u8::MAX).filter(|bucket| mine.get(bucket) != theirs.get(bucket)).collect()
}

fn xor(digests: impl IntoIterator<Item = Digest>) -> Digest {
    let mut total = [0; 32];
    for digest in digests {
        total.iter_mut().zip(digest.as_bytes()).for_each(|(total, byte)| *total ^= byte);
    }
    Digest::from_bytes(total)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{dataset::Dataset, record::Body};
    use proptest::prelude::*;

    fn id(n: u16) -> Digest {
        Digest::of(&n.to_le_bytes())
    }

    proptest! {
        #[test]
        fn finds_exactly_the_differing_buckets(
            common in proptest::collection::btree_map(0u16..500, 0u16..9, 0..40),
            mine in proptest::collection::btree_map(0u16..500, 9u16..12, 0..6),
            theirs in proptest::collection::btree_map(0u16..500, 12u16..15, 0..6),
        ) {
            let with = |own: &BTreeMap<u16, u16>| {
                let mut all = common.clone();
                all.extend(own);
                all
            };
            let buckets = |all: &BTreeMap<u16, u16>| {
                let mut buckets = BucketDigests::default();
                all.iter().rev().for_each(|(root, value)| buckets.insert(&id(*root), &id(*value)));
                buckets
            };
            let summary_of = |all: &BTreeMap<u16, u16>| buckets(all).summary();
            // Inserting and then removing a resource restores the digests.
            let mut updated = buckets(&with(&mine));
            mine.iter().for_each(|(root, value)| updated.remove(&id(*root), &id(*value)));
            for (root, value) in common.iter().filter(|(root, _)| mine.contains_key(root)) {
                updated.insert(&id(*root), &id(*value));
            }
            prop_assert_eq!(updated, buckets(&common));
            let different = mine.keys().chain(theirs.keys()).map(|root| bucket_of(&id(*root)));
            let expected: alloc::collections::BTreeSet<u8> = different.collect();
            prop_assert_eq!(differing_buckets(&summary_of(&with(&mine)), &summary_of(&with(&theirs))), expected.into_iter().collect::<Vec<_>>());
        }
    }

    #[test]
    fn resource_digest_depends_on_every_record_but_not_their_order() {
        let record =
            |rows| Record::new(Body::Dataset(Dataset { rows, columns: Vec::new(), chunks: Vec::new() }));
        let a = record(1);
        let b = record(2);
        let both = resource_digest([(id(1), &a), (id(2), &b)]);
        assert_eq!(both, resource_digest([(id(2), &b), (id(1), &a)]));
        for other in [
            resource_digest([(id(1), &a)]),
            resource_digest([(id(1), &b), (id(2), &a)]),
            resource_digest([(id(3), &a), (id(2), &b)]),
        ] {
            assert_ne!(both, other);
        }
    }
}
