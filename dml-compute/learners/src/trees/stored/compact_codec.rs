//! The serialized form of a [`CompactTree`].
//!
//! Nodes are listed in pre-order, which implies the child indices. A tree has few distinct thresholds and class
//! probabilities, so each is stored once and then referenced by its position among the first occurrences.

use std::{collections::HashMap, hash::Hash};

use serde::{Deserialize, Serialize};

use super::compact::{CompactTree, CompactWriter, MAX_OUTPUTS};
use crate::trees::prediction::flat_node::{MAX_FEATURES, SplitTest};

/// A compact tree as it is serialized. Postcard writes the integers as varints.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct EncodedTree {
    pub(crate) outputs: u32,
    /// For each node, 0 if it is a leaf. For a split, `1 + 2 * reference + missing_left`, where the reference
    /// is into `thresholds`.
    nodes: Vec<u32>,
    /// The distinct pairs of feature and threshold.
    thresholds: Vec<(u32, f64)>,
    /// For each leaf, its number of classes. Then for each class, the number of classes skipped before it and
    /// a reference into `values`. Empty if there is one output.
    leaves: Vec<u32>,
    /// The distinct probabilities or, if there is one output, the value of each leaf.
    values: Vec<f64>,
}

/// Returns 0 and appends `value` to `table` if `key` is new. Otherwise returns its position plus one.
fn reference<K: Hash + Eq, V>(seen: &mut HashMap<K, u32>, table: &mut Vec<V>, key: K, value: V) -> u32 {
    let next = table.len() as u32 + 1;
    let position = *seen.entry(key).or_insert(next);
    if position != next {
        return position;
    }
    table.push(value);
    0
}

/// Returns the value for a result of [`reference`]. `used` counts the first occurrences so far.
fn resolve<V: Copy>(table: &[V], used: &mut usize, reference: u32) -> Option<V> {
    *used += usize::from(reference == 0);
    let position = if reference == 0 { *used } else { reference as usize };
    table.get(position - 1).copied()
}

impl EncodedTree {
    pub(crate) fn new(tree: &CompactTree, outputs: u32) -> Self {
        let mut nodes = Vec::new();
        let mut thresholds = Vec::new();
        let mut leaves = Vec::new();
        let mut values = Vec::new();
        let mut seen_thresholds = HashMap::new();
        let mut seen_values = HashMap::new();
        for node in tree.pre_order() {
            if let Some(SplitTest { feature, threshold, missing_left }) = node.test() {
                let key = (feature, threshold.to_bits());
                let threshold = reference(&mut seen_thresholds, &mut thresholds, key, (feature, threshold));
                nodes.push(1 + 2 * threshold + u32::from(missing_left));
                continue;
            }
            nodes.push(0);
            if outputs == 1 {
                tree.for_each_value(node.bits, |_, value| values.push(value));
                continue;
            }
            let count = leaves.len();
            leaves.push(0);
            let mut next_class = 0;
            tree.for_each_value(node.bits, |class, share| {
                let share = reference(&mut seen_values, &mut values, share.to_bits(), share);
                leaves.extend([(class - next_class) as u32, share]);
                leaves[count] += 1;
                next_class = class + 1;
            });
        }
        Self { outputs, nodes, thresholds, leaves, values }
    }

    /// Returns the tree, or `None` if the encoding is malformed.
    pub(crate) fn decode(&self) -> Option<CompactTree> {
        let outputs = Some(self.outputs as usize).filter(|outputs| (1..=MAX_OUTPUTS).contains(outputs))?;
        let mut writer = CompactWriter::new(outputs, self.nodes.len());
        let mut leaves = self.leaves.iter().copied();
        let mut used_thresholds = 0;
        let mut used_values = 0;
        let mut leaf = Vec::new();
        for node in &self.nodes {
            if writer.is_complete() {
                return None;
            }
            if let Some(split) = node.checked_sub(1) {
                let (feature, threshold) = resolve(&self.thresholds, &mut used_thresholds, split / 2)?;
                let test = SplitTest { feature, threshold, missing_left: split % 2 == 1 };
                writer.split((feature < MAX_FEATURES).then_some(test)?);
                continue;
            }
            if outputs == 1 {
                leaf.push((0, resolve(&self.values, &mut used_values, 0)?));
            } else {
                let mut next_class = 0usize;
                for _ in 0..leaves.next()? {
                    let class =
                        next_class.checked_add(leaves.next()? as usize).filter(|class| *class < outputs)?;
                    leaf.push((class, resolve(&self.values, &mut used_values, leaves.next()?)?));
                    next_class = class + 1;
                }
            }
            writer.leaf(leaf.drain(..));
        }
        (writer.is_complete() && leaves.next().is_none()).then(|| writer.finish())
    }
}
