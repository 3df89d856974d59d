//! The static types of expressions, which reveal errors before a workflow runs.

use alloc::{boxed::Box, collections::BTreeMap, format, string::String, vec::Vec};
use core::fmt;

use serde_json::Value;

use super::{Arithmetic, Expression, ExpressionError, Function, Node, NodeKind, Operator, list_names};

/// The type of a value, as far as it is known. A value of any type may be null.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Type {
    /// A value that is checked only when it is used.
    Any,
    /// The value `null`.
    Null,
    /// `true` or `false`.
    Boolean,
    /// An integer.
    Integer,
    /// A number.
    Float,
    /// A string.
    String,
    /// One of these strings.
    OneOf(Vec<String>),
    /// A list of this type.
    List(Box<Type>),
    /// An object with these fields.
    Record(BTreeMap<String, Type>),
    /// An object with any fields of this type.
    Map(Box<Type>),
}

impl Type {
    /// Returns the type of a value.
    pub fn of(value: &Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(_) => Self::Boolean,
            Value::Number(number) if number.is_f64() => Self::Float,
            Value::Number(_) => Self::Integer,
            Value::String(_) => Self::String,
            Value::Array(items) => Self::list_of(items.iter().map(Self::of)),
            Value::Object(fields) => {
                Self::Record(fields.iter().map(|(name, value)| (name.clone(), Self::of(value))).collect())
            }
        }
    }

    fn list_of(items: impl Iterator<Item = Self>) -> Self {
        Self::List(Box::new(items.reduce(Self::unite).unwrap_or(Self::Any)))
    }

    /// Returns a type that covers both.
    fn unite(self, other: Self) -> Self {
        match (self, other) {
            (a, b) if a == b => a,
            (Self::Null, known) | (known, Self::Null) => known,
            (a, b) if a.is_number() && b.is_number() => Self::Float,
            (a, b) if a.is_string() && b.is_string() => Self::String,
            _ => Self::Any,
        }
    }

    fn is_number(&self) -> bool {
        matches!(self, Self::Integer | Self::Float)
    }

    fn is_string(&self) -> bool {
        matches!(self, Self::String | Self::OneOf(_))
    }

    /// Returns the type of the items, or `None` if this cannot be a list.
    pub fn item(&self) -> Option<Self> {
        if let Self::List(item) = self {
            Some((**item).clone())
        } else {
            (*self == Self::Any).then_some(Self::Any)
        }
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Any => "a value",
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::Integer => "an integer",
            Self::Float => "a number",
            Self::String | Self::OneOf(_) => "a string",
            Self::List(_) => "a list",
            Self::Record(_) | Self::Map(_) => "an object",
        })
    }
}

type Checked<T> = Result<T, ExpressionError>;

impl Expression {
    /// Returns the expression's type, given the type of each name.
    pub fn check(&self, scope: &BTreeMap<String, Type>) -> Checked<Type> {
        self.root.check(scope)
    }

    /// Checks that the expression can be a condition.
    pub fn check_condition(&self, scope: &BTreeMap<String, Type>) -> Checked<()> {
        self.root.check_boolean(scope).map(drop)
    }
}

impl Node {
    fn mismatch(&self, expected: &str, found: &Type) -> ExpressionError {
        ExpressionError::new(self.offset, format!("expected {expected}, but {} is {found}", self.path()))
    }

    fn check_boolean(&self, scope: &BTreeMap<String, Type>) -> Checked<Type> {
        let found = self.check(scope)?;
        let is_boolean = matches!(found, Type::Any | Type::Boolean);
        is_boolean.then_some(Type::Boolean).ok_or_else(|| self.mismatch("true or false", &found))
    }

    fn check_number(&self, scope: &BTreeMap<String, Type>) -> Checked<Type> {
        let found = self.check(scope)?;
        if found == Type::Any || found.is_number() {
            Ok(found)
        } else {
            Err(self.mismatch("a number", &found))
        }
    }

