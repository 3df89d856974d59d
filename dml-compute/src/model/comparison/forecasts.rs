//! Compares two forecasters on the steps that both forecast. Each combines the rows of the table as its training did.

use std::collections::{BTreeMap, BTreeSet};

use arrow_array::{ArrayRef, RecordBatch, UInt32Array};
use dml_core::{Metric, Note, Recipe};

use super::{CORRELATED_ERRORS, Comparison, Contender, UNUSABLE_LABELS, refusal, zeros_note};
use crate::{
    forecast::{ForecastSummary, Forecaster, ScoredRows, ScoredStep},
    metrics::{MIN_PANEL, Outcome, PanelValue, SegmentTally, Weight, panel_differences},
    model::{
        CategoryReport, Model, PredictError,
        inputs::column_names,
        segments::{BREAKDOWN_BINS, covers},
    },
    table::{Cell, CellMap, ColumnView, RowErrors, counted, find_columns},
};

/// Returns `true` if both models are forecasters whose series and times have the same columns and meaning.
pub fn is_by_step(models: [&Model; 2]) -> bool {
    let [first, second] = models.map(|model| {
        let recipe = Recipe::from_params(&model.params);
        let options = recipe.forecast?;
        Some((recipe.time, options.time_of_day, options.timezone, options.series))
    });
    first.is_some() && first == second
}

/// Estimates the memory for one forecaster's values in a comparison.
pub fn forecast_bytes(summary: &ForecastSummary) -> u64 {
    summary.series_count * u64::from(summary.horizon) * (256 + 8 * summary.known.len() as u64)
}

/// One forecaster's view of the table.
struct Side<'a> {
    name: &'a str,
    model: &'a Model,
    forecaster: &'a Forecaster,
    rows: ScoredRows<'a>,
    steps: Vec<ScoredStep>,
}

