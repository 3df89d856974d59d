//! Checking literals, operators, `CASE` and subqueries.

use serde_json::Value as Json;
use sqlparser::ast::{BinaryOperator, CaseWhen, Expr, Query, UnaryOperator, Value};

use super::{
    Checker, MAX_DEPTH, MAX_STEPS, Purpose,
    precision::common_decimal,
    types::{Collation, Decimal, Type, Typed},
};
use crate::time::COLLATION;

/// Returns the value of a placeholder.
pub(super) fn parameter(value: &Json) -> Typed {
    match value {
        Json::Null => Typed::constant(Type::Null, "null".into()),
        Json::Bool(flag) => Typed::constant(Type::Boolean, u8::from(*flag).to_string()),
        Json::Number(number) => {
            Typed::constant(if number.is_i64() { Type::Integer } else { Type::Float }, format!("({number})"))
        }
        Json::String(text) => Typed::string(text),
        Json::Array(_) | Json::Object(_) => Typed::string(&value.to_string()),
    }
}

impl<'a> Checker<'a> {
    pub(super) fn expr(&mut self, expr: &'a Expr) -> Typed {
        self.steps += if self.depth < MAX_DEPTH { 1 } else { MAX_STEPS };
        if self.is_exhausted() {
            return self.unchecked();
        }
        let uses = self.scope.uses.len();
        self.depth += 1;
        let mut value = self.infer(expr);
        self.depth -= 1;
        if self.scope.group_keys.contains(&value.id) {
            self.scope.uses.truncate(uses);
        }
        value.is_nullable &= !self.scope.not_null.contains(&value.id);
        value
    }

    fn infer(&mut self, expr: &'a Expr) -> Typed {
        match expr {
            Expr::Identifier(name) => self.resolve(None, &name.value),
            Expr::CompoundIdentifier(parts) => match parts.as_slice() {
                [.., table, name] => self.resolve(Some(table.value.as_str()), &name.value),
                _ => self.unchecked(),
            },
            Expr::Value(literal) => self.literal(&literal.value),
            Expr::Nested(inner) => self.expr(inner),
            Expr::Collate { expr: inner, collation } => {
                let is_chronological = collation.to_string().eq_ignore_ascii_case(COLLATION);
                let collation = if is_chronological { Collation::Chronological } else { Collation::Binary };
                Typed { collation: Some(collation), sample: None, ..self.expr(inner) }
            }
            Expr::UnaryOp { op, expr: operand } => self.unary(expr, op, operand),
            Expr::BinaryOp { left, op, right } => self.operation(expr, op, left, right),
            Expr::IsDistinctFrom(left, right) => self.operation(expr, &BinaryOperator::IsNot, left, right),
            Expr::IsNotDistinctFrom(left, right) => self.operation(expr, &BinaryOperator::Is, left, right),
            Expr::IsNull(operand) => test(self.expr(operand), "null"),
            Expr::IsNotNull(operand) => test(self.expr(operand), "not null"),
            Expr::IsTrue(operand) => test(self.condition(operand), "true"),
            Expr::IsNotTrue(operand) => test(self.condition(operand), "not true"),
            Expr::IsFalse(operand) => test(self.condition(operand), "false"),
            Expr::IsNotFalse(operand) => test(self.condition(operand), "not false"),
            Expr::Between { expr: operand, negated, low, high } => {
                negate(self.between(expr, operand, low, high), *negated)
            }
            Expr::In { expr: operand, target, negated, .. } => {
                negate(self.membership(expr, operand, target), *negated)
            }
            Expr::Like { expr: operand, pattern, escape_char, negated, .. } => {
                let mut arguments = vec![self.expr(pattern), self.expr(operand)];
                self.spell_all(&[pattern, operand], &mut arguments);
                arguments.extend(escape_char.as_deref().map(|escape| self.expr(escape)));
                negate(self.like(expr, &arguments), *negated)
            }
            Expr::Cast { expr: operand, data_type, .. } => {
                let value = self.expr(operand);
                let value = self.spelled(operand, value);
                self.cast(expr, value, &data_type.to_string().to_ascii_lowercase())
            }
            Expr::Case { operand, conditions, else_result, .. } => {
                self.case(expr, operand.as_deref(), conditions, else_result.as_deref())
            }
            Expr::Function(function) => self.call(function),
            Expr::Exists { subquery, .. } => {
                self.query(subquery, false);
                Typed { is_nullable: false, ..self.opaque(Type::Boolean) }.identified_by(expr)
            }
            Expr::Subquery(query) => {
                self.scalar_subquery(query).into_iter().next().unwrap_or_default().identified_by(expr)
            }
            Expr::Tuple(_) => Typed::derive(Type::Unknown, &self.row(expr), |sql| sql.join(", ")),
            _ => self.unchecked(),
        }
    }

