//! Checking comparisons, and making those of computed dates chronological.

use std::{borrow::Cow, cmp::Ordering, fmt::Display};

use sqlparser::ast::{BinaryOperator, Expr, InTarget};

use super::{
    Checker,
    probes::IS_NO_NUMBER,
    types::{Case, Collation, Type, Typed, quote},
};
use crate::{syntax::extent, time::parse_instant};

/// The collation that is added to comparisons of computed dates.
pub(crate) const INSTANT_COLLATION: &str = "instant";

/// Compares times chronologically. Other strings keep their order, because SQLite passes an explicit collation on to
/// the expressions around a comparison, such as a `CASE` that yields labels.
pub(crate) fn compare_instants(left: &str, right: &str) -> Ordering {
    canonical(left).cmp(&canonical(right))
}

fn canonical(text: &str) -> Cow<'_, str> {
    if text.as_bytes().get(4) != Some(&b'-') {
        return Cow::Borrowed(text);
    }
    parse_instant(text).map_or(Cow::Borrowed(text), |instant| Cow::Owned(instant.to_string()))
}

impl<'a> Checker<'a> {
    pub(super) fn comparison(
        &mut self,
        place: &dyn Display,
        op: &BinaryOperator,
        operands: [&'a Expr; 2],
        values: &[Typed; 2],
    ) -> Typed {
        let has_sample = if operands.iter().any(|operand| matches!(operand, Expr::Tuple(_))) {
            let [left, right] = operands.map(|operand| self.row(operand));
            for (left, right) in left.iter().zip(&right) {
                self.compare(place, &BinaryOperator::Eq, left, right, &[]);
            }
            false
        } else {
            self.compare(place, op, &values[0], &values[1], &operands)
        };
        let mut value = predicate(values, has_sample, |sql| format!("{} {op} {}", sql[0], sql[1]));
        value.is_nullable &= !matches!(op, BinaryOperator::Is | BinaryOperator::IsNot);
        value
    }

    pub(super) fn between(
        &mut self,
        place: &Expr,
        operand: &'a Expr,
        low: &'a Expr,
        high: &'a Expr,
    ) -> Typed {
        let [value, from, to] = [operand, low, high].map(|expr| self.expr(expr));
        let above = self.comparison(place, &BinaryOperator::GtEq, [operand, low], &[value.clone(), from]);
        let below = self.comparison(place, &BinaryOperator::LtEq, [operand, high], &[value, to]);
        Typed::derive(Type::Boolean, &[above, below], |sql| sql.join(" and "))
    }

    pub(super) fn membership(&mut self, place: &Expr, operand: &'a Expr, target: &'a InTarget) -> Typed {
        let mut fields = self.row(operand);
        let rows: Vec<Vec<Typed>> = match target {
            InTarget::List(items) => items.iter().map(|item| self.row(item)).collect(),
            InTarget::Subquery(query) => {
                vec![self.query(query, false).columns.into_iter().map(|column| column.value).collect()]
            }
            _ => return self.unchecked(),
        };
        let is_list = matches!(target, InTarget::List(_));
        let mut has_sample = is_list && fields.len() == 1;
        for (field, item) in rows.iter().flat_map(|row| fields.iter().zip(row)) {
            // Only the left side decides how the items of a list are compared.
            let item = Typed {
                has_affinity: item.has_affinity && !is_list,
                collation: item.collation.filter(|_| !is_list),
                ..item.clone()
            };
            has_sample &= self.compare(place, &BinaryOperator::Eq, field, &item, &[operand]);
        }
        fields.extend(rows.into_iter().flatten());
        let value = predicate(&fields, has_sample, |sql| match sql.split_first() {
            Some((operand, items)) => format!("{operand} in ({})", items.join(", ")),
            None => String::new(),
        });
        if is_list { value } else { value.identified_by(place) }
    }

    /// Checks that two values compare by their meaning. A collation may be added to any of `operands`.
    ///
    /// Returns `false` if the outcome depends on an affinity or a collation, which their samples may not share.
    pub(super) fn compare(
        &mut self,
        place: &dyn Display,
        op: &BinaryOperator,
        left: &Typed,
        right: &Typed,
        operands: &[&Expr],
    ) -> bool {
        if left.r#type == Type::Null || right.r#type == Type::Null {
            return true;
        }
        if left.r#type.is_number() && right.r#type.is_number() {
            self.check_near_tie(place, op, left, right, operands);
            return true;
        }
        // A literal that looks like a date is a plain string to a text column.
        let is_time = |value: &Typed, other: &Typed| {
            value.r#type.is_temporal() && (value.literal.is_none() || !other.r#type.is_text())
        };
        if left.r#type.is_number() {
            self.compare_with_number(place, op, left, right);
        } else if right.r#type.is_number() {
            self.compare_with_number(place, op, right, left);
        } else if is_time(left, right) || is_time(right, left) {
            self.compare_times(place, op, left, right, operands);
            return left.r#type == right.r#type;
        } else {
            for (value, other) in [(left, right), (right, left)] {
                if value.r#type == Type::Unknown
                    && other.r#type.is_text()
                    && self.suspects(value, "typeof(v) <> 'text'")
                {
                    self.compare_with_number(place, op, value, other);
                }
            }
            return true;
        }
        false
    }

    fn compare_with_number(
        &mut self,
        place: &dyn Display,
        op: &BinaryOperator,
        number: &Typed,
        other: &Typed,
    ) {
        if other.r#type.is_temporal() {
            let message = "compares a date with a number: put a date in quotes, as in '2026-01-31', or write year(x) or unixepoch(x)";
            return self.warn("sql-dates", place, message);
        }
        let is_equality = matches!(
            op,
            BinaryOperator::Eq | BinaryOperator::NotEq | BinaryOperator::Is | BinaryOperator::IsNot
        );
        let is_wrong = if other.r#type == Type::Unknown {
            self.suspects(other, "typeof(v) = 'text'")
        } else if number.has_affinity {
            other.r#type != Type::Digits && self.may_have(other, IS_NO_NUMBER)
        } else if other.has_affinity && is_equality && number.r#type == Type::Integer {
            self.may_have(other, "v <> cast(cast(v as integer) as text)")
        } else {
            true
        };
        if is_wrong {
            let message = "compares text with a number or a boolean, which SQLite does not do by value: give both sides \
                           one type, with CAST(x AS REAL) or by adding or removing quotes";
            self.warn("sql-conversion", place, message);
        }
    }

    fn compare_times(
        &mut self,
        place: &dyn Display,
        op: &BinaryOperator,
        left: &Typed,
        right: &Typed,
        operands: &[&Expr],
    ) {
        let is_chronological = left.collation.or(right.collation) == Some(Collation::Chronological);
        // A prefix sorts before the strings that it starts, which suits `>=` and `<` if it is on the right.
        let allows_shorter_right = matches!(op, BinaryOperator::GtEq | BinaryOperator::Lt);
        let allows_shorter_left = matches!(op, BinaryOperator::LtEq | BinaryOperator::Gt);
        for (time, other, allows_prefix) in
            [(left, right, allows_shorter_right), (right, left, allows_shorter_left)]
        {
            if other.r#type == Type::Date
                && (time.r#type == Type::Date || time.r#type.is_temporal() && allows_prefix)
            {
                return;
            }
            if other.r#type.is_temporal() {
                continue;
            }
            if matches!(op, BinaryOperator::Eq | BinaryOperator::NotEq) && self.equals_as_text(time, other) {
                return;
            }
            if !self.check_compared_string(place, time, other, allows_prefix) {
                return;
            }
            if self.is_feature_set()
                && self.may_have(other, "substr(v, 11) glob '*[+-]*' or v glob '*.[0-9][0-9][0-9][0-9]*'")
            {
                self.require_current_dialect(
                    "sql-dates",
                    place,
                    "misreads a time with an offset or microseconds",
                );
            }
        }
        // Date-times have one form, except that a literal or 'subsec' may add a fraction of zero.
        let is_plain = |value: &Typed| value.r#type == Type::DateTime && !has_zero_fraction(value);
        if is_chronological || is_plain(left) && is_plain(right) {
            return;
        }
        // A subquery may be a row value, which takes no collation.
        let mut scalars = operands.iter().rev().filter(|operand| !matches!(operand, Expr::Subquery(_)));
        if !self.is_feature_set()
            && let Some(bytes) = scalars.find_map(|operand| extent(operand, &self.tokens))
        {
            self.analysis.collations.insert(bytes.end);
        } else {
            self.warn(
                "sql-dates",
                place,
                "compares times of different forms as strings: put both sides in datetime(x)",
            );
        }
    }

    /// Checks a value by which rows are grouped or deduplicated.
    pub(super) fn check_key(&mut self, place: &dyn Display, value: &Typed) {
        if value.r#type == Type::DateOrTime && value.collation != Some(Collation::Chronological) {
            self.warn(
                "sql-dates",
                place,
                "tells a date from the date-time of its midnight: put the dates in datetime(x)",
            );
        }
    }

    /// Checks `like(pattern, text[, escape])`.
    pub(super) fn like(&mut self, place: &dyn Display, arguments: &[Typed]) -> Typed {
        let [pattern, text, rest @ ..] = arguments else { return self.unchecked() };
        self.use_as_text(place, text);
        let is_lowercase = |value: &Typed| {
            value.literal.as_ref().map_or(value.case == Some(Case::Lower), |text| {
                !text.contains(|c: char| c.is_ascii_uppercase())
            })
        };
        let is_uppercase = |value: &Typed| {
            value.literal.as_ref().map_or(value.case == Some(Case::Upper), |text| {
                !text.contains(|c: char| c.is_ascii_lowercase())
            })
        };
        let has_one_case = is_lowercase(pattern) && (is_lowercase(text) || is_uppercase(pattern))
            || is_uppercase(pattern) && is_uppercase(text);
        let depends_on_case = match pattern.sample_sql().filter(|_| pattern.is_constant() && rest.is_empty())
        {
            _ if has_one_case => false,
            Some(sql) => {
                let wildcards = [("[", "[[]"), ("*", "[*]"), ("?", "[?]"), ("%", "*"), ("_", "?")];
                let glob = wildcards.iter().fold(sql.clone(), |glob, (from, to)| {
                    format!("replace({glob}, {}, {})", quote(from), quote(to))
                });
                self.may_have(text, &format!("v like {sql} and v not glob {glob}"))
            }
            None => [pattern, text].iter().any(|value| self.may_have(value, "v glob '*[A-Z]*'")),
        };
        if depends_on_case {
            let message = "ignores case, unlike LIKE in standard SQL: write lower(x) LIKE with a lowercase pattern, or \
                           GLOB to respect case";
            self.warn("sql-case", place, message);
        }
        Typed::call(Type::Boolean, "like", arguments)
    }
}

fn has_zero_fraction(value: &Typed) -> bool {
    value.sample_sql().is_some_and(|sql| [".000", "subsec", "%f"].iter().any(|part| sql.contains(*part)))
}

fn predicate(operands: &[Typed], has_sample: bool, render: impl Fn(&[String]) -> String) -> Typed {
    let mut value = Typed::derive(Type::Boolean, operands, render);
    if !has_sample {
        value.sample = None;
    }
    value
}
