//! The main reasons for each prediction in words, and the choice of everything that a model can say about its rows.

use std::{collections::BTreeMap, ops::Deref, sync::Arc};

use arrow_array::{ArrayRef, RecordBatch, StringArray};
use arrow_schema::{DataType, Field, Schema};
use dml_core::{IntervalCoverage, Note, Task};

use super::{Model, OutputOptions, PredictError, Predictor};
use crate::{
    explain::{Explanation, WordEffect},
    table::{Cell, ColumnView, restore_infinities},
};

const COLUMNS: [&str; 3] = ["reason_1", "reason_2", "reason_3"];

/// The coverage of the interval that is added without a request.
const DEFAULT_COVERAGE: f64 = 0.9;

/// A contribution below this share of the row's largest is rounding error.
const NEGLIGIBLE_SHARE: f64 = 1e-9;

/// Limits on what a reason quotes.
const MAX_TEXT_CHARS: usize = 40;
const MAX_WORDS: usize = 2;
const MAX_DECIMAL_CHARS: usize = 10;

/// Limits on the rows that are explained at a time: multiplications, which bound the time until progress is shown or a
/// cancellation is noticed, and contributions.
const SLICE_COST: u64 = 1 << 31;
const SLICE_CELLS: usize = 1 << 20;
const MIN_SLICE_ROWS: usize = 64;

impl<M: Deref<Target = Model> + Sync> Predictor<M> {
    /// Adds an interval and the reasons to `options`, as far as the model has them. Returns notes that say what those
    /// columns mean, or why they are absent. The reasons are left out if a row takes more than `max_cost` multiplications,
    /// given that it has at most about `text_bytes` of text.
    #[doc(hidden)]
    pub fn add_reasons(&self, options: &mut OutputOptions, max_cost: u64, text_bytes: u64) -> Vec<Note> {
        let model = self.model();
        let mut notes = Vec::new();
        if model.task == Task::Regression
            && let Some(coverage) = options.interval.or(IntervalCoverage::new(DEFAULT_COVERAGE))
        {
            match model.check_interval(coverage) {
                Ok(()) => {
                    options.interval = Some(coverage);
                    let percent = (coverage.share() * 1e6).round() / 1e4;
                    let message = format!(
                        "the true value lies between lower and upper in about {percent}% of the rows"
                    );
                    notes.push(Note::info("interval", message));
                }
                Err(error) => notes.push(Note::info("no-interval", error.to_string())),
            }
        }
        let absent = |why: String| Note::info("no-reasons", format!("the rows have no reasons: {why}"));
        notes.push(match self.explanation_cost() {
            Ok(cost) if cost.saturating_add(self.top_words_cost(cost, text_bytes)) <= max_cost => {
                options.reasons = true;
                let message = format!(
                    "the reasons are the columns that move a row's prediction the most, compared with an average \
                     training row; 'raises' and 'lowers' refer to {}",
                    self.explained_output(options)
                );
                Note::info("reasons", message)
            }
            Ok(_) => absent(
                "explaining this many would take too long for a download; to explain them on your machine, run `dml \
                 predict --reasons` without --name and scheduling options".into(),
            ),
            Err(error) => absent(error.to_string()),
        });
        notes
    }

    fn explained_output(&self, options: &OutputOptions) -> String {
        let model = self.model();
        let target = if model.target.is_empty() { "the target" } else { &model.target };
        if model.task == Task::Regression {
            return format!("the prediction of {target}");
        }
        let class = self.explained_class(options).and_then(|class| model.classes.get(class));
        format!("the probability that {target} is {}", class.map_or("the predicted class", String::as_str))
    }

    /// Returns the number of rows to pass to [`Self::output`] at a time. Fails if the model cannot explain them.
    #[doc(hidden)]
    pub fn slice_rows(&self, options: OutputOptions) -> Result<usize, PredictError> {
        if !options.explain && !options.reasons {
            return Ok(usize::MAX);
        }
        let by_cost = SLICE_COST / self.explanation_cost()?.max(1);
        let by_size = SLICE_CELLS / self.model().features.len().max(1);
        Ok(by_size.min(by_cost as usize).max(MIN_SLICE_ROWS))
    }

    /// Returns the columns of `predicted`, followed by the reasons for the rows of `batch`.
    pub(super) fn append_reasons(
        &self,
        predicted: &RecordBatch,
        batch: &RecordBatch,
        explanation: &Explanation,
    ) -> Result<RecordBatch, PredictError> {
        let names: Vec<&str> =
            batch.schema_ref().fields().iter().map(|field| field.name().as_str()).collect();
        let used = self.model.used_features().map(|(feature, _)| feature.name.as_str());
        let positions: BTreeMap<&str, usize> = used.zip(self.model.find_inputs(&names)?).collect();
        let input = |feature: &String| {
            let at = *positions.get(feature.as_str())?;
            Some((names[at], restore_infinities(batch.column(at))))
        };
        let inputs: Vec<Option<(&str, ArrayRef)>> = explanation.features.iter().map(input).collect();

        let mut reasons = COLUMNS.map(|_| Vec::with_capacity(batch.num_rows()));
        for (row, contributions) in explanation.contributions.rows().into_iter().enumerate() {
            let mut largest = largest(contributions.iter().copied()).into_iter().filter_map(|feature| {
                let (name, values) = inputs[feature].as_ref()?;
                let words = explanation.words.get(&explanation.features[feature]);
                let words = words.map_or(&[][..], |rows| &rows[row]);
                Some(describe(name, ColumnView::new(values)?.cell(row), words, contributions[feature]))
            });
            reasons.iter_mut().for_each(|column| column.push(largest.next()));
        }

        let mut fields = predicted.schema().fields().to_vec();
        let mut arrays = predicted.columns().to_vec();
        for (name, column) in COLUMNS.into_iter().zip(reasons) {
            fields.push(Arc::new(Field::new(name, DataType::Utf8, true)));
            arrays.push(Arc::new(StringArray::from(column)));
        }
        Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), arrays)
            .expect("every column has one value per row"))
    }
}

