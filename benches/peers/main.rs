//! DML's side of the comparison with other libraries. Each process takes one measurement, and `benches/peers/run.sh`
//! alternates between the libraries.
//!
//! ```text
//! peers data DIRECTORY ROWS SEED [DIAMONDS]      writes the tables for all libraries; DIAMONDS is an optional CSV file
//! peers fit CASE DIRECTORY memory|disk OUTPUT    fits, and writes predictions for the evaluation rows to OUTPUT
//! peers csv DIRECTORY                            parses the CSV file into typed chunks
//! ```
//!
//! It prints one line of JSON. Times cover what a user of the library waits for. A fit is the two jobs `prepare` and
//! `fit` on an [`Engine`], from the dataset's encoded chunks (in memory, or in files in the page cache) to the
//! serialized model.
#![allow(clippy::print_stdout, reason = "the benchmark prints its results")]

#[allow(dead_code, reason = "other benchmarks use the rest")]
#[path = "../data/mod.rs"]
mod data;
mod table;

use std::{
    env,
    fs::{self, File},
    hint::black_box,
    io::{BufWriter, Cursor, Write},
    path::Path,
    time::Instant,
};

use arrow_array::RecordBatch;
use dml::{
    Model, Registry,
    compute::{
        Engine, Scores,
        engine::{check_problem, shape},
        model::Predictor,
        table::{Limits, read_rows, read_table},
    },
    core::{JobSpec, Params, Recipe, Split, Task, Value, Work, rng},
};
use serde_json::{Value as Json, json};
use table::{DatasetWriter, Rows, StoredTable, TARGET};

/// The allocator that DML's programs use.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

type BoxError = Box<dyn std::error::Error>;

/// Number of features in the regression table.
const REGRESSION_FEATURES: usize = 20;
/// The train/test split of the diamonds table.
const HOLDOUT: Split = Split::Holdout { seed: 7, fraction: 0.2 };

fn main() -> Result<(), BoxError> {
    // cargo adds `--bench`.
    let arguments: Vec<String> = env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["data", directory, rows, seed] => write_tables(Path::new(directory), rows.parse()?, seed.parse()?),
        ["data", directory, rows, seed, diamonds] => {
            write_tables(Path::new(directory), rows.parse()?, seed.parse()?)?;
            write_diamonds(&Path::new(directory).join("diamonds"), Path::new(diamonds))
        }
        ["fit", case, directory, store, output] => {
            println!("{}", fit(case, Path::new(directory), store == "memory", Path::new(output))?);
            Ok(())
        }
        ["csv", directory] => {
            println!("{}", read_csv(Path::new(directory))?);
            Ok(())
        }
        [] => {
            println!("`benches/peers/run.sh` compares DML with other libraries");
            Ok(())
        }
        _ => {
            Err(format!("unknown command '{}': see the top of benches/peers/main.rs", arguments.join(" "))
                .into())
        }
    }
}

// ---- Tables.

fn write_tables(directory: &Path, count: usize, seed: u64) -> Result<(), BoxError> {
    let classes = |first, count| classes(seed, first, count);
    table::write(&directory.join("binary"), Task::Classification, count, classes)?;
    table::write(&directory.join("small"), Task::Classification, count / 10, classes)?;
    table::write(&directory.join("regression"), Task::Regression, count, |first, count| {
        regression_rows(seed, first, count)
    })?;
    write_csv(&directory.join("table.csv"), count, classes)
}

/// Generates 28 features and a class that depends on seven of them.
fn classes(seed: u64, first: u64, count: usize) -> Rows {
    let data::Rows { x, y } = data::rows(seed, first, count);
    Rows { x, y: y.into_iter().map(f64::from).collect() }
}

/// Generates standard normal features, and a target that is their weighted sum plus normal noise.
fn regression_rows(seed: u64, first: u64, count: usize) -> Rows {
    let noise = data::rows(!seed, first, count).x;
    let rows = noise.chunks(data::COLUMNS).map(|row| (&row[..REGRESSION_FEATURES], row[REGRESSION_FEATURES]));
    let weights: Vec<f64> =
        (0..REGRESSION_FEATURES as u64).map(|column| rng::uniform(seed, column) * 4.0 - 2.0).collect();
    let y = |x: &[f64], error| x.iter().zip(&weights).map(|(x, weight)| x * weight).sum::<f64>() + error;
    Rows {
        y: rows.clone().map(|(x, error)| y(x, error)).collect(),
        x: rows.flat_map(|(x, _)| x).copied().collect(),
    }
}

