//! Giving months and times of day the spelling of their file where a query uses them as text.

use std::fmt::Display;

use dml_compute::table::{Note, TimeSpelling};
use sqlparser::ast::Expr;

use super::{
    Checker,
    types::{Type, Typed, quote},
};
use crate::{syntax::extent, time::SPELL_FUNCTION};

/// Returns the spelling that all values other than null have.
pub(super) fn common_spelling(values: &[Typed]) -> Option<TimeSpelling> {
    let mut spellings = values.iter().filter(|value| value.r#type != Type::Null).map(|value| value.spelling);
    let first = spellings.next()?;
    first.filter(|_| spellings.all(|other| other == first))
}

fn spell(sql: &str, spelling: TimeSpelling) -> String {
    format!("{SPELL_FUNCTION}({sql}, {})", quote(spelling.pattern()))
}

impl Checker<'_> {
    /// Returns the value that an operation on text gets for an operand.
    pub(super) fn spelled(&mut self, operand: &Expr, value: Typed) -> Typed {
        let Some(spelling) = value.spelling else { return value };
        if self.is_feature_set() {
            self.analysis.text_columns.extend(value.origin.clone());
            return value;
        }
        let Some(bytes) = extent(operand, &self.tokens) else { return value };
        self.analysis.spelled.insert((bytes.start, bytes.end), spelling);
        let example = spelling.write(0).map(|text| quote(&text));
        Typed { example, ..Typed::derive(Type::Text, &[value], |sql| spell(&sql[0], spelling)) }
    }

    /// Like [`Self::spelled`], for several operands.
    pub(super) fn spell_all(&mut self, operands: &[&Expr], values: &mut [Typed]) {
        for (operand, value) in operands.iter().zip(values) {
            *value = self.spelled(operand, value.clone());
        }
    }

    /// Returns the spelling of a column that has the rows of several, and warns if it loses theirs.
    pub(super) fn combined_spelling(
        &mut self,
        column: &str,
        values: &[Typed],
        r#type: Type,
    ) -> Option<TimeSpelling> {
        let common = common_spelling(values);
        if common.is_none() && r#type.is_temporal() && values.iter().any(|value| value.spelling.is_some()) {
            let message = "combines months or times of day with others that are spelled differently, so it is written as \
                           full dates; format each with strftime";
            self.add_warning(Note::warning("date-as-text", message).in_column(column));
        }
        common
    }

    pub(super) fn use_as_time(&mut self, value: &Typed) {
        self.analysis.time_columns.extend(value.spelling.and(value.origin.clone()));
    }

    /// Warns of a call of `substr` that expects the time of day to follow a date.
    pub(super) fn check_substring(&mut self, call: &dyn Display, operands: &[&Expr], text: &Typed) {
        let start = operands.get(1).and_then(|start| start.to_string().parse::<u32>().ok());
        if text.spelling.is_some() && start.is_some_and(|start| start > 11) {
            let message = "sees a time of day as its file spells it, without a date: write strftime('%H', x) for the hour";
            self.warn("date-as-text", call, message);
        }
    }

    /// Returns `true` if a feature set tests a column for a month or a time of day, which needs the column as text.
    pub(super) fn equals_as_text(&mut self, time: &Typed, string: &Typed) -> bool {
        let is_partial = string.literal.as_deref().and_then(TimeSpelling::parse).is_some();
        let needs_text = self.is_feature_set() && time.spelling.is_some() && is_partial;
        if needs_text {
            self.analysis.text_columns.extend(time.origin.clone());
        }
        needs_text
    }

    /// Returns `true` if a step can compare months or times of day with a string, because that spells one too.
    pub(super) fn compares_as_time(&mut self, time: &Typed, string: &Typed) -> bool {
        let Some(spelling) = time.spelling else { return false };
        if self.is_feature_set() {
            // Only these spellings sort as their times do.
            let shape = match spelling.pattern() {
                "%Y-%m" => "????-??",
                "%H:%M" => "??:??",
                "%H:%M:%S" => "??:??:??",
                _ => "",
            };
            if self.may_have(string, &format!("v not glob '{shape}'")) {
                self.use_as_time(time);
            } else {
                self.analysis.text_columns.extend(time.origin.clone());
            }
            return false;
        }
        let is_time = !self.may_have(string, &format!("{} is null", spell("v", spelling)));
        self.analysis.has_partial_dates |= is_time;
        is_time
    }
}
