//! Loads a model into this process with the options of `dml predict`.

use dml_compute::{
    Model, Registry,
    model::{PredictError, Predictor},
};
use dml_net::{
    Problem,
    client::table_prediction::{LocalPredictor, PredictionModel},
    serving::onnx,
    view::{Lineage, PredictOptions},
};
use program::onnx::OnnxArgs;

use crate::cli::{connect::Session, console::Console, error::CliError, progress};

/// Fails if the model does not support `--interval`, `--threshold` or `--explain`.
pub(crate) fn load(
    model: Model,
    registry: &Registry,
    options: PredictOptions,
) -> Result<LocalPredictor, CliError> {
    let predictor = Predictor::new(Box::new(model), registry);
    Ok(LocalPredictor::new(predictor.map_err(PredictError::from).map_err(Problem::from)?, options)?)
}

/// Loads a tabular ONNX model in a child process, and prints its warnings.
pub(crate) fn load_onnx(
    console: &Console,
    file: bytes::Bytes,
    options: PredictOptions,
) -> Result<LocalPredictor, CliError> {
    let host = OnnxArgs::from_env().map_err(CliError::usage)?.options(None);
    let (predictor, notes) = onnx::load_predictor(host, None, file)?;
    console.notes(&notes);
    Ok(LocalPredictor::new(predictor, options)?)
}

/// Fails for a Python model, whose code must not run on the client's machine.
pub(crate) fn refuse_python(kind: &str, name: &str) -> Result<(), CliError> {
    if kind != Lineage::PYTHON {
        return Ok(());
    }
    Err(CliError::input(format!("{name} has Python code, which runs only on workers")).hint(format!(
        "use `dml deploy {name} --name NAME`, then `dml task submit NAME FILE -o OUT.csv` or `dml deployment compare NAME`"
    )))
}

/// Downloads a model, or all members of an ensemble training. Also returns its description.
pub(crate) async fn download(
    session: &Session<'_>,
    model: &PredictionModel,
    options: PredictOptions,
) -> Result<(LocalPredictor, String), CliError> {
    let view = &model.view;
    refuse_python(&view.kind, &view.name)?;
    let spinner = progress::spinner(session.console, "downloading the model".into());
    if view.kind == Lineage::ONNX {
        let file = session.client.download(&view.reference(), "onnx").await?;
        drop(spinner);
        return Ok((load_onnx(session.console, file, options)?, view.name.clone()));
    }
    let download = async |reference: String| -> Result<Model, CliError> {
        let bytes = session.client.download(&reference, "native").await?;
        Model::from_bytes(&bytes).map_err(|error| CliError::failed(error.to_string()).hint("upgrade dml"))
    };
    if !model.is_ensemble {
        let predictor = load(download(view.reference()).await?, session.registry(), options)?;
        return Ok((predictor, view.name.clone()));
    }
    let ensemble = session.client.evaluate_ensemble(&model.name).await?;
    let mut members = Vec::new();
    for member in &ensemble.members {
        members.push((download(member.model.to_string()).await?, member.weight));
    }
    let members: Vec<(&Model, f64)> = members.iter().map(|(member, weight)| (member, *weight)).collect();
    let combined =
        Model::ensemble(ensemble.method, &members).map_err(|error| CliError::input(error.to_string()))?;
    let name = format!("{} of the {} models of {}", members.len(), ensemble.members_total, ensemble.name);
    Ok((load(combined, session.registry(), options)?, name))
}