/// Writes the classification table as CSV, with six decimals.
fn write_csv(path: &Path, count: usize, classes: impl Fn(u64, usize) -> Rows) -> Result<(), BoxError> {
    let mut csv = BufWriter::new(File::create(path)?);
    writeln!(csv, "{},{TARGET}", table::names(data::COLUMNS).join(","))?;
    for first in (0..count).step_by(10_000) {
        let rows = classes(first as u64, 10_000.min(count - first));
        for (x, y) in rows.x.chunks(data::COLUMNS).zip(&rows.y) {
            x.iter().try_for_each(|value| write!(csv, "{value:.6},"))?;
            writeln!(csv, "{y}")?;
        }
    }
    Ok(csv.flush()?)
}

/// Splits a CSV file into training and test rows. The file must have a header and no quoted line breaks.
fn write_diamonds(directory: &Path, csv: &Path) -> Result<(), BoxError> {
    fs::create_dir_all(directory)?;
    let text = fs::read_to_string(csv)?;
    let (header, lines) = text.split_once('\n').ok_or("the diamonds table is empty")?;
    let mut parts = [header.trim_end().to_string() + "\n", header.trim_end().to_string() + "\n"];
    for (row, line) in lines.lines().enumerate() {
        let part = &mut parts[usize::from(HOLDOUT.is_test(row as u64))];
        *part += line;
        *part += "\n";
    }
    let [train, evaluation_rows] = parts;
    fs::write(directory.join("train.csv"), &train)?;
    fs::write(directory.join("judge.csv"), evaluation_rows)?;
    let (chunks, columns) = read_table(Cursor::new(train), Limits::default())?;
    let columns = columns.into_iter().map(|column| (column.name, column.r#type));
    let mut writer = DatasetWriter::create(directory, columns.collect())?;
    chunks.iter().try_for_each(|chunk| writer.push(chunk))?;
    Ok(writer.finish()?)
}

// ---- Fits.

/// A benchmark case: the table, target, task, algorithm and hyperparameters.
struct Case {
    table: &'static str,
    target: &'static str,
    task: Task,
    kind: &'static str,
    params: Vec<(&'static str, Value)>,
}

fn case(name: &str) -> Result<Case, BoxError> {
    let classify =
        |table, kind, params| Case { table, target: TARGET, task: Task::Classification, kind, params };
    let trees = || vec![("n_estimators", Value::Int(100)), ("max_leaves", Value::Int(31))];
    Ok(match name {
        "boosting" => classify("binary", "gradient_boosting", trees()),
        "depth" => {
            let params = [("n_estimators", 100), ("max_depth", 6), ("max_leaves", 64)];
            classify("binary", "gradient_boosting", params.map(|(name, n)| (name, Value::Int(n))).into())
        }
        "logistic" => classify("binary", "logistic", vec![("C", Value::Float(1.0))]),
        "gaussian_nb" => classify("binary", "gaussian_nb", vec![("var_smoothing", Value::Float(1e-9))]),
        "tree" => classify("binary", "decision_tree", vec![("max_depth", Value::Int(10))]),
        "forest" => classify("small", "random_forest", vec![("n_estimators", Value::Int(100))]),
        "ridge" => Case {
            task: Task::Regression,
            ..classify("regression", "ridge", vec![("alpha", Value::Float(1.0))])
        },
        "diamonds" => Case {
            target: "price",
            task: Task::Regression,
            ..classify("diamonds", "gradient_boosting", trees())
        },
        _ => return Err(format!("unknown case '{name}'").into()),
    })
}

fn fit(name: &str, directory: &Path, in_memory: bool, output: &Path) -> Result<Json, BoxError> {
    let Case { table, target, task, kind, params } = case(name)?;
    let directory = directory.join(table);
    let mut stored = StoredTable::open(&directory, in_memory)?;
    let problem = check_problem(&stored.dataset, task, target, None)?;
    let engine = Engine::new(Registry::default());
    let registry = engine.registry();
    let overrides = Params(params.into_iter().map(|(name, value)| (name.to_string(), value)).collect());
    let recipe = Recipe::default();
    let params = recipe.apply(&registry.check(kind, task, &overrides)?);
    let split = Split::All;
    let job = |plan, work| JobSpec { parent: None, role: "bench".into(), work, plan };

    let start = Instant::now();
    let profile = engine.prepare(&problem, &recipe, split, &stored)?;
    let prepared = stored.put(profile);
    let prepare_s = start.elapsed().as_secs_f64();
    let plan = engine.plan_fit(kind, &params, &shape(&stored.dataset, &problem))?;
    let work = Work::Fit { problem, split, prepared, kind: kind.into(), params, seed: 5, bag: None };
    let model = engine.run(&job(plan, work), &stored)?;
    let seconds = start.elapsed().as_secs_f64();
    let peak_mib = peak_mib();

    let model = Model::from_bytes(&model)?;
    let predictor = model.predictor(registry)?;
    let evaluation_rows = match name {
        "diamonds" => read_rows(&fs::read(directory.join("judge.csv"))?, &Limits::default())?,
        // Logistic regression is compared on its objective, which is a sum over the training rows.
        "logistic" => Rows::read(&directory, "train")?.batch(task),
        _ => Rows::read(&directory, "judge")?.batch(task),
    };
    write_predictions(output, predictor.scores(&evaluation_rows)?)?;
    let mut measured = json!({ "seconds": seconds, "prepare_s": prepare_s, "peak_mib": peak_mib });
    if matches!(name, "boosting" | "depth") {
        measured["batch_s"] = batch_s(&predictor, &evaluation_rows)?.into();
        measured["one_row_s"] = one_row_s(&predictor, &evaluation_rows)?.into();
    }
    Ok(measured)
}

/// Writes the predicted values, or the probabilities of the second class.
fn write_predictions(path: &Path, scores: Scores) -> Result<(), BoxError> {
    let predictions = match scores {
        Scores::Values(values) => values.to_vec(),
        Scores::Probabilities(p) => p.column(1).to_vec(),
    };
    Ok(fs::write(path, predictions.into_iter().flat_map(f64::to_le_bytes).collect::<Vec<u8>>())?)
}

// ---- Predictions.

/// Returns the median time per row to predict a whole table, in seconds.
fn batch_s(predictor: &Predictor<&Model>, table: &RecordBatch) -> Result<f64, BoxError> {
    let scores = || {
        black_box(predictor.scores(table)?);
        Ok(())
    };
    median(7, scores).map(|s| s / table.num_rows() as f64)
}

/// Returns the median time to predict a single row, in seconds. It cycles through 100 rows so that the branch predictor
/// cannot memorize one row's path.
fn one_row_s(predictor: &Predictor<&Model>, table: &RecordBatch) -> Result<f64, BoxError> {
    let rows: Vec<_> = (0..100).map(|row| table.slice(row, 1)).collect();
    let times = 10_000;
    let scores = || {
        for row in rows.iter().cycle().take(times) {
            black_box(predictor.scores(row)?);
        }
        Ok(())
    };
    median(7, scores).map(|s| s / times as f64)
}

fn median(times: usize, mut operation: impl FnMut() -> Result<(), BoxError>) -> Result<f64, BoxError> {
    let mut seconds = Vec::new();
    for _ in 0..times {
        let start = Instant::now();
        operation()?;
        seconds.push(start.elapsed().as_secs_f64());
    }
    seconds.sort_by(f64::total_cmp);
    Ok(seconds[times / 2])
}

// ---- CSV.

/// Times parsing the CSV file into typed columns, all of which stay in memory until the timer stops.
fn read_csv(directory: &Path) -> Result<Json, BoxError> {
    let start = Instant::now();
    let file = File::open(directory.join("table.csv"))?;
    let (batches, _) = read_table(file, Limits::default())?;
    let seconds = start.elapsed().as_secs_f64();
    let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
    Ok(
        json!({ "seconds": seconds, "rows": rows, "columns": batches[0].num_columns(), "peak_mib": peak_mib() }),
    )
}

/// Returns the process's peak resident set size in MiB, if the system reports it.
fn peak_mib() -> Option<f64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?.trim();
    Some(kib.trim_end_matches(" kB").parse::<f64>().ok()? / 1024.0)
}
