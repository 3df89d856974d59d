//! `dml predict` with a model file. Uses no cluster, stores nothing and reads the whole table into memory.

use std::{
    fs,
    io::{Read, stdin},
    path::Path,
};

use dml_compute::{Model, Registry, model::PredictError, table};
use dml_core::{ColumnType, Task};
use dml_net::Problem;
use serde_json::json;

use crate::{
    args::PredictArgs,
    atomic_file::save,
    console::{Console, counted},
    error::CliError,
    leaderboard,
};

/// Magic bytes of the formats that only a cluster can read.
const UNSUPPORTED_FORMATS: [(&[u8], &str); 4] = [
    (b"{", "JSON Lines"),
    (b"\x1f\x8b", "compressed with gzip"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd"),
    (b"PAR1", "Parquet"),
];

/// Returns `true` if `model` is the path of an existing `.dml` file.
pub(crate) fn is_file(model: &str) -> bool {
    model.ends_with(".dml") && Path::new(model).is_file()
}

pub(crate) fn run(console: &Console, options: &PredictArgs) -> Result<(), CliError> {
    if options.name.is_some() {
        return Err(CliError::usage(
            "--name cannot be used with a model file, because the prediction is not stored",
        ));
    }
    let path = Path::new(&options.model);
    let bytes = fs::read(path).map_err(|error| CliError::file(path, &error))?;
    let model = Model::from_bytes(&bytes).map_err(|error| {
        CliError::input(format!("{}: {error}", path.display()))
            .hint("pull or download it again with this version of dml")
    })?;
    let bytes = read_table(&options.table)?;
    let inputs = model.inputs();
    let limits = table::Limits::default();
    let rows = if table::is_arrow(&bytes) {
        table::read_arrow(&bytes, &limits)
    } else {
        // The target column is optional. If present, it is used for evaluation.
        let target = match model.task {
            Task::Regression => ColumnType::Float,
            Task::Classification => ColumnType::Text,
        };
        let all = [inputs.clone(), vec![(model.target.clone(), target)]].concat();
        let with_target = table::read_rows_as(&bytes, &limits, &all);
        with_target.or_else(|_| table::read_rows_as(&bytes, &limits, &inputs))
    };
    let rows = rows.map_err(Problem::from)?;
    let predictor =
        model.predictor(&Registry::default()).map_err(PredictError::from).map_err(Problem::from)?;
    let predicted = predictor.predict(&rows).map_err(Problem::from)?;
    let mut csv = Vec::new();
    match options.file() {
        Some(output) => {
            table::write_csv(&predicted, true, &mut csv);
            save(output, &csv)?;
        }
        None if !console.json => {
            table::write_csv(&predicted, true, &mut csv);
            console.bytes(&csv)?;
        }
        None => {}
    }
    if console.json {
        let mut document = json!({ "model": options.model, "target": model.target, "rows": rows.num_rows() });
        match options.file() {
            Some(output) => document["file"] = json!(output),
            None => document["results"] = json!(table::to_json_rows(&predicted)),
        }
        console.show(&document, String::new)?;
    }
    let destination = options.file().map_or(String::new(), |path| format!(", see {}", path.display()));
    let row_count = counted(rows.num_rows() as u64, "row");
    console
        .eprint(&format!("predicted {} for {row_count} with {}{destination}", model.target, options.model));
    if let Ok(report) = predictor.evaluate([Ok(rows)])
        && report.rows > 0
    {
        console.eprint(&leaderboard::evaluation_summary(model.task, &model.target, &report));
    }
    Ok(())
}

/// Reads the table from a file, or from stdin if `name` is `-`.
fn read_table(name: &str) -> Result<Vec<u8>, CliError> {
    let path = Path::new(name);
    let mut bytes = Vec::new();
    if name == "-" {
        stdin().read_to_end(&mut bytes).map_err(|error| CliError::file(path, &error))?;
    } else {
        bytes = fs::read(path).map_err(|error| {
            CliError::file(path, &error).hint(
                "a model file needs a table file; to predict a dataset, use a model stored in the cluster",
            )
        })?;
    }
    match UNSUPPORTED_FORMATS.iter().find(|(magic, _)| bytes.starts_with(magic)) {
        Some((_, format)) => Err(CliError::input(format!(
            "{name} is {format}: prediction with a model file supports only CSV and Arrow"
        ))
        .hint("convert it first, or predict with a model in a cluster")),
        None => Ok(bytes),
    }
}
