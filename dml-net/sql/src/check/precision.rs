//! Finding the rounding errors that change an outcome, and the digits that DuckDB prints differently.

use std::fmt::Display;

use sqlparser::ast::{BinaryOperator, Expr};

use super::{
    Checker,
    hazards::message,
    types::{Decimal, Type, Typed},
};
use crate::monitor::Hazard;

/// Returns the least exact kind among the values, if all are decimals or integers.
pub(super) fn common_decimal(values: &[Typed]) -> Option<Decimal> {
    let is_exact = |value: &Typed| value.decimal.is_some() || value.r#type.numeric() == Type::Integer;
    values.iter().filter_map(|value| value.decimal).max().filter(|_| values.iter().all(is_exact))
}

impl Checker<'_> {
    /// Warns if two numbers differ only by a rounding error that decimal arithmetic would not make.
    /// A single operand of an inequality is compared with its nearest integer.
    pub(super) fn check_near_tie(
        &mut self,
        place: &dyn Display,
        op: &BinaryOperator,
        left: &Typed,
        right: &Typed,
        operands: &[&Expr],
    ) {
        if left.decimal.max(right.decimal) != Some(Decimal::Computed) {
            return;
        }
        let is_near = Typed::derive(Type::Boolean, &[left.clone(), right.clone()], |sql| {
            format!("abs(nullif({0} - {1}, 0)) < 1e-14 * max(abs({1}), 1)", sql[0], sql[1])
        });
        let is_equality = matches!(
            op,
            BinaryOperator::Eq | BinaryOperator::NotEq | BinaryOperator::Is | BinaryOperator::IsNot
        );
        let found = self.probe(&is_near, "v");
        if found.unwrap_or(is_equality) {
            self.warn("sql-arithmetic", place, message(Hazard::NearTie));
        } else if found.is_none() {
            match operands {
                [first, second] => {
                    self.monitor_operands(&format_args!("{first} {op} {second}"), Hazard::NearTie, operands)
                }
                [_] => self.monitor_operands(place, Hazard::NearInteger, operands),
                _ => {}
            }
        }
    }

    /// Checks a value whose whole text becomes part of a string.
    pub(super) fn check_printed_digits(&mut self, place: &dyn Display, value: &Typed) {
        if value.r#type == Type::Float {
            let is_long = self.probe(value, "typeof(v) = 'real' and (length(abs(v)) > 17 or v glob '*e*')");
            if is_long.unwrap_or(value.decimal != Some(Decimal::Nearest)) {
                let message =
                    "prints a float with other digits than DuckDB: write round(x, 2) or printf('%.2f', x)";
                self.warn("sql-conversion", place, message);
            }
        } else if matches!(value.r#type, Type::DateTime | Type::DateOrTime)
            && self.probe(value, "v glob '*.??0'").unwrap_or(value.origin.is_some())
        {
            let message =
                "keeps the trailing zeros of milliseconds, which DuckDB drops: choose a form with strftime()";
            self.warn("sql-conversion", place, message);
        }
    }
}