    fn literal(&mut self, literal: &Value) -> Typed {
        match (literal, self.purpose) {
            (Value::Null, _) => parameter(&Json::Null),
            (Value::Boolean(flag), _) => parameter(&Json::Bool(*flag)),
            (Value::Number(digits, _), _) => {
                let is_integer = digits.starts_with("0x") || digits.replace('_', "").parse::<i64>().is_ok();
                let value =
                    Typed::constant(if is_integer { Type::Integer } else { Type::Float }, digits.clone());
                Typed { decimal: (!is_integer).then_some(Decimal::Nearest), ..value }
            }
            (Value::SingleQuotedString(text), _) => Typed::string(text),
            (Value::Placeholder(name), Purpose::Step(values)) => {
                parameter(values.get(name.trim_start_matches(':')).unwrap_or(&Json::Null))
            }
            _ => self.opaque(Type::Unknown),
        }
    }

    /// Checks an expression whose truth is tested.
    pub(super) fn condition(&mut self, expr: &'a Expr) -> Typed {
        let value = self.expr(expr);
        self.use_as_condition(expr, &value);
        value
    }

    /// Returns the fields of a row value, or the only value of another expression.
    pub(super) fn row(&mut self, expr: &'a Expr) -> Vec<Typed> {
        match expr {
            Expr::Tuple(fields) => fields.iter().map(|field| self.expr(field)).collect(),
            Expr::Subquery(query) => self.scalar_subquery(query),
            _ => vec![self.expr(expr)],
        }
    }

    fn scalar_subquery(&mut self, query: &'a Query) -> Vec<Typed> {
        let relation = self.query(query, true);
        if !relation.is_single_row() {
            let message = "may return several rows, of which SQLite takes the first: aggregate them, or add ORDER BY and LIMIT 1";
            self.warn("sql-arbitrary-row", query, message);
        }
        let context = self.new_id();
        let values = relation.columns.iter().map(|column| Typed {
            collation: None,
            ..column.value.clone().within(context).padded(!relation.is_never_empty)
        });
        values.collect()
    }