    fn check(&self, scope: &BTreeMap<String, Type>) -> Checked<Type> {
        match &self.kind {
            NodeKind::Literal(value) => Ok(Type::of(value)),
            NodeKind::List(items) => {
                let items: Checked<Vec<Type>> = items.iter().map(|item| item.check(scope)).collect();
                Ok(Type::list_of(items?.into_iter()))
            }
            NodeKind::Name(name) => scope
                .get(name)
                .cloned()
                .ok_or_else(|| ExpressionError::new(self.offset, format!("{name} is not defined here"))),
            NodeKind::Field(base, field) => self.check_field(base, &base.check(scope)?, field),
            NodeKind::Not(operand) => operand.check_boolean(scope),
            NodeKind::Call(function, argument) => {
                let found = argument.check(scope)?;
                let item =
                    found.item().or((*function == Function::Len && found.is_string()).then_some(Type::Any));
                let item = item.ok_or_else(|| argument.mismatch("a list", &found))?;
                Ok(if matches!(function, Function::Min | Function::Max) { item } else { Type::Integer })
            }
            NodeKind::Binary(operator, left, right) => self.check_binary(*operator, left, right, scope),
        }
    }

    fn check_field(&self, base: &Node, found: &Type, field: &str) -> Checked<Type> {
        match found {
            Type::Any => Ok(Type::Any),
            Type::Map(value) => Ok((**value).clone()),
            Type::List(item) => Ok(Type::List(Box::new(self.check_field(base, item, field)?))),
            Type::Record(fields) => fields.get(field).cloned().ok_or_else(|| {
                let message =
                    format!("{} has no field {field}; it has {}", base.path(), list_names(fields.keys()));
                ExpressionError::new(self.offset, message)
            }),
            Type::Null | Type::Boolean | Type::Integer | Type::Float | Type::String | Type::OneOf(_) => {
                Err(base.mismatch("an object", found))
            }
        }
    }

    fn check_binary(
        &self,
        operator: Operator,
        left: &Node,
        right: &Node,
        scope: &BTreeMap<String, Type>,
    ) -> Checked<Type> {
        match operator {
            Operator::Or | Operator::And => {
                left.check_boolean(scope).and_then(|_| right.check_boolean(scope))
            }
            Operator::Coalesce => Ok(left.check(scope)?.unite(right.check(scope)?)),
            Operator::Arithmetic(arithmetic) => {
                let operands = left.check_number(scope)?.unite(right.check_number(scope)?);
                Ok(if arithmetic == Arithmetic::Divide { Type::Float } else { operands })
            }
            Operator::Index => {
                let base = left.check(scope)?;
                if right.check(scope)? != Type::Integer {
                    return Ok(Type::Any);
                }
                base.item().ok_or_else(|| left.mismatch("a list", &base))
            }
            Operator::Equal | Operator::NotEqual | Operator::Order(_) => {
                let a = left.check(scope)?;
                let b = right.check(scope)?;
                let is_equality = !matches!(operator, Operator::Order(_));
                let is_comparable = a == Type::Any
                    || b == Type::Any
                    || a.is_number() && b.is_number()
                    || a.is_string() && b.is_string()
                    || is_equality
                        && (a == Type::Null
                            || b == Type::Null
                            || core::mem::discriminant(&a) == core::mem::discriminant(&b));
                if !is_comparable {
                    return Err(ExpressionError::new(self.offset, format!("cannot compare {a} with {b}")));
                }
                if is_equality {
                    right.check_choice(left, &a)?;
                    left.check_choice(right, &b)?;
                }
                Ok(Type::Boolean)
            }
        }
    }

    /// Fails if this is a string that `other` can never equal, such as a misspelled state.
    fn check_choice(&self, other: &Node, other_type: &Type) -> Checked<()> {
        match (&self.kind, other_type) {
            (NodeKind::Literal(Value::String(text)), Type::OneOf(choices)) if !choices.contains(text) => {
                let message = format!(
                    "{} is never '{text}'; it is one of {}",
                    other.path(),
                    list_names(choices.iter())
                );
                Err(ExpressionError::new(self.offset, message))
            }
            _ => Ok(()),
        }
    }
}