/// Completes `result`, which has the names and the target.
pub(super) fn compare(
    [first, second]: [Contender<'_>; 2],
    by: Option<&str>,
    mut result: Comparison,
) -> Result<Comparison, PredictError> {
    let mut failed = Vec::new();
    let forecaster = first.predictor.forecaster().expect("both models are forecasters");
    let mut labels = by.map(|column| Labels::new(column, forecaster));
    let first = Side::read(first, labels.as_mut(), &mut failed, &mut result)?;
    let second = Side::read(second, None, &mut failed, &mut result)?;
    result.failed_rows = failed.iter().filter(|has_failed| **has_failed).count() as u64;
    let sides = [&first, &second];
    let pairs = common_steps(sides)?;
    result.scored_rows = pairs.len() as u64;

    let value = |[first, second]: &[&ScoredStep; 2], scale: f64| PanelValue {
        series: first.series,
        time: first.time,
        forecasts: [first.forecast / scale, second.forecast / scale],
        actual: first.actual / scale,
    };
    result.metrics = panel_differences(&Vec::from_iter(pairs.iter().map(|pair| value(pair, 1.0))));
    // With its own scale, a model could win by its history instead of by its forecast.
    let scaled = Vec::from_iter(pairs.iter().filter_map(|pair| Some(value(pair, pair[0].mase_scale?))));
    let mase = panel_differences(&scaled).remove(Metric::Mae.name());
    result.metrics.extend(mase.map(|mase| (Metric::Mase.name().into(), mase)));

    if first.forecaster.options.gaps != second.forecaster.options.gaps {
        let zeros = |side: &Side| side.steps.iter().filter(|step| step.is_gap).count();
        result.notes.extend(sides.into_iter().find_map(|side| zeros_note(side.name, zeros(side))));
    }
    result.notes.push(coverage_note(&pairs, first.forecaster));
    if let Some(labels) = labels {
        result.segments = Some([0, 1].map(|at| {
            let coverage = sides[at].model.default_coverage();
            let steps = Vec::from_iter(pairs.iter().map(|pair| pair[at]));
            let bounds = coverage.map(|coverage| sides[at].rows.bounds(&steps, coverage)).unwrap_or_default();
            let mut tally = SegmentTally::new(BREAKDOWN_BINS);
            for (row, (step, [first, _])) in steps.iter().zip(&pairs).enumerate() {
                let is_covered = bounds.get(row).map(|bounds| covers(*bounds, step.actual));
                let outcome = Outcome::Value { error: step.forecast - step.actual, is_covered };
                tally.record(labels.of(first), outcome, Weight::unweighted(1));
            }
            sides[at].model.breakdown(labels.column.into(), tally, coverage)
        }));
    }
    Ok(result)
}

impl<'a> Side<'a> {
    /// Reads the table, flags its `failed` rows, and adds this model's notes to `result`.
    fn read(
        contender: Contender<'a>,
        mut labels: Option<&mut Labels>,
        failed: &mut Vec<bool>,
        result: &mut Comparison,
    ) -> Result<Self, PredictError> {
        let Contender { name, predictor, batches, notes, .. } = contender;
        let forecaster = predictor.forecaster().expect("both models are forecasters");
        let model = predictor.model();
        let mut rows = ScoredRows::new(forecaster);
        let mut categories = CategoryReport::default();
        let mut table_rows = 0;
        for batch in batches {
            let batch = batch?;
            let names = column_names(&batch);
            let target = find_columns(std::slice::from_ref(&result.target), &names)?[0];
            if model.find_inputs(&names)?.contains(&target) {
                return Err(refusal(format!("the target '{}' is a feature of {name}", result.target)));
            }
            let values = model.truth_in(&batch, names[target])?.to_vec();
            let (_, errors) = RowErrors::split(&batch);
            for (row, reason) in errors.iter() {
                failed.resize(failed.len().max(table_rows + row + 1), false);
                failed[table_rows + row] = true;
                result.first_failure.get_or_insert_with(|| format!("{reason} (for {name})"));
            }
            table_rows += batch.num_rows();
            let places = predictor.with_series(&batch, Some(&mut categories), |columns| {
                rows.add(columns, &values, &errors);
                labels.is_some().then(|| rows.places(columns))
            })?;
            if let Some((labels, places)) = labels.as_mut().zip(places) {
                labels.add(&batch, &places)?;
            }
        }
        result.table_rows = table_rows as u64;
        let warning = rows
            .check(model.params.provenance().adjusts_forecasts)
            .map_err(|reason| refusal(format!("for {name}, {reason}")))?;
        let (steps, step_notes) = rows.steps();
        let on_covariates =
            |note: &Note| note.columns.iter().any(|name| forecaster.options.known.contains(name));
        let read_notes = notes.iter().filter(|note| note.code != "failed-rows").cloned();
        let unusable = warning.map(|note| Note::warning(UNUSABLE_LABELS, note.message));
        for mut note in read_notes.chain(categories.notes().into_iter().filter(on_covariates)).chain(unusable)
        {
            note.message = format!("for {name}, {}", note.message);
            result.notes.push(note);
        }
        for note in step_notes {
            if !result.notes.contains(&note) {
                result.notes.push(note);
            }
        }
        Ok(Self { name, model, forecaster, rows, steps })
    }
}

/// Pairs the steps that both sides have. There is at least one.
fn common_steps<'a>([first, second]: [&'a Side; 2]) -> Result<Vec<[&'a ScoredStep; 2]>, PredictError> {
    let others = second.steps.iter().map(|step| ((second.rows.key(step), step.time), step));
    let others = CellMap::from_iter(others);
    let pair = |step: &'a ScoredStep| Some([step, *others.get(&(first.rows.key(step), step.time))?]);
    let pairs = Vec::from_iter(first.steps.iter().filter_map(pair));
    if let Some([step, other]) = pairs.iter().find(|[step, other]| step.actual != other.actual) {
        return Err(refusal(format!(
            "they read different values at {}, {} and {}: train both with the same frequency and aggregate, and check their \
             number formats and feature sets",
            first.forecaster.time_text(step.time),
            step.actual,
            other.actual
        )));
    }
    if pairs.is_empty() {
        let [first, second] = [first, second].map(|side| {
            let ForecastSummary { from, until, .. } = &side.forecaster.summary;
            format!("{} from {from} to {until}", side.name)
        });
        return Err(refusal(format!(
            "the table completes no step that both forecast, {first} and {second}: use a later table, or train with an \
             earlier --until"
        )));
    }
    Ok(pairs)
}

