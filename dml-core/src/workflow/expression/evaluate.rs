//! The evaluation of expressions. It is deterministic, so the ledger's replicas can all perform it.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::cmp::Ordering;

use serde_json::{Number, Value};

use super::{
    Arithmetic, Expression, ExpressionError, Function, Node, NodeKind, Operator, Order, Type, list_names,
};

type Evaluated<T> = Result<T, ExpressionError>;

impl Expression {
    /// Returns the expression's value, given the value of each name.
    pub fn evaluate(&self, scope: &BTreeMap<String, Value>) -> Evaluated<Value> {
        self.root.evaluate(scope)
    }

    /// Returns the value of a condition.
    pub fn holds(&self, scope: &BTreeMap<String, Value>) -> Evaluated<bool> {
        self.root.holds(scope)
    }
}

impl Node {
    fn error(&self, message: String) -> ExpressionError {
        ExpressionError::new(self.offset, message)
    }

    fn missing(&self, message: String) -> ExpressionError {
        ExpressionError { is_missing: true, ..self.error(message) }
    }

    fn holds(&self, scope: &BTreeMap<String, Value>) -> Evaluated<bool> {
        let value = self.evaluate(scope)?;
        value
            .as_bool()
            .ok_or_else(|| self.error(format!("expected true or false, found {}", Type::of(&value))))
    }

    fn evaluate(&self, scope: &BTreeMap<String, Value>) -> Evaluated<Value> {
        match &self.kind {
            NodeKind::Literal(value) => Ok(value.clone()),
            NodeKind::List(items) => items.iter().map(|item| item.evaluate(scope)).collect(),
            NodeKind::Name(name) => {
                scope.get(name).cloned().ok_or_else(|| self.missing(format!("{name} has no value")))
            }
            NodeKind::Field(base, field) => self.field(base, base.evaluate(scope)?, field),
            NodeKind::Not(operand) => Ok((!operand.holds(scope)?).into()),
            NodeKind::Call(function, argument) => self.call(*function, argument.evaluate(scope)?),
            NodeKind::Binary(operator, left, right) => self.binary(*operator, left, right, scope),
        }
    }

    /// Selects a field of an object, or of each object in a list.
    fn field(&self, base: &Node, value: Value, field: &str) -> Evaluated<Value> {
        match value {
            Value::Array(items) => items.into_iter().map(|item| self.field(base, item, field)).collect(),
            Value::Object(mut fields) => fields.remove(field).ok_or_else(|| {
                let path = base.path();
                self.missing(match fields.get("state").and_then(Value::as_str) {
                    Some(state @ ("failed" | "skipped" | "cancelled")) => {
                        format!("{path}.{field} has no value, because the state of {path} is {state}")
                    }
                    _ => format!("{path} has no field {field}; it has {}", list_names(fields.keys())),
                })
            }),
            Value::Null => Err(self.missing(format!("{} is null, so it has no field {field}", base.path()))),
            Value::Bool(_) | Value::Number(_) | Value::String(_) => {
                Err(self.error(format!("{} is {}, which has no fields", base.path(), Type::of(&value))))
            }
        }
    }

