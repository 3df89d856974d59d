//! The jobs of a [forecast](crate::forecast). Its fit is one work unit, which reads the table, backtests and refits. The
//! survey and the profile have nothing to do, and the evaluation reports that backtest.

use dml_core::{
    Column, ColumnType, Dataset, JobSpec, Metric, Recipe, Summary, Task, TrainingSpec, Work,
    recipe::{FORECASTER, Frequency, Gaps, Stage},
};

use super::{Assessment, Evaluation, Inputs, Survey, read_chunk};
use crate::{
    Model, WorkError,
    forecast::{self, Job, MAX_COVARIATES, MAX_FORECASTS, MAX_SERIES, MAX_VALUES},
    model::FEATURE_SET_MARKER,
    pipeline::{EncodedFeature, FeatureEncoding, Pipeline},
};

/// Returns `true` for any job of a forecast, except its evaluation.
pub(super) fn applies(job: &JobSpec) -> bool {
    matches!(&job.work, Work::Fit { params, .. } if params.is_forecast())
}

/// Runs the only unit of a job, whose partial result is also the job's result.
pub(super) fn unit(job: &JobSpec, dataset: &Dataset, inputs: &dyn Inputs) -> Result<Vec<u8>, WorkError> {
    match Stage::of(&job.work) {
        Some(Stage::Survey) => Ok(Survey::empty_bytes()),
        Some(_) => Ok(Vec::new()),
        None => Ok(fit(job, dataset, inputs)?.to_bytes()),
    }
}

fn fit(job: &JobSpec, dataset: &Dataset, inputs: &dyn Inputs) -> Result<Model, WorkError> {
    let corrupt = || WorkError::Corrupt { what: "a job", why: "it lacks the options of its forecast".into() };
    let Work::Fit { problem, params, seed, .. } = &job.work else { return Err(corrupt()) };
    let recipe = Recipe::from_params(params).ok_or_else(corrupt)?;
    let (options, time) = recipe.forecast.as_ref().zip(recipe.time.as_ref()).ok_or_else(corrupt)?;
    let is_input =
        |name: &String| name == time || options.series.contains(name) || options.known.contains(name);
    let others =
        problem.features.iter().filter(|name| !is_input(name) && !name.starts_with(FEATURE_SET_MARKER));
    let mut trained = forecast::train(&Job {
        dataset,
        read_chunk: &|chunk| read_chunk(dataset, chunk, inputs),
        interrupt: &|| inputs.check_interrupt(),
        target: &problem.target,
        time,
        options,
        others: &Vec::from_iter(others.cloned()),
        fits_mean: recipe.metric.as_deref() == Some(Metric::Rmse.name()),
        seed: *seed,
    })?;

    let encode = |column: &Column| {
        let Column { name, .. } = column;
        let ignored = |reason: &str| FeatureEncoding::Ignored { reason: reason.into() };
        let code = match trained.categories.remove(name) {
            Some(categories) => FeatureEncoding::Places {
                places: (0..categories.len() as u32).collect(),
                categories,
                other: None,
            },
            None if is_input(name) => FeatureEncoding::Number,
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
    Ok(Model {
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
    })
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

/// Estimates the peak memory of a forecast's fit, which also covers its other jobs. Returns `None` for any other training.
pub(super) fn memory(dataset: &Dataset, training: &TrainingSpec) -> Option<u64> {
    let recipe = training.recipe()?;
    let options = recipe.forecast?;
    let rows = dataset.rows as f64;
    let distinct = |name: &String| match dataset.column(name).map(|column| (column.r#type, &column.summary)) {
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
    let time = recipe.time.and_then(|name| dataset.column(&name));
    let span =
        time.filter(|_| options.gaps == Some(Gaps::Zero)).map(|time| max_steps(time, options.frequency));
    let steps = (keys.min(rows) * span.unwrap_or(0.0)).min(MAX_VALUES as f64).max(1.25 * rows);
    let history = steps * (9.0 + 4.0 * known);
    let attributes = training.problem.features.len().min(MAX_COVARIATES + options.series.len()) as f64;
    // The model exists as values, as the learner's bytes and as a file.
    let model = 3.0 * forecasts * if known > 0.0 { 80.0 + 4.0 * known } else { 40.0 };
    let booster = 3.0 * (8.0 * rows).min(40_000.0) * 8.0 * (32.0 + attributes + 4.0 * known);
    let chunk = dataset.chunks.iter().map(|chunk| chunk.bytes).max().unwrap_or(0) as f64;
    Some((history + series * (400.0 + 24.0 * attributes) + model + booster + 3.0 * chunk) as u64 + (16 << 20))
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