/// Returns the positions of the contributions with the largest magnitudes, in that order. The first wins a tie.
fn largest(contributions: impl Iterator<Item = f64>) -> Vec<usize> {
    let mut top: Vec<(usize, f64)> = Vec::with_capacity(COLUMNS.len() + 1);
    for (at, size) in contributions.map(f64::abs).enumerate().filter(|(_, size)| *size > 0.0) {
        top.insert(top.partition_point(|(_, other)| *other >= size), (at, size));
        top.truncate(COLUMNS.len());
    }
    let floor = top.first().map_or(0.0, |(_, size)| size * NEGLIGIBLE_SHARE);
    top.into_iter().filter(|(_, size)| *size >= floor).map(|(at, _)| at).collect()
}

/// Words a reason, such as `Contract is Month-to-month (raises)`. Free text is represented by the `words` that act in the
/// direction of its contribution.
fn describe(name: &str, value: Cell, words: &[WordEffect], contribution: f64) -> String {
    let direction = if contribution > 0.0 { "raises" } else { "lowers" };
    let agreeing = words.iter().filter(|word| word.effect * contribution > 0.0).take(MAX_WORDS);
    let quoted: Vec<String> = agreeing.map(|word| format!("'{}'", shorten(&word.word))).collect();
    if quoted.is_empty() {
        format!("{name} is {} ({direction})", spell(value))
    } else {
        format!("{name} contains {} ({direction})", quoted.join(" and "))
    }
}

fn spell(value: Cell) -> String {
    let mut text = String::new();
    value.write(&mut text);
    match value {
        Cell::Missing => "missing".into(),
        Cell::Text(text) if text.trim().is_empty() => "empty".into(),
        Cell::Text(text) => shorten(text),
        Cell::Float(number) if number.fract() != 0.0 && text.len() > MAX_DECIMAL_CHARS => {
            // Six significant digits, or two decimals if those are more.
            let rounded = if number.abs() < 1e4 { format!("{number:.5e}") } else { format!("{number:.2}") };
            text.clear();
            Cell::Float(rounded.parse().unwrap_or(number)).write(&mut text);
            text.trim_end_matches(".0").into()
        }
        Cell::Float(_) => text.trim_end_matches(".0").into(),
        // A table has a time of day on this date.
        Cell::DateTime(_) => text.trim_start_matches("1970-01-01T").replace('T', " "),
        Cell::Integer(_) | Cell::Boolean(_) | Cell::Date(_) => text,
    }
}

/// Returns the start of a text, on one line.
fn shorten(text: &str) -> String {
    let mut chars = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    let start: String = chars.by_ref().take(MAX_TEXT_CHARS).collect();
    if chars.next().is_some() { start + "…" } else { start }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_contributions_come_first_and_zeros_are_no_reasons() {
        assert_eq!(largest([0.1, -3.0, 2.0, 0.5, -2.0].into_iter()), [1, 2, 4]);
        assert_eq!(largest([0.0, 1.0, f64::NAN, -1e-15].into_iter()), [1]);
    }

    #[test]
    fn a_reason_names_the_value_and_the_direction() {
        let reason = |value| describe("x", value, &[], -1.0);
        assert_eq!(describe("Plan", Cell::Text("Monthly"), &[], 0.2), "Plan is Monthly (raises)");
        assert_eq!(reason(Cell::Missing), "x is missing (lowers)");
        assert_eq!(reason(Cell::Float(100.0)), "x is 100 (lowers)");
        assert_eq!(reason(Cell::Float(0.1 + 0.2)), "x is 0.3 (lowers)");
        assert_eq!(reason(Cell::Float(1_234_567.891_234)), "x is 1234567.89 (lowers)");
        assert_eq!(reason(Cell::DateTime(30_600_000)), "x is 08:30:00 (lowers)");
        assert_eq!(reason(Cell::Text(&"a\n".repeat(30))), format!("x is {}… (lowers)", "a ".repeat(20)));

        let words = [("refund", 2.0), ("thanks", -1.0), ("late", 0.5), ("again", 0.1)];
        let words = words.map(|(word, effect)| WordEffect::new(word.into(), effect));
        assert_eq!(
            describe("mail", Cell::Text("…"), &words, 1.0),
            "mail contains 'refund' and 'late' (raises)"
        );
    }
}
