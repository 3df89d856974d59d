//! The jobs of a [forecast](crate::forecast). The survey has nothing to do, and the evaluation reports the fit's backtest.
//!
//! If the fit is [divided](Division), the profile reads the table for it. Otherwise the profile is empty, and one work unit
//! reads the table, backtests and refits.

use dml_core::{
    Column, ColumnType, Dataset, ForecastOptions, JobSpec, Metric, Plan, Recipe, Summary, Task, TrainingSpec,
    Work,
    dataset::MAX_DISTINCT,
    job::LearningProblem,
    recipe::{FORECASTER, Frequency, Gaps, Stage},
};

use super::{Assessment, Evaluation, Inputs, RoundOutcome, Survey, read_chunk};
use crate::{
    Model, Reduced, WorkError,
    forecast::{
        self, Division, Job, MAX_COVARIATES, MAX_FORECASTS, MAX_SERIES, MAX_VALUES, Notation, Trained,
    },
    model::FEATURE_SET_MARKER,
    pipeline::{EncodedFeature, FeatureEncoding, Pipeline},
    table::InputFormats,
};

/// With fewer rows, the boosters get a smaller sample, and are too quick to divide.
const MIN_DIVIDED_ROWS: u64 = 4000;

/// The number of steps, over all series, that a unit forecasts in about a second.
const FORECASTS_PER_UNIT: f64 = 100_000.0;
const MAX_UNITS: u32 = 16;

/// Every unit fetches the whole panel. It forecasts at least one step for this many of its bytes.
const PANEL_BYTES_PER_FORECAST: f64 = 256.0;

/// The size of a panel that is worth sharing for the boosters alone.
const SMALL_PANEL_BYTES: f64 = (16 << 20) as f64;

/// Partitions a fit into rounds and work units.
pub(crate) fn plan(dataset: &Dataset, problem: &LearningProblem, recipe: &Recipe) -> Plan {
    Size::estimate(dataset, problem, recipe).and_then(|size| size.division).unwrap_or(Plan::sequential(1))
}

/// Runs a work unit. Unless it is part of a division, its partial result is also the job's result.
pub(super) fn unit(
    job: &JobSpec,
    index: u32,
    state: Option<&[u8]>,
    inputs: &dyn Inputs,
) -> Result<Vec<u8>, WorkError> {
    with_division(job, inputs, |division, size| match Stage::of(&job.work) {
        Some(Stage::Survey) => Ok(Survey::empty_bytes()),
        Some(_) => size
            .division
            .map_or(Ok(Vec::new()), |plan| Division::prepare(division.job, plan, size.max_panel as usize)),
        None if job.plan.has_shards() => division.unit(index, state),
        None => model_file(job, division.job, forecast::train(division.job)?),
    })
}

/// Reduces the partial results of a round.
pub(super) fn reduce(
    job: &JobSpec,
    state: Option<&[u8]>,
    partials: &[&[u8]],
    inputs: &dyn Inputs,
) -> Result<RoundOutcome, WorkError> {
    if !job.plan.has_shards() {
        return Ok(RoundOutcome { state: partials.concat(), finished: true });
    }
    with_division(job, inputs, |division, _| match division.reduce(state, partials)? {
        Reduced::Next(state) => Ok(RoundOutcome { state, finished: false }),
        Reduced::Done(trained) => {
            Ok(RoundOutcome { state: model_file(job, division.job, trained)?, finished: true })
        }
    })
}

fn corrupt_job() -> WorkError {
    WorkError::Corrupt { what: "a job", why: "it lacks the options of its forecast".into() }
}

/// Calls `run` with the table, the options and the plan of a job.
pub(super) fn with_division<T>(
    job: &JobSpec,
    inputs: &dyn Inputs,
    run: impl FnOnce(&Division, &Size) -> Result<T, WorkError>,
) -> Result<T, WorkError> {
    let Work::Fit { problem, prepared, params, seed, .. } = &job.work else { return Err(corrupt_job()) };
    let dataset = &*inputs.dataset(problem.dataset)?;
    let recipe = Recipe::from_params(params);
    let (options, time) = recipe.forecast.as_ref().zip(recipe.time.as_ref()).ok_or_else(corrupt_job)?;
    let size = Size::estimate(dataset, problem, &recipe).ok_or_else(corrupt_job)?;
    let is_other = |name: &&String| !is_input(name, time, options) && !name.starts_with(FEATURE_SET_MARKER);
    let formats = recipe.formats.as_deref().and_then(InputFormats::from_json).unwrap_or_default();
    let notation = Notation::of_table(dataset, time, options, &formats.column(time));
    let forecast = Job {
        notation: notation.map_err(WorkError::Input)?,
        dataset,
        read_chunk: &|chunk| read_chunk(dataset, chunk, inputs),
        interrupt: &|| inputs.check_interrupt(),
        target: &problem.target,
        time,
        options,
        others: &Vec::from_iter(problem.features.iter().filter(is_other).cloned()),
        fits_mean: recipe.metric.as_deref() == Some(Metric::Rmse.name()),
        seed: *seed,
    };
    run(&Division { job: &forecast, plan: job.plan, prepared: &|| inputs.blob(*prepared) }, &size)
}

