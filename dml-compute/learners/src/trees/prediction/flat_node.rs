//! The 16-byte tree node that prediction traverses without branching.
//!
//! Each step down a tree depends on the previous one, so several traversals are interleaved: eight rows
//! through one tree, or one row through eight trees. Siblings are adjacent, so the result of a comparison is
//! added to the left child's index and there is no branch to mispredict. A leaf points to itself.

/// The number of interleaved traversals.
pub(crate) const LANES: usize = 8;

/// The number of features that a node can address.
pub(crate) const MAX_FEATURES: u32 = 1 << 30;

const IS_SPLIT: u32 = 1;
const MISSING_LEFT: u32 = 2;

/// A split or a leaf.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct FlatNode {
    /// The bits of a split's threshold, or a leaf's payload.
    pub(crate) bits: u64,
    /// The feature index times four, plus the flags.
    feature: u32,
    /// The index of a split's left child, which the right child follows, or a leaf's own index.
    pub(crate) child: u32,
}

/// The test of a split.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SplitTest {
    pub(crate) feature: u32,
    /// Values less than or equal to the threshold go left.
    pub(crate) threshold: f64,
    pub(crate) missing_left: bool,
}

impl FlatNode {
    pub(crate) fn split(test: SplitTest, left_child: usize) -> Self {
        let flags = IS_SPLIT | if test.missing_left { MISSING_LEFT } else { 0 };
        Self { bits: test.threshold.to_bits(), feature: test.feature << 2 | flags, child: left_child as u32 }
    }

    pub(crate) fn leaf(payload: u64, index: usize) -> Self {
        Self { bits: payload, feature: 0, child: index as u32 }
    }

    /// Creates a leaf without a payload, in which every value goes left and so stays.
    pub(super) fn sink(index: usize) -> Self {
        Self { bits: f64::INFINITY.to_bits(), feature: MISSING_LEFT, child: index as u32 }
    }

    /// Returns the node's test, or `None` for a leaf.
    pub(crate) fn test(self) -> Option<SplitTest> {
        (self.feature & IS_SPLIT != 0).then_some(SplitTest {
            feature: self.feature >> 2,
            threshold: f64::from_bits(self.bits),
            missing_left: self.feature & MISSING_LEFT != 0,
        })
    }
}

/// Returns the leaf that each lane reaches, given its tree and the offset of its row in `values`. Without
/// `HAS_PAYLOADS`, which costs an instruction per step, every leaf must be a [`FlatNode::sink`].
#[inline]
pub(crate) fn exit_leaves<'a, const HAS_MISSING: bool, const HAS_PAYLOADS: bool>(
    nodes: impl Fn(usize) -> &'a [FlatNode],
    values: &[f64],
    rows: [usize; LANES],
) -> [u32; LANES] {
    let mut at = [0; LANES];
    loop {
        let mut flags = 0;
        for (lane, (at, row)) in at.iter_mut().zip(rows).enumerate() {
            let node = nodes(lane)[*at as usize];
            let value = values.get(row + (node.feature >> 2) as usize).copied().unwrap_or(f64::NAN);
            let threshold = f64::from_bits(node.bits);
            let left = match HAS_MISSING {
                true => (value <= threshold) | (value.is_nan() & (node.feature & MISSING_LEFT != 0)),
                false => value <= threshold,
            };
            // A leaf lacks the `IS_SPLIT` bit, so it stays in place whatever the comparison gives.
            *at = node.child + (u32::from(!left) & if HAS_PAYLOADS { node.feature } else { IS_SPLIT });
            flags |= node.feature;
        }
        if flags & IS_SPLIT == 0 {
            return at;
        }
    }
}
