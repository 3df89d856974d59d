//! The expression language of conditions and of `${…}`. It has no loops, no clock and no side effects.

mod evaluate;
mod parse;
#[cfg(test)]
mod tests;
mod types;

use alloc::{boxed::Box, string::String, vec::Vec};
use core::{fmt, str::FromStr};

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use serde_json::Value;

pub use self::types::Type;

/// A parsed expression, such as `a.metrics.roc_auc > b.metrics.roc_auc`. It is stored as its source.
#[derive(Debug, Clone, PartialEq)]
pub struct Expression {
    source: String,
    root: Node,
}

/// An error in parsing, checking or evaluating an [`Expression`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct ExpressionError {
    /// The position in the source, in bytes.
    pub offset: usize,
    /// The error and its remedy.
    pub message: String,
    /// Set if a value is absent, which `??` tolerates.
    is_missing: bool,
}

impl ExpressionError {
    fn new(offset: usize, message: impl Into<String>) -> Self {
        Self { offset, message: message.into(), is_missing: false }
    }
}

#[derive(Debug, Clone, PartialEq)]
struct Node {
    offset: usize,
    kind: NodeKind,
}

#[derive(Debug, Clone, PartialEq)]
enum NodeKind {
    Literal(Value),
    List(Vec<Node>),
    Name(String),
    Field(Box<Node>, String),
    Not(Box<Node>),
    Call(Function, Box<Node>),
    Binary(Operator, Box<Node>, Box<Node>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operator {
    Or,
    And,
    Equal,
    NotEqual,
    Order(Order),
    Arithmetic(Arithmetic),
    Coalesce,
    Index,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Order {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Arithmetic {
    Add,
    Subtract,
    Multiply,
    Divide,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Function {
    Len,
    Min,
    Max,
    ArgMin,
    ArgMax,
}

impl Expression {
    /// Returns the source.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Returns each name that the expression reads, with the field that follows it and its position in the source.
    pub fn references(&self) -> Vec<(&str, Option<&str>, usize)> {
        let mut references = Vec::new();
        let mut pending = Vec::from([&self.root]);
        while let Some(node) = pending.pop() {
            match &node.kind {
                NodeKind::Literal(_) => {}
                NodeKind::List(items) => pending.extend(items),
                NodeKind::Name(name) => references.push((name.as_str(), None, node.offset)),
                NodeKind::Field(base, field) => {
                    if let NodeKind::Name(name) = &base.kind {
                        references.push((name.as_str(), Some(field.as_str()), base.offset));
                    } else {
                        pending.push(base);
                    }
                }
                NodeKind::Not(operand) | NodeKind::Call(_, operand) => pending.push(operand),
                NodeKind::Binary(_, left, right) => pending.extend([&**right, &**left]),
            }
        }
        references
    }

    /// Returns `true` if the expression compares a step's output with `null`, or gives it a fallback with `??`.
    #[doc(hidden)]
    pub fn tests_for_null(&self, step: &str, output: &str) -> bool {
        self.root.tests_for_null(step, output, false)
    }
}

impl Node {
    /// `is_tested` is set if an enclosing node tests this node's value.
    fn tests_for_null(&self, step: &str, output: &str, is_tested: bool) -> bool {
        let search = |node: &Node, is_tested: bool| node.tests_for_null(step, output, is_tested);
        let is_null = |node: &Node| matches!(node.kind, NodeKind::Literal(Value::Null));
        match &self.kind {
            NodeKind::Literal(_) => false,
            NodeKind::Name(name) => is_tested && name == step,
            NodeKind::Field(base, field) => search(base, is_tested && field == output),
            NodeKind::List(items) => items.iter().any(|item| search(item, is_tested)),
            NodeKind::Not(operand) | NodeKind::Call(_, operand) => search(operand, false),
            NodeKind::Binary(Operator::Coalesce, left, right) => {
                search(left, true) || search(right, is_tested)
            }
            NodeKind::Binary(Operator::Equal | Operator::NotEqual, left, right) => {
                search(left, is_null(right)) || search(right, is_null(left))
            }
            NodeKind::Binary(Operator::Index, base, index) => {
                let is_other =
                    matches!(&index.kind, NodeKind::Literal(Value::String(field)) if field != output);
                search(base, is_tested && !is_other) || search(index, false)
            }
            NodeKind::Binary(_, left, right) => search(left, false) || search(right, false),
        }
    }

    /// Returns a chain of names and fields as it was written, for messages.
    fn path(&self) -> String {
        if let NodeKind::Field(base, field) = &self.kind {
            [&base.path(), ".", field].concat()
        } else if let NodeKind::Name(name) = &self.kind {
            name.clone()
        } else {
            "the value".into()
        }
    }
}

/// Returns a few names, separated by commas.
fn list_names<'a>(names: impl Iterator<Item = &'a String>) -> String {
    let names: Vec<&str> = names.map(String::as_str).take(20).collect();
    if names.is_empty() { "none".into() } else { names.join(", ") }
}

impl FromStr for Expression {
    type Err = ExpressionError;

    fn from_str(source: &str) -> Result<Self, ExpressionError> {
        Ok(Self { root: parse::parse(source)?, source: source.into() })
    }
}

impl fmt::Display for Expression {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.source)
    }
}

impl Serialize for Expression {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.source)
    }
}

impl<'de> Deserialize<'de> for Expression {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(de::Error::custom)
    }
}
