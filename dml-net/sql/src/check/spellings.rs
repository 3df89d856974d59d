//! Giving months and times of day the spelling of their file where a query uses them as text.

use dml_compute::table::TimeSpelling;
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
        Typed::derive(Type::Text, &[value], |sql| spell(&sql[0], spelling))
    }

    /// Like [`Self::spelled`], for several operands.
    pub(super) fn spell_all(&mut self, operands: &[&Expr], values: &mut [Typed]) {
        for (operand, value) in operands.iter().zip(values) {
            *value = self.spelled(operand, value.clone());
        }
    }

    /// Returns `true` if a step can compare months or times of day with a string, because that spells one too.
    pub(super) fn compares_as_time(&mut self, time: &Typed, string: &Typed) -> bool {
        let Some(spelling) = time.spelling else { return false };
        if self.is_feature_set() {
            self.analysis.text_columns.extend(time.origin.clone());
            return false;
        }
        let is_time = !self.may_have(string, &format!("{} is null", spell("v", spelling)));
        self.analysis.has_partial_dates |= is_time;
        is_time
    }
}