    fn binary(
        &self,
        operator: Operator,
        left: &Node,
        right: &Node,
        scope: &BTreeMap<String, Value>,
    ) -> Evaluated<Value> {
        let operands = || Ok::<_, ExpressionError>((left.evaluate(scope)?, right.evaluate(scope)?));
        Ok(match operator {
            Operator::Or => (left.holds(scope)? || right.holds(scope)?).into(),
            Operator::And => (left.holds(scope)? && right.holds(scope)?).into(),
            Operator::Coalesce => match left.evaluate(scope) {
                Ok(Value::Null) | Err(ExpressionError { is_missing: true, .. }) => right.evaluate(scope)?,
                result => result?,
            },
            Operator::Equal | Operator::NotEqual => {
                let (a, b) = operands()?;
                let is_equal = compare(&a, &b).map_or(a == b, Ordering::is_eq);
                (is_equal == (operator == Operator::Equal)).into()
            }
            Operator::Order(order) => {
                let (a, b) = operands()?;
                let ordering = self.order(&a, &b)?;
                Value::Bool(match order {
                    Order::Less => ordering.is_lt(),
                    Order::LessOrEqual => ordering.is_le(),
                    Order::Greater => ordering.is_gt(),
                    Order::GreaterOrEqual => ordering.is_ge(),
                })
            }
            Operator::Arithmetic(arithmetic) => {
                let (a, b) = operands()?;
                self.calculate(arithmetic, &a, &b)?
            }
            Operator::Index => {
                let (base, index) = operands()?;
                if let Value::String(field) = &index {
                    return self.field(left, base, field);
                }
                let position = index.as_u64().and_then(|position| usize::try_from(position).ok());
                let item = position.and_then(|position| base.get(position));
                item.cloned().ok_or_else(|| self.missing(format!("{} has no item {index}", left.path())))?
            }
        })
    }

    fn order(&self, a: &Value, b: &Value) -> Evaluated<Ordering> {
        compare(a, b)
            .ok_or_else(|| self.error(format!("cannot compare {} with {}", Type::of(a), Type::of(b))))
    }

    fn calculate(&self, arithmetic: Arithmetic, a: &Value, b: &Value) -> Evaluated<Value> {
        let exact = a.as_i64().zip(b.as_i64()).and_then(|(a, b)| match arithmetic {
            Arithmetic::Add => a.checked_add(b),
            Arithmetic::Subtract => a.checked_sub(b),
            Arithmetic::Multiply => a.checked_mul(b),
            Arithmetic::Divide => None,
        });
        if let Some(exact) = exact {
            return Ok(exact.into());
        }
        let Some((x, y)) = a.as_f64().zip(b.as_f64()) else {
            return Err(self.error(format!("cannot calculate with {} and {}", Type::of(a), Type::of(b))));
        };
        let result = Number::from_f64(match arithmetic {
            Arithmetic::Add => x + y,
            Arithmetic::Subtract => x - y,
            Arithmetic::Multiply => x * y,
            Arithmetic::Divide => x / y,
        });
        result.map(Value::Number).ok_or_else(|| self.error("division by zero, or overflow".into()))
    }

    fn call(&self, function: Function, argument: Value) -> Evaluated<Value> {
        let wanted = match function {
            Function::Len => {
                let length = argument.as_array().map(Vec::len);
                let length = length.or_else(|| argument.as_str().map(|text| text.chars().count()));
                let error = || self.error(format!("{} has no length", Type::of(&argument)));
                return length.map(Value::from).ok_or_else(error);
            }
            Function::Min | Function::ArgMin => Ordering::Less,
            Function::Max | Function::ArgMax => Ordering::Greater,
        };
        let Value::Array(items) = &argument else {
            return Err(self.error(format!("expected a list, found {}", Type::of(&argument))));
        };
        // Nulls are ignored, as in SQL. The first of several equal items wins.
        let mut candidates = items.iter().enumerate().filter(|(_, item)| !item.is_null());
        let mut best = candidates.next().ok_or_else(|| self.missing("the list has no values".into()))?;
        for candidate in candidates {
            if self.order(candidate.1, best.1)? == wanted {
                best = candidate;
            }
        }
        Ok(if matches!(function, Function::Min | Function::Max) { best.1.clone() } else { best.0.into() })
    }
}

/// Orders two numbers or two strings.
fn compare(a: &Value, b: &Value) -> Option<Ordering> {
    if let Some((a, b)) = a.as_i64().zip(b.as_i64()) {
        return Some(a.cmp(&b));
    }
    if let Some((a, b)) = a.as_str().zip(b.as_str()) {
        return Some(a.cmp(b));
    }
    a.as_f64()?.partial_cmp(&b.as_f64()?)
}
