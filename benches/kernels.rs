//! Microbenchmarks of the hot loops, each on one in-memory chunk of a table. Use them when optimizing a loop;
//! `benches/learners.rs` measures the end-to-end times that users see.
//!
//! `cargo bench -p dml --bench kernels -- [NAME]` compares with the previous run. `RAYON_NUM_THREADS` sets the number
//! of threads.

#[allow(dead_code, reason = "other benchmarks use the rest")]
#[path = "data/mod.rs"]
mod data;

use std::{
    collections::BTreeMap,
    hint::black_box,
    io::Cursor,
    sync::{Arc, Mutex, PoisonError},
};

use criterion::{BenchmarkGroup, Criterion, Throughput, measurement::WallTime};
use dml::{
    Digest, Model, Registry,
    compute::{
        Block, Engine, Fit, MemoryInputs, Rows, Shape, WorkError,
        engine::{check_problem, shape},
        learner::CachedValue,
        pipeline::Pipeline,
        prepare::{Moments, Profile},
        table::{CHUNK_CELLS, Limits, decode, encode, read_table, write_csv},
    },
    core::{Dataset, JobSpec, Params, Recipe, Split, Task, Value, Work, job::LearningProblem},
};
use ndarray::Array1;

type BoxError = Box<dyn std::error::Error>;

const TASK: Task = Task::Classification;
const SPLIT: Split = Split::All;

fn main() -> Result<(), BoxError> {
    let mut criterion = Criterion::default().configure_from_args();
    let rows = data::rows(42, 0, CHUNK_CELLS / (data::COLUMNS + 1));
    let batch = data::batch(&rows);
    let mut csv = Vec::new();
    write_csv(&batch, true, &mut csv);
    let mut inputs = MemoryInputs::default();
    let dataset =
        inputs.put_table(std::slice::from_ref(&batch), read_table(Cursor::new(&csv), Limits::default())?.1);
    let problem = check_problem(&dataset, TASK, data::TARGET, None)?;
    let empty_profile = Profile::new(&dataset, &problem, &SPLIT, 0)?;
    let mut profile = empty_profile.clone();
    profile.add(&batch, 0, |row| SPLIT.is_test(row as u64))?;

    let mut tables = criterion.benchmark_group("table");
    tables.throughput(Throughput::Bytes(csv.len() as u64));
    tables.bench_function("csv", |bench| bench.iter(|| read_table(Cursor::new(&csv), Limits::default())));
    let bytes = encode(&batch);
    tables.throughput(Throughput::Bytes(bytes.len() as u64));
    tables.bench_function("digest", |bench| bench.iter(|| Digest::of(black_box(&bytes))));
    tables.bench_function("decode", |bench| bench.iter(|| decode(&bytes)));
    tables.bench_function("statistics", |bench| {
        bench.iter(|| empty_profile.clone().add(&batch, 0, |row| SPLIT.is_test(row as u64)))
    });
    tables.finish();

    let mut units = criterion.benchmark_group("unit");
    units.throughput(Throughput::Elements(rows.y.len() as u64));
    let one_split = vec![("n_estimators", Value::Int(1)), ("max_leaves", Value::Int(2))];
    let cases = [
        ("gram panels", "ridge_classifier", vec![]),
        ("newton", "logistic", vec![]),
        ("spread", "gaussian_nb", vec![]),
        ("histogram", "gradient_boosting", one_split),
    ];
    for (name, kind, overrides) in cases {
        let pipeline = Pipeline::new(&profile, Registry::default().get(kind)?.kind().encoding)?;
        if kind == "logistic" {
            units.bench_function("encode", |bench| bench.iter(|| pipeline.encode(&batch)));
        }
        let y = Array1::from_iter(rows.y.iter().map(|class| f64::from(*class)));
        let block = Block {
            x: pipeline.encode(&batch)?,
            y,
            rows: (0..rows.y.len() as u64).collect(),
            together: Vec::new(),
        };
        unit(
            &mut units,
            name,
            kind,
            overrides,
            &EncodedTable { block: Arc::new(block), cache: Mutex::default() },
        )?;
    }
    units.finish();

    let model = fit_boosting(&mut inputs, &dataset, problem)?;
    let registry = Registry::default();
    let predictor = model.predictor(&registry)?;
    let mut predictions = criterion.benchmark_group("boosted prediction");
    for rows in [batch.num_rows(), 1] {
        let table = batch.slice(0, rows);
        predictions.throughput(Throughput::Elements(rows as u64));
        predictions.bench_function(format!("{rows} rows"), |bench| bench.iter(|| predictor.scores(&table)));
    }
    predictions.finish();
    criterion.final_summary();
    Ok(())
}

/// Times the first work unit of a fit.
fn unit(
    group: &mut BenchmarkGroup<WallTime>,
    name: &str,
    kind: &str,
    overrides: Vec<(&str, Value)>,
    rows: &EncodedTable,
) -> Result<(), BoxError> {
    let registry = Registry::default();
    let learner = registry.get(kind)?;
    let overrides = overrides.into_iter().map(|(name, value)| (name.to_string(), value));
    let params = &registry.check(kind, TASK, &Params(overrides.collect()))?;
    let (count, columns) = rows.block.x.dim();
    let plan = learner.plan(params, &Shape { rows: count as u64, columns, chunks: 1, classes: 2 });
    let fit = Fit { task: TASK, classes: 2, params, seed: 0, plan, rows };
    let state = learner.state(&fit, None)?;
    group.bench_function(name, |bench| bench.iter(|| learner.unit(&fit, 0, 0, &state)));
    Ok(())
}

/// Fits a gradient boosting model with 100 trees.
fn fit_boosting(
    inputs: &mut MemoryInputs,
    dataset: &Dataset,
    problem: LearningProblem,
) -> Result<Model, BoxError> {
    let engine = Engine::new(Registry::default());
    let recipe = Recipe::default();
    let prepared = engine.prepare(&problem, &recipe, SPLIT, inputs)?;
    let prepared = inputs.put(prepared);
    let kind = "gradient_boosting";
    let params = recipe.apply(&engine.registry().check(kind, TASK, &Params::default())?);
    let plan = engine.plan_fit(kind, &params, &shape(dataset, &problem))?;
    let work = Work::Fit { problem, split: SPLIT, prepared, kind: kind.into(), params, seed: 0, bag: None };
    let job = JobSpec { parent: None, role: "bench".into(), work, plan };
    Ok(Model::from_bytes(&engine.run(&job, inputs)?)?)
}

/// An encoded single-chunk table, and the values that learners cache for it.
struct EncodedTable {
    block: Arc<Block>,
    cache: Mutex<BTreeMap<Digest, CachedValue>>,
}

impl Rows for EncodedTable {
    fn chunks(&self) -> usize {
        1
    }

    fn block(&self, _: usize) -> Result<Arc<Block>, WorkError> {
        Ok(self.block.clone())
    }

    fn sample(&self) -> Result<Block, WorkError> {
        Ok((*self.block).clone())
    }

    fn width(&self) -> usize {
        self.block.x.ncols()
    }

    fn class_rows(&self) -> Vec<u64> {
        [0.0, 1.0].map(|class| self.block.y.iter().filter(|y| **y == class).count() as u64).to_vec()
    }

    fn target(&self) -> Option<Moments> {
        None
    }

    fn recall(&self, name: Digest) -> Option<CachedValue> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner).get(&name).cloned()
    }

    fn keep(&self, name: Digest, _: usize, value: CachedValue) {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner).insert(name, value);
    }
}
