//! The compact form of a tree, used for large forests. Prediction runs on it directly, so a loaded forest has
//! no second layout.
//!
//! A leaf with a single value, or with all its probability on one class, is stored in its node. Any other leaf
//! lists only the classes that it contains.

use crate::trees::prediction::flat_node::{FlatNode, SplitTest};

/// The bytes that a leaf adds to a tree: its own node and one split.
pub(crate) const LEAF_BYTES: u64 = 2 * size_of::<FlatNode>() as u64;
/// The bytes for each class of a leaf that has several.
pub(crate) const CLASS_BYTES: u64 = (size_of::<u16>() + size_of::<f64>()) as u64;
/// The maximum number of values per leaf.
pub(super) const MAX_OUTPUTS: usize = 1 << u16::BITS;

/// The class count in the payload of a leaf whose only class has probability 1.
const PURE: u64 = u32::MAX as u64;

/// Returns the bytes that a leaf with this many classes adds to a tree.
pub(crate) fn leaf_bytes(classes: usize) -> u64 {
    LEAF_BYTES + if classes > 1 { classes as u64 * CLASS_BYTES } else { 0 }
}

/// A tree with sparse leaves.
///
/// If there is one output, a leaf's payload is its value. Otherwise the high half is its number of classes and
/// the low half is their offset in `classes` and `shares`, or they are [`PURE`] and the class.
#[derive(Debug, PartialEq)]
pub(crate) struct CompactTree {
    outputs: usize,
    nodes: Vec<FlatNode>,
    classes: Vec<u16>,
    shares: Vec<f64>,
}

impl CompactTree {
    /// Returns the nodes. The first is the root.
    pub(crate) fn nodes(&self) -> &[FlatNode] {
        &self.nodes
    }

    /// Returns the nodes in pre-order.
    pub(super) fn pre_order(&self) -> impl Iterator<Item = FlatNode> {
        let mut stack = vec![0];
        std::iter::from_fn(move || {
            let node = self.nodes[stack.pop()? as usize];
            if node.test().is_some() {
                stack.extend([node.child + 1, node.child]);
            }
            Some(node)
        })
    }

    /// Calls `visit` with each output that the leaf stores and its value, in ascending order of output.
    #[inline]
    pub(crate) fn for_each_value(&self, payload: u64, mut visit: impl FnMut(usize, f64)) {
        let low = payload as u32 as usize;
        match payload >> 32 {
            _ if self.outputs == 1 => visit(0, f64::from_bits(payload)),
            PURE => visit(low, 1.0),
            count => {
                let range = low..low + count as usize;
                let entries = self.classes[range.clone()].iter().zip(&self.shares[range]);
                entries.for_each(|(class, share)| visit(usize::from(*class), *share));
            }
        }
    }
}

/// A builder that takes the nodes of a compact tree in pre-order.
#[derive(Debug)]
pub(crate) struct CompactWriter {
    tree: CompactTree,
    /// The indices of the nodes that are allocated but not written, with the next one last.
    pending: Vec<usize>,
}

impl CompactWriter {
    /// Creates a writer with space for `nodes` nodes. `outputs` must not exceed [`MAX_OUTPUTS`].
    pub(crate) fn new(outputs: usize, nodes: usize) -> Self {
        let mut nodes = Vec::with_capacity(nodes);
        nodes.push(FlatNode::default());
        Self {
            tree: CompactTree { outputs, nodes, classes: Vec::new(), shares: Vec::new() },
            pending: vec![0],
        }
    }

    /// Returns true if every split has both children. No more nodes may be written then.
    pub(super) fn is_complete(&self) -> bool {
        self.pending.is_empty()
    }

    pub(crate) fn split(&mut self, test: SplitTest) {
        let at = self.next();
        let nodes = &mut self.tree.nodes;
        let left = nodes.len();
        nodes.extend([FlatNode::default(); 2]);
        nodes[at] = FlatNode::split(test, left);
        self.pending.extend([left + 1, left]);
    }

    /// Writes a leaf from its outputs and their values, in ascending order of output. Omitted outputs are 0.
    pub(crate) fn leaf(&mut self, values: impl Iterator<Item = (usize, f64)>) {
        let at = self.next();
        let CompactTree { outputs, nodes, classes, shares } = &mut self.tree;
        let mut values = values.filter(|(_, value)| value.to_bits() != 0).peekable();
        let payload = match values.next() {
            first if *outputs == 1 => first.map_or(0, |(_, value)| value.to_bits()),
            Some((class, 1.0)) if values.peek().is_none() => PURE << 32 | class as u64,
            first => {
                let start = classes.len();
                for (class, share) in first.into_iter().chain(values) {
                    classes.push(class as u16);
                    shares.push(share);
                }
                ((classes.len() - start) as u64) << 32 | start as u64
            }
        };
        nodes[at] = FlatNode::leaf(payload, at);
    }

    fn next(&mut self) -> usize {
        self.pending.pop().expect("no node is written after the tree is complete")
    }

    pub(crate) fn finish(mut self) -> CompactTree {
        self.tree.nodes.shrink_to_fit();
        self.tree.classes.shrink_to_fit();
        self.tree.shares.shrink_to_fit();
        self.tree
    }
}
