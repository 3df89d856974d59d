//! Formats the amounts and the times of a forecast for a planner.

use dml_compute::forecast::ForecastSummary;
use jiff::civil::Date;

use crate::format;

/// Formats related amounts with thousands separators and the same number of decimals.
#[derive(Clone, Copy)]
pub(super) struct Amounts {
    decimals: usize,
}

impl Amounts {
    /// Gives the largest of the values at least three significant digits.
    pub(super) fn of(values: impl Iterator<Item = f64>) -> Self {
        let largest = values.map(f64::abs).fold(0.0, f64::max);
        let decimals = if largest > 0.0 { (2.0 - largest.log10().floor()).clamp(0.0, 9.0) } else { 0.0 };
        Self { decimals: decimals as usize }
    }

    pub(super) fn with_decimals(decimals: usize) -> Self {
        Self { decimals }
    }

    pub(super) fn text(self, value: f64) -> String {
        let digits = format!("{:.*}", self.decimals, value.abs());
        let (integer, fraction) = digits.split_at(digits.find('.').unwrap_or(digits.len()));
        let Ok(integer) = integer.parse() else { return format::number(value) };
        let is_negative = value < 0.0 && digits.contains(|digit| !"0.".contains(digit));
        format!("{}{}{fraction}", if is_negative { "-" } else { "" }, format::count(integer))
    }

    /// Like [`Self::text`], with a plus sign.
    pub(super) fn signed(self, value: f64) -> String {
        let text = self.text(value);
        if value > 0.0 && text != self.text(0.0) { format!("+{text}") } else { text }
    }
}

/// Shortens a time: a month to its name, and a time of day to its minutes.
pub(super) fn short_time(summary: &ForecastSummary, time: &str) -> String {
    if summary.period.as_deref() == Some("month")
        && let Some(date) = time.get(..10).and_then(|date| date.parse::<Date>().ok())
    {
        return date.strftime("%b %Y").to_string();
    }
    match (time.get(..10), time.get(11..16), time.get(16..19)) {
        (Some(date), Some(minutes), Some(":00")) => format!("{date} {minutes}"),
        _ => time.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn amounts_share_their_decimals() {
        let texts = |values: &[f64]| {
            let amounts = Amounts::of(values.iter().copied());
            Vec::from_iter(values.iter().map(|value| amounts.signed(*value))).join(" ")
        };
        assert_eq!(texts(&[1_234_567.8, -5438.2, -0.2, 0.2]), "+1,234,568 -5,438 0 0");
        assert_eq!(texts(&[12.34, -0.5]), "+12.3 -0.5");
        assert_eq!(texts(&[0.01234, 0.0]), "+0.0123 0.0000");
        assert_eq!(texts(&[1e30]), "+1.000e30");
    }
}
