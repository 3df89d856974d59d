//! Finding the arithmetic that may be undefined or overflow. A step monitors it, and a feature set is warned of it.

use std::{fmt::Display, iter, mem, ptr};

use dml_compute::table::Note;
use sqlparser::ast::{BinaryOperator, Expr, Function};

use super::{
    Checker, describe,
    types::{Type, Typed},
};
use crate::{monitor::Hazard, syntax::extent};

const CODE: &str = "sql-arithmetic";

pub(super) fn message(hazard: Hazard) -> &'static str {
    match hazard {
        Hazard::ZeroDivisor => {
            "is a divisor that can be zero, which gives null where DuckDB gives infinity, NaN or an error: write \
             nullif(x, 0) if null is intended"
        }
        Hazard::LogDomain => {
            "can be zero or negative, so its logarithm is null: write iif(x > 0, x, null) if that is intended"
        }
        Hazard::Log1pDomain => {
            "can be -1 or less, so its log1p() is null: write iif(x > -1, x, null) if that is intended"
        }
        Hazard::SqrtDomain => {
            "can be negative, so its square root is null: write iif(x >= 0, x, null) if that is intended"
        }
        Hazard::ArcDomain => {
            "can be outside -1 to 1, so its asin() or acos() is null: write iif(abs(x) <= 1, x, null) if that is intended"
        }
        Hazard::ExpDomain => {
            "can exceed 709, so its exp() is null: write iif(x < 709, x, null) if that is intended"
        }
        Hazard::Power => {
            "has no finite result for some rows, and is null there: restrict its argument, as in \
             iif(x > 0, x, null), if that is intended"
        }
        Hazard::NearTie | Hazard::NearInteger => {
            "depends on a rounding error, because decimals such as 0.1 are floats in SQLite: apply round(x, 9) first"
        }
        Hazard::BelowHalf(_) => {
            "rounds a tie toward zero, because decimals such as 0.1 are floats in SQLite: for two digits, write \
             round(round(x * 100, 6)) / 100"
        }
        Hazard::Overflow => {
            "can overflow 64-bit integers, and then loses digits as a float: reduce the operands, or write \
             CAST(x AS REAL) if that is intended"
        }
    }
}

impl<'a> Checker<'a> {
    pub(super) fn check_divisor(&mut self, divisor: &'a Expr, value: &Typed) {
        if value.is_never_zero || value.is_constant() && !self.may_have(value, "v + 0 = 0") {
            return;
        }
        if self.is_feature_set() {
            self.warn(CODE, divisor, message(Hazard::ZeroDivisor));
        } else {
            self.hazards.insert((ptr::from_ref(divisor), Hazard::ZeroDivisor), divisor);
        }
    }

    /// Checks the arguments of a function that has no finite result for some numbers.
    pub(super) fn check_domain(
        &mut self,
        call: &Function,
        name: &str,
        operands: &[&'a Expr],
        arguments: &[Typed],
    ) {
        let hazard = match name {
            "ln" | "log" | "log2" | "log10" => Some(Hazard::LogDomain),
            "log1p" => Some(Hazard::Log1pDomain),
            "sqrt" => Some(Hazard::SqrtDomain),
            "asin" | "acos" => Some(Hazard::ArcDomain),
            "exp" => Some(Hazard::ExpDomain),
            "pow" | "power" if !self.is_feature_set() => {
                return self.monitor_operands(call, Hazard::Power, operands);
            }
            "pow" | "power" => None,
            _ => return,
        };
        if let Some(hazard) = hazard.filter(|_| !self.is_feature_set()) {
            for &operand in operands {
                self.hazards.insert((ptr::from_ref(operand), hazard), operand);
            }
            return;
        }
        let is_undefined = Typed::derive(Type::Boolean, arguments, |sql| {
            format!("{name}({}) is null and ({}) is not null", sql.join(", "), sql.join(" + "))
        });
        if self.probe(&is_undefined, "v") == Some(true) {
            self.warn(CODE, call, message(Hazard::Power));
        }
    }

    /// Checks a binary operation, given its operands and its result.
    pub(super) fn check_hazards(&mut self, expr: &'a Expr, operands: &[Typed; 2], result: &mut Typed) {
        use BinaryOperator::{BitwiseAnd, Divide, Minus, Modulo, Multiply, Plus};
        let Expr::BinaryOp { left, op, right } = expr else { return };
        if matches!(op, Divide | Modulo) {
            self.check_divisor(right, &operands[1]);
        }
        let can_overflow = matches!(op, Plus | Minus | Multiply) && result.r#type == Type::Integer;
        if self.is_feature_set() {
            // Computed features are floats, so an overflow matters only where the low digits are used, as in a hash.
            if matches!(op, Modulo | BitwiseAnd) && operands[0].is_product {
                self.warn(CODE, left, message(Hazard::Overflow));
            }
            result.is_product = can_overflow
                && operands.iter().any(|value| value.is_product || *op == Multiply && value.origin.is_some());
        } else if can_overflow {
            // A float propagates, so one check covers a chain of operations.
            for operand in [&**left, &**right] {
                self.hazards.remove(&(ptr::from_ref(operand), Hazard::Overflow));
            }
            self.hazards.insert((ptr::from_ref(expr), Hazard::Overflow), expr);
        } else {
            // An earlier pass over a recursive query may have taken it for an integer.
            self.hazards.remove(&(ptr::from_ref(expr), Hazard::Overflow));
        }
    }

    /// Monitors the operands of an expression in a step, or warns if they cannot be observed.
    pub(super) fn monitor_operands(&mut self, place: &dyn Display, hazard: Hazard, operands: &[&Expr]) {
        if self.is_feature_set() || self.is_exhausted() || self.analysis.is_incomplete {
            return;
        }
        let warning = Note::warning(CODE, describe(place, message(hazard)));
        let extents: Option<Vec<_>> = operands.iter().map(|operand| extent(operand, &self.tokens)).collect();
        match extents {
            Some(extents) => self.analysis.monitor.add(extents, hazard, warning),
            None => self.add_warning(warning),
        }
    }

    /// Passes the hazards to the monitor, and warns of those that it cannot observe.
    pub(super) fn monitor_hazards(&mut self) {
        let mut found = Vec::new();
        for ((_, hazard), expr) in mem::take(&mut self.hazards) {
            let bytes = extent(expr, &self.tokens).map(|bytes| (bytes.start, bytes.end));
            found.push((bytes, hazard, describe(expr, message(hazard))));
        }
        // Addresses have no reproducible order.
        found.sort();
        for (bytes, hazard, text) in found {
            let warning = Note::warning(CODE, text);
            match bytes {
                Some((start, end)) => self.analysis.monitor.add(iter::once(start..end), hazard, warning),
                None => self.add_warning(warning),
            }
        }
    }
}
