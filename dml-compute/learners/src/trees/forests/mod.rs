//! Decision trees, random forests and extremely randomized trees.

pub(crate) mod bootstrap;
pub(crate) mod cart;
pub mod decision_tree;
pub mod extra_trees;
pub(crate) mod forest;
pub mod random_forest;
