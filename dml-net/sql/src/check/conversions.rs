//! Checking casts, and the conversions that SQLite makes on its own.

use std::fmt::Display;

use super::{
    Checker,
    precision::common_decimal,
    probes::IS_NO_NUMBER,
    spellings::common_spelling,
    types::{Type, Typed},
};

const DATE_AS_NUMBER: &str = "uses a date as a number, of which SQLite would read only the year: write \
    julianday(a) - julianday(b) for the days between two, date(x, '+7 days') to shift one, or julianday(x) for a number";

const TEXT_AS_NUMBER: &str = "computes with text, which SQLite reads as 0, as null or as its leading digits unless it is \
    a number: clean it with replace() or nullif() and write CAST(x AS REAL); for a time, write julianday(x); to join \
    strings, write a || b";

impl Checker<'_> {
    /// Returns the type of the number that a value is converted to.
    pub(super) fn use_as_number(&mut self, place: &dyn Display, value: &Typed) -> Type {
        if value.r#type.is_temporal() {
            self.report_mistake(place, DATE_AS_NUMBER);
        } else if matches!(value.r#type, Type::Text | Type::Unknown) {
            match self.probe(value, IS_NO_NUMBER) {
                Some(false) => {}
                // A condition that the probe lacks may select just the numbers, if there are any.
                Some(true)
                    if !self.has_conditions || !self.may_have(value, &format!("not {IS_NO_NUMBER}")) =>
                {
                    self.report_mistake(place, TEXT_AS_NUMBER)
                }
                None if value.r#type == Type::Unknown && value.rows().is_none() => {}
                Some(true) | None => self.warn("sql-conversion", place, TEXT_AS_NUMBER),
            }
        }
        value.r#type.numeric()
    }

    pub(super) fn use_as_integer(&mut self, place: &dyn Display, value: &Typed) -> Type {
        self.use_as_number(place, value);
        self.check_truncation(place, value);
        Type::Integer
    }

    fn check_truncation(&mut self, place: &dyn Display, value: &Typed) {
        if self.may_have_fraction(value) {
            let message = "truncates fractions, which other databases round: apply trunc(x), floor(x) or round(x) first";
            self.warn("sql-conversion", place, message);
        }
    }

    pub(super) fn use_as_text(&mut self, place: &dyn Display, value: &Typed) {
        if value.r#type == Type::Boolean {
            let message = "spells a boolean as 1 or 0: write CASE x WHEN true THEN 'true' WHEN false THEN 'false' END, \
                           or CAST(x AS INTEGER)";
            self.warn("sql-conversion", place, message);
        }
        self.check_partial_dates(value);
    }

    pub(super) fn use_as_condition(&mut self, place: &dyn Display, value: &Typed) {
        if value.r#type.is_temporal() || value.r#type == Type::Text && self.may_have(value, IS_NO_NUMBER) {
            let message = "uses text as a condition, which is false unless it starts with a number: compare it, as in \
                           x = 'true' or x IS NOT NULL";
            self.warn("sql-conversion", place, message);
        }
    }

    /// Returns the type of an expression or a column that has any of these values.
    pub(super) fn common_type(&mut self, place: &dyn Display, values: &[Typed]) -> Type {
        let common = values.iter().map(|value| value.r#type).fold(Type::Null, Type::union);
        if common == Type::Text && values.iter().any(|value| value.r#type.is_number()) {
            let message = "mixes numbers with text or dates, which sort after every number and make the result text: \
                           give all values one type";
            self.warn("sql-conversion", place, message);
        }
        for value in values.iter().filter(|value| common == Type::Text && value.spelling.is_some()) {
            self.check_partial_dates(value);
        }
        common
    }

    /// Returns the result of a function that picks one of `results`.
    pub(super) fn choice(
        &mut self,
        place: &dyn Display,
        name: &str,
        arguments: &[Typed],
        results: &[Typed],
    ) -> Typed {
        let value = Typed::call(self.common_type(place, results), name, arguments);
        // A probe would miss the branch that the added nulls take.
        let is_padded = arguments.iter().filter_map(Typed::rows).any(|rows| rows.is_padded);
        Typed {
            sample: value.sample.clone().filter(|_| !is_padded),
            is_nullable: results.iter().any(|value| value.is_nullable),
            origin: results.first().and_then(|value| value.origin.clone()),
            spelling: common_spelling(results),
            example: None,
            decimal: common_decimal(results),
            ..value
        }
    }

    /// Checks a cast to the type `target`, which is in lowercase.
    pub(super) fn cast(&mut self, place: &dyn Display, value: Typed, target: &str) -> Typed {
        let (name, size) = target.split_once('(').unwrap_or((target, ""));
        let has = |parts: &[&str]| parts.iter().any(|part| name.contains(*part));
        // SQLite looks for these parts in this order, and takes any other name for a numeric type.
        let (r#type, affinity) = if has(&["int"]) && !has(&["interval", "point"]) {
            self.check_numeric_cast(place, &value);
            self.check_truncation(place, &value);
            (Type::Integer, "integer")
        } else if has(&["char", "clob", "text"]) {
            self.use_as_text(place, &value);
            self.check_printed_digits(place, &value);
            (if value.r#type == Type::Integer { Type::Digits } else { Type::Text }, "text")
        } else if has(&["blob"]) {
            (Type::Unknown, "blob")
        } else if has(&["real", "floa", "doub"]) {
            self.check_numeric_cast(place, &value);
            (value.r#type.numeric().union(Type::Whole), "real")
        } else if matches!(name, "numeric" | "decimal" | "dec" | "number") {
            self.check_numeric_cast(place, &value);
            self.check_scale(place, &value, size);
            (value.r#type.numeric(), "numeric")
        } else if matches!(name, "boolean" | "bool") {
            self.check_boolean_cast(place, &value);
            (Type::Boolean, "numeric")
        } else {
            let message = "names a type that SQLite lacks, and would yield a number: cast to TEXT, INTEGER or REAL, or \
                           write date(x), datetime(x), time(x) or json(x)";
            self.report_mistake(place, message);
            (Type::Unknown, "numeric")
        };
        Typed {
            has_affinity: true,
            collation: value.collation,
            ..Typed::derive(r#type, &[value], |sql| format!("cast({} as {affinity})", sql[0]))
        }
    }

    fn check_numeric_cast(&mut self, place: &dyn Display, value: &Typed) {
        if value.r#type.is_temporal() {
            self.report_mistake(place, DATE_AS_NUMBER);
        } else if matches!(value.r#type, Type::Text | Type::Unknown)
            && self.probe(value, IS_NO_NUMBER).unwrap_or(value.r#type == Type::Text || value.rows().is_some())
        {
            let message = "turns text that is not a number into 0 or its leading digits: clean it with replace() or nullif() first";
            self.warn("sql-conversion", place, message);
        }
    }

    /// `size` is what follows the opening parenthesis of a decimal type.
    fn check_scale(&mut self, place: &dyn Display, value: &Typed, size: &str) {
        /// The scale that DuckDB gives a decimal type without a size.
        const DEFAULT_SCALE: u8 = 3;
        let given: Option<u8> =
            size.split_once(',').and_then(|(_, scale)| scale.trim_matches([' ', ')']).parse().ok());
        let scale = given.unwrap_or(if size.is_empty() { DEFAULT_SCALE } else { 0 });
        if self.may_have_fraction(value) && self.may_have(value, &format!("v + 0 <> round(v + 0, {scale})")) {
            self.warn(
                "sql-conversion",
                place,
                &format!("does not round: write round(x, {scale}), or CAST(x AS REAL)"),
            );
        }
    }

    fn check_boolean_cast(&mut self, place: &dyn Display, value: &Typed) {
        let is_no_boolean = "v not in (0, 1, '0', '1')";
        if value.r#type != Type::Boolean && self.may_have(value, is_no_boolean) {
            let message = "keeps a number as it is, and reads 'true' as 0: write x <> 0 or x = 'true'";
            if value.r#type.is_text() && self.probe(value, is_no_boolean).is_some()
                || value.r#type.is_temporal()
            {
                self.report_mistake(place, message);
            } else {
                self.warn("sql-conversion", place, message);
            }
        }
    }
}