    fn unary(&mut self, place: &Expr, op: &UnaryOperator, operand: &'a Expr) -> Typed {
        let value = self.expr(operand);
        let r#type = match op {
            UnaryOperator::Plus => return Typed { has_affinity: false, ..value },
            UnaryOperator::Not => {
                self.use_as_condition(place, &value);
                Type::Boolean
            }
            UnaryOperator::Minus => self.use_as_number(place, &value),
            _ => self.use_as_integer(place, &value),
        };
        let decimal = value.decimal.filter(|_| r#type == Type::Float);
        Typed { decimal, ..Typed::derive(r#type, &[value], |sql| format!("{op} {}", sql[0])) }
    }

    fn operation(&mut self, place: &'a Expr, op: &BinaryOperator, left: &'a Expr, right: &'a Expr) -> Typed {
        use BinaryOperator::{Eq, Gt, GtEq, Is, IsNot, Lt, LtEq, NotEq};
        let mut values = [self.expr(left), self.expr(right)];
        if !matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | Is | IsNot) {
            self.spell_all(&[left, right], &mut values);
        } else if values.iter().all(|value| value.r#type.is_temporal()) {
            values.iter().for_each(|value| self.use_as_time(value));
        }
        let mut result = self.binary(place, op, [left, right], &values);
        self.check_hazards(place, &values, &mut result);
        result
    }

    pub(super) fn binary(
        &mut self,
        place: &Expr,
        op: &BinaryOperator,
        operands: [&'a Expr; 2],
        values: &[Typed; 2],
    ) -> Typed {
        use BinaryOperator as Op;
        let [left, right] = values;
        let r#type = match op {
            Op::Eq | Op::NotEq | Op::Lt | Op::LtEq | Op::Gt | Op::GtEq | Op::Is | Op::IsNot => {
                return self.comparison(place, op, operands, values);
            }
            Op::And | Op::Or => {
                values.iter().for_each(|value| self.use_as_condition(place, value));
                Type::Boolean
            }
            Op::Glob | Op::Regexp | Op::Match | Op::StringConcat => {
                values.iter().for_each(|value| self.use_as_text(place, value));
                if *op == Op::StringConcat { Type::Text } else { Type::Boolean }
            }
            Op::Arrow => Type::Text,
            Op::LongArrow => Type::Unknown,
            Op::Plus | Op::Minus | Op::Multiply | Op::Divide | Op::Modulo => {
                if operands
                    .iter()
                    .any(|operand| matches!(operand, Expr::BinaryOp { op: Op::StringConcat, .. }))
                {
                    self.warn(
                        "sql-syntax",
                        place,
                        "concatenates first and then computes with the string: add parentheses",
                    );
                }
                self.arithmetic(place, op, left, right)
            }
            _ => self.use_as_integer(place, left).union(self.use_as_integer(place, right)),
        };
        let factor = if *op == Op::Divide { "* 1.0" } else { "" };
        let mut value = Typed::derive(r#type, values, |sql| format!("{} {factor} {op} {}", sql[0], sql[1]));
        match op {
            Op::StringConcat => {
                values.iter().for_each(|part| self.check_printed_digits(place, part));
                return self.narrow_text(value);
            }
            Op::Plus | Op::Minus | Op::Multiply => {
                value.decimal = common_decimal(values).and(Some(Decimal::Computed));
            }
            Op::Arrow | Op::LongArrow => value.is_nullable = true,
            _ => {}
        }
        value
    }

    fn arithmetic(&mut self, place: &Expr, op: &BinaryOperator, left: &Typed, right: &Typed) -> Type {
        let first = self.use_as_number(place, left);
        let second = self.use_as_number(place, right);
        if *op == BinaryOperator::Modulo && (self.may_have_fraction(left) || self.may_have_fraction(right)) {
            self.warn("sql-conversion", place, "drops the fractions of its operands: write mod(x, y)");
        }
        match (op, first.union(second)) {
            (BinaryOperator::Minus, Type::JulianDay) => Type::Whole,
            (BinaryOperator::Divide, _) | (_, Type::JulianDay) => Type::Float,
            (_, common) => common,
        }
    }

    fn case(
        &mut self,
        place: &Expr,
        operand: Option<&'a Expr>,
        branches: &'a [CaseWhen],
        otherwise: Option<&'a Expr>,
    ) -> Typed {
        let subject = operand.map(|operand| (operand, self.expr(operand)));
        let mut parts = Vec::new();
        let mut results = Vec::new();
        for branch in branches {
            parts.push(match &subject {
                Some((operand, value)) => {
                    let values = [value.clone(), self.expr(&branch.condition)];
                    let label = format_args!("CASE {operand} WHEN {}", branch.condition);
                    self.comparison(&label, &BinaryOperator::Eq, [*operand, &branch.condition], &values)
                }
                None => self.condition(&branch.condition),
            });
            self.has_conditions = true;
            let result = self.expr(&branch.result);
            parts.push(result.clone());
            results.push(result);
        }
        let last = otherwise.map_or_else(|| parameter(&Json::Null), |expr| self.expr(expr));
        parts.push(last.clone());
        results.push(last);
        if results.iter().any(|result| result.r#type.is_text()) {
            let operands: Vec<&Expr> =
                branches.iter().map(|branch| &branch.result).chain(otherwise).collect();
            self.spell_all(&operands, &mut results);
            for (at, result) in results.iter().enumerate() {
                parts[(2 * at + 1).min(2 * branches.len())] = result.clone();
            }
        }
        // `iif` takes any number of branches.
        self.choice(place, "iif", &parts, &results)
    }
}

fn test(value: Typed, property: &str) -> Typed {
    Typed {
        is_nullable: false,
        ..Typed::derive(Type::Boolean, &[value], |sql| format!("{} is {property}", sql[0]))
    }
}

fn negate(value: Typed, is_negated: bool) -> Typed {
    if is_negated { Typed::call(Type::Boolean, "not", &[value]) } else { value }
}