/// Says which steps were scored, and whether those suffice for a verdict.
fn coverage_note(pairs: &[[&ScoredStep; 2]], forecaster: &Forecaster) -> Note {
    let series = BTreeSet::from_iter(pairs.iter().map(|[step, _]| step.series)).len();
    let times = Vec::from_iter(BTreeSet::from_iter(pairs.iter().map(|[step, _]| step.time)));
    let [from, until] = [times[0], times[times.len() - 1]].map(|time| forecaster.time_text(time));
    let scored = format!(
        "the scores cover {series} series and {}, from {from} to {until}",
        counted(times.len() as u64, "step")
    );
    let [min_series, min_steps] = MIN_PANEL;
    if series >= min_series && times.len() >= min_steps {
        return Note::info("compared-steps", scored);
    }
    let message = format!(
        "{scored}, and show no clear difference: the errors of a series or of a step are correlated, so a verdict needs \
         {min_series} series and {min_steps} steps"
    );
    Note::info(CORRELATED_ERRORS, message)
}

/// The values of the column by which the scores are broken down.
struct Labels<'a> {
    column: &'a str,
    forecaster: &'a Forecaster,
    /// The array and the row with the value of a series, or of one of its steps.
    positions: BTreeMap<(usize, Option<i64>), (usize, usize)>,
    arrays: Vec<ArrayRef>,
    is_time: bool,
}

impl<'a> Labels<'a> {
    fn new(column: &'a str, forecaster: &'a Forecaster) -> Self {
        Self { column, forecaster, positions: BTreeMap::new(), arrays: Vec::new(), is_time: false }
    }

    /// Keeps the first value for each of the rows' [places](ScoredRows::places).
    fn add(
        &mut self,
        batch: &RecordBatch,
        places: &[Option<(usize, Option<i64>)>],
    ) -> Result<(), PredictError> {
        let names = column_names(batch);
        let at = find_columns(&[self.column.into()], &names)?[0];
        let ForecastSummary { time, series, attributes, .. } = &self.forecaster.summary;
        let is_column =
            |name: &String| find_columns(std::slice::from_ref(name), &names).is_ok_and(|it| it[0] == at);
        if is_column(time) {
            let (times, values) = self.forecaster.horizon_times();
            self.positions =
                times.into_iter().enumerate().map(|(row, time)| ((0, Some(time)), (0, row))).collect();
            self.arrays = vec![values];
            self.is_time = true;
            return Ok(());
        }
        let is_of_series = series.iter().chain(attributes).any(is_column);
        if !is_of_series && self.forecaster.options.aggregate.is_some() {
            return Err(refusal(format!(
                "the rows of a period are combined, so they have no single '{}': break the scores down by the time or by a \
                 column of the series",
                self.column
            )));
        }
        let mut rows = Vec::new();
        for (row, (series, time)) in (0..).zip(places).filter_map(|(row, place)| Some((row, (*place)?))) {
            if is_of_series || time.is_some() {
                self.positions.entry((series, time.filter(|_| !is_of_series))).or_insert_with(|| {
                    rows.push(row);
                    (self.arrays.len(), rows.len() - 1)
                });
            }
        }
        let kept = arrow_select::take::take(batch.column(at), &UInt32Array::from_iter_values(rows), None);
        self.arrays.push(kept.expect("the rows are those of the batch"));
        Ok(())
    }

    fn of(&self, step: &ScoredStep) -> Cell<'_> {
        let series = if self.is_time { 0 } else { step.series };
        let position =
            [Some(step.time), None].into_iter().find_map(|time| self.positions.get(&(series, time)));
        let cell =
            position.and_then(|(array, row)| Some(ColumnView::new(self.arrays[*array].as_ref())?.cell(*row)));
        cell.unwrap_or(Cell::Missing)
    }
}