fn is_input(name: &String, time: &str, options: &ForecastOptions) -> bool {
    name == time
        || options.time_of_day.as_ref() == Some(name)
        || options.series.contains(name)
        || options.known.contains(name)
}

fn model_file(job: &JobSpec, forecast: &Job, mut trained: Trained) -> Result<Vec<u8>, WorkError> {
    let Work::Fit { problem, params, seed, .. } = &job.work else { return Err(corrupt_job()) };
    let Job { dataset, time, options, .. } = forecast;
    let encode = |column: &Column| {
        let Column { name, .. } = column;
        let ignored = |reason: &str| FeatureEncoding::Ignored { reason: reason.into() };
        let code = match trained.categories.remove(name) {
            Some(categories) => FeatureEncoding::Places {
                places: (0..categories.len() as u32).collect(),
                categories,
                other: None,
            },
            None if is_input(name, time, options) => FeatureEncoding::Number,
            None if trained.attributes.contains(name) => {
                ignored("is constant within each series, so the model has stored it")
            }
            None => ignored("is not known in advance"),
        };
        // A prediction may read integers as floats, in which such keys would collide.
        let is_huge = matches!(column.summary, Summary::Numeric { min, max, .. } if max.max(-min) >= (1_u64 << 53) as f64);
        let is_code = is_huge && column.r#type == ColumnType::Integer && options.series.contains(name);
        EncodedFeature {
            name: name.clone(),
            r#type: if is_code { ColumnType::Text } else { column.r#type },
            code,
        }
    };
    let columns = Vec::from_iter(
        dataset.columns.iter().filter(|column| problem.features.contains(&column.name)).map(encode),
    );
    let features = columns.iter().map(|column| (column.name.clone(), column.r#type)).collect();
    let derived = vec![Vec::new(); columns.len()];
    let mut pipeline = Pipeline::from_parts(columns, derived)?;
    pipeline.sections.intervals = trained.intervals;
    pipeline.sections.min_prediction = trained.is_nonnegative.then_some(0.0);
    let model = Model {
        task: Task::Regression,
        target: problem.target.clone(),
        classes: Vec::new(),
        kind: FORECASTER.into(),
        params: params.clone(),
        seed: *seed,
        rows: trained.rows,
        features,
        pipeline,
        learner: trained.bytes,
    };
    Ok(model.to_bytes())
}

/// Returns the result of a forecaster's evaluation job.
pub(super) fn assessment(model: &Model) -> Result<Vec<u8>, WorkError> {
    let summary = model.load_forecaster()?.summary;
    let backtest = summary.backtest.as_ref();
    let report = backtest.map(|backtest| backtest.metrics.clone()).unwrap_or_default();
    let mut assessment =
        Assessment::of(Evaluation { report, importance: None, permutation: None, curves: None });
    assessment.baseline = backtest.map(|backtest| backtest.seasonal_naive.clone());
    assessment.forecast = Some(summary);
    Ok(assessment.to_json())
}

/// Estimates the peak memory of a forecast's fit, which also covers its evaluation. Returns `None` for any other training.
pub(super) fn memory(dataset: &Dataset, training: &TrainingSpec) -> Option<u64> {
    let size = Size::estimate(dataset, &training.problem, &training.recipe())?;
    let is_divided = training.models.iter().any(|model| model.plan.has_shards());
    Some(size.memory + if is_divided { size.partials } else { 0 })
}

/// Like [`memory`], for the profile. Also returns `None` if that has nothing to do.
pub(super) fn profile_memory(dataset: &Dataset, training: &TrainingSpec) -> Option<u64> {
    let size = Size::estimate(dataset, &training.problem, &training.recipe())?;
    size.division.and_then(|_| memory(dataset, training))
}

/// The size of a forecast, as far as the statistics of its table show it.
pub(super) struct Size {
    /// The plan of the fit, if dividing it pays.
    division: Option<Plan>,
    /// The bytes of the largest panel that is worth sharing among units.
    max_panel: f64,
    /// The peak memory of any job, apart from `partials`.
    memory: u64,
    /// The bytes of the partial results of a divided fit, which its reduce step holds throughout.
    partials: u64,
}

impl Size {
    fn estimate(dataset: &Dataset, problem: &LearningProblem, recipe: &Recipe) -> Option<Self> {
        let options = recipe.forecast.as_ref()?;
        let rows = dataset.rows as f64;
        let distinct =
            |name: &String| match dataset.column(name).map(|column| (column.r#type, &column.summary)) {
                Some((_, Summary::Categories { distinct: Some(distinct), .. })) => *distinct as f64,
                Some((_, Summary::Numeric { counts, .. })) if !counts.is_empty() => counts.len() as f64,
                Some((ColumnType::Integer, Summary::Numeric { min, max, .. })) => max - min + 1.0,
                Some(_) | None => rows,
            };
        let horizon = f64::from(options.horizon);
        // The statistics only bound the number of series. Few are shorter than the horizon.
        let keys = options.series.iter().map(distinct).product::<f64>().min(MAX_SERIES as f64);
        let series = keys.min(rows / horizon);
        let forecasts = (series.max(200.0) * horizon).min(MAX_FORECASTS as f64);
        let known = options.known.len() as f64;
        let time = recipe.time.as_ref().and_then(|name| dataset.column(name));
        let span =
            time.filter(|_| options.gaps == Some(Gaps::Zero)).map(|time| max_steps(time, options.frequency));
        let steps = (keys.min(rows) * span.unwrap_or(0.0)).min(MAX_VALUES as f64).max(1.25 * rows);
        let responses = if known > 0.0 { 8.0 } else { 0.0 };
        let history = steps * (9.0 + 4.0 * known + responses);
        let attributes = problem.features.len().min(MAX_COVARIATES + options.series.len()) as f64;
        // The model exists as values, as the learner's bytes and as a file.
        let model = 3.0 * forecasts * if known > 0.0 { 96.0 + 4.0 * known } else { 56.0 };
        let booster = 3.0 * (8.0 * rows).min(40_000.0) * 8.0 * (32.0 + attributes + 4.0 * known);
        let chunk = dataset.chunks.iter().map(|chunk| chunk.bytes).max().unwrap_or(0) as f64;
        let loaded = history + series * (400.0 + 24.0 * attributes);

        let panel = history + series * 24.0 * attributes;
        // A division must pay even for the fewest series that the table can have.
        let categories = |name: &String| match dataset.column(name)?.summary {
            Summary::Categories { distinct, .. } => Some(distinct.unwrap_or(MAX_DISTINCT as u64) as f64),
            Summary::Numeric { .. } | Summary::Blank => None,
        };
        let longest = time.map_or(rows, |time| max_steps(time, options.frequency));
        let fewest = options.series.iter().filter_map(categories).fold(rows / longest, f64::max);
        let work = fewest.min(series) * horizon;
        // At this size, each of two units has just enough to do.
        let max_panel = SMALL_PANEL_BYTES + work / 2.0 * PANEL_BYTES_PER_FORECAST;
        let max_panel = max_panel.min(Division::MAX_BYTES as f64);
        let pays = dataset.rows >= MIN_DIVIDED_ROWS && panel <= max_panel;
        let units = work / FORECASTS_PER_UNIT.max(panel / PANEL_BYTES_PER_FORECAST);
        let division = pays.then(|| Division::plan((units as u32).min(MAX_UNITS)));
        let working = model + booster + 3.0 * chunk;
        // A step holds the serialized panel until it has loaded it.
        let working = if pays { working.max(panel) } else { working };
        let partials = Division::partial_bytes(series, forecasts, known, attributes) as u64;
        Some(Self { division, max_panel, memory: (loaded + working) as u64 + (16 << 20), partials })
    }
}

/// Estimates the number of steps that a time column spans. Without a frequency, they are taken to be short, unless the
/// column has few values.
fn max_steps(time: &Column, frequency: Option<Frequency>) -> f64 {
    const DAY_MS: f64 = 86_400_000.0;
    let (min, max) = match &time.summary {
        Summary::Numeric { min, max, counts, .. } if counts.is_empty() || frequency.is_some() => (min, max),
        Summary::Numeric { counts, .. } => return counts.len() as f64,
        Summary::Categories { distinct, .. } => return distinct.unwrap_or(0) as f64,
        Summary::Blank => return 0.0,
    };
    let days = if time.r#type == ColumnType::DateTime { (max - min) / DAY_MS } else { max - min };
    let days_per_step = match frequency {
        Some(Frequency::Hourly) => 1.0 / 24.0,
        Some(Frequency::Weekly) => 7.0,
        Some(Frequency::Monthly | Frequency::Quarterly | Frequency::Yearly) => 30.0,
        None if days.fract() != 0.0 => 1.0 / 24.0,
        Some(_) | None => 1.0,
    };
    days / days_per_step + 1.0
}
