//! Serialization of trees.
//!
//! A plain tree is a struct whose first field is its number of outputs. That number is never 0, so in binary
//! formats a 0 introduces a compact tree. Readable formats such as JSON get the plain form of every tree, unless
//! a whole forest is too large for that.

use std::{borrow::Cow, collections::BTreeMap, fmt};

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, MapAccess, SeqAccess, value::MapAccessDeserializer},
};

use super::{
    compact::CompactTree,
    compact_codec::EncodedTree,
    tree::{PlainTree, Tree, TreeNode, plain_nodes},
};

/// The first field of a compact tree.
pub(crate) const COMPACT_TAG: u32 = 0;

/// The number of leaf values above which the readable form of a classification forest omits the zeros.
const MAX_READABLE_VALUES: usize = 1 << 25;

const INVALID: &str = "a tree has an invalid child or leaf index";

/// The fields of a plain tree, before validation.
#[derive(Serialize, Deserialize)]
#[serde(rename = "Tree")]
struct PlainFields<'a> {
    outputs: u32,
    nodes: Cow<'a, [TreeNode]>,
    values: Cow<'a, [f64]>,
    gains: Cow<'a, BTreeMap<u32, f64>>,
}

impl PlainFields<'_> {
    fn validate<E: de::Error>(self) -> Result<Tree, E> {
        let tree = PlainTree { nodes: self.nodes.into_owned(), values: self.values.into_owned() };
        match tree.is_valid(self.outputs) {
            true => Ok(Tree::from_plain(self.outputs, self.gains.into_owned(), tree)),
            false => Err(E::custom(INVALID)),
        }
    }
}

/// The readable form of a tree without zeros. The `at` field of a leaf is an index into `leaves`.
#[derive(Serialize)]
struct SparseFields<'a> {
    outputs: usize,
    nodes: Vec<TreeNode>,
    /// The classes of each leaf with their probabilities.
    leaves: Vec<Vec<(usize, f64)>>,
    gains: &'a BTreeMap<u32, f64>,
}

impl<'a> SparseFields<'a> {
    fn new(tree: &'a Tree, compact: &CompactTree) -> Self {
        let mut leaves = Vec::new();
        let nodes = plain_nodes(compact, |payload| {
            let mut leaf = Vec::new();
            compact.for_each_value(payload, |class, share| leaf.push((class, share)));
            leaves.push(leaf);
            leaves.len() - 1
        });
        Self { outputs: tree.outputs(), nodes, leaves, gains: tree.gains() }
    }
}

/// Serializes the trees of an ensemble.
pub(crate) fn serialize_trees<S: Serializer>(trees: &[Tree], serializer: S) -> Result<S::Ok, S::Error> {
    let multi_valued = trees.iter().filter(|tree| tree.outputs() > 1);
    let values: usize = multi_valued.map(|tree| tree.leaves() * tree.outputs()).sum();
    if serializer.is_human_readable()
        && values > MAX_READABLE_VALUES
        && let Some(compact) = trees.iter().map(Tree::compact).collect::<Option<Vec<_>>>()
    {
        let sparse = trees.iter().zip(compact).map(|(tree, compact)| SparseFields::new(tree, compact));
        return serializer.collect_seq(sparse);
    }
    serializer.collect_seq(trees)
}

impl Serialize for Tree {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let outputs = self.outputs() as u32;
        if let Some(compact) = self.compact().filter(|_| !serializer.is_human_readable()) {
            return (COMPACT_TAG, EncodedTree::new(compact, outputs), self.gains()).serialize(serializer);
        }
        // Expand into a temporary, so that only one tree at a time is in the plain form.
        let tree = self.to_plain();
        let gains = Cow::Borrowed(tree.gains());
        PlainFields { outputs, nodes: tree.nodes().into(), values: tree.values().into(), gains }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_struct("Tree", &["outputs", "nodes", "values", "gains"], TreeVisitor)
    }
}

struct TreeVisitor;

impl<'de> de::Visitor<'de> for TreeVisitor {
    type Value = Tree;

    fn expecting(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str("a decision tree")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Tree, A::Error> {
        PlainFields::deserialize(MapAccessDeserializer::new(map))?.validate()
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut fields: A) -> Result<Tree, A::Error> {
        let fields = &mut fields;
        match next(fields)? {
            COMPACT_TAG => {
                let encoded: EncodedTree = next(fields)?;
                let compact = encoded.decode().ok_or_else(|| de::Error::custom(INVALID))?;
                Ok(Tree::from_compact(encoded.outputs, next(fields)?, compact))
            }
            outputs => {
                PlainFields { outputs, nodes: next(fields)?, values: next(fields)?, gains: next(fields)? }
                    .validate()
            }
        }
    }
}

fn next<'de, T: Deserialize<'de>, A: SeqAccess<'de>>(fields: &mut A) -> Result<T, A::Error> {
    fields.next_element()?.ok_or_else(|| de::Error::custom("a tree has too few fields"))
}
