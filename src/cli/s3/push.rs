//! `dml model push`: uploads models and their index to an object store.

use std::time::Duration;

use bytes::Bytes;
use dml_core::Digest;
use dml_net::{ClientError, transport::s3::S3Url, view::ModelView};
use serde::Serialize;
use serde_json::json;

use super::{
    bucket::Bucket,
    index::{CARD_FILE, INDEX_FILE, IndexEntry, MODEL_FILE, TrainingIndex},
};
use crate::cli::{
    connect::Session,
    console::{counted, size},
    error::CliError,
    model::file_name,
    progress,
};

const JSON: &str = "application/json";
const OCTET_STREAM: &str = "application/octet-stream";

/// Maximum prefix length. S3 allows 1024 bytes per key, and the training and model paths need the rest.
const MAX_PREFIX_BYTES: usize = 700;

/// The result of pushing one model.
#[derive(Debug, Serialize)]
struct PushedModel {
    id: Digest,
    name: String,
    url: String,
    /// Files that were uploaded.
    sent: Vec<&'static str>,
    /// Files that were already up to date.
    #[serde(rename = "there")]
    unchanged: Vec<&'static str>,
    /// Number of bytes uploaded.
    bytes: u64,
}

/// Uploads a model or, with `all`, every finished model of its training.
pub(crate) async fn push(
    session: &Session<'_>,
    name: &str,
    destination: &str,
    all: bool,
) -> Result<(), CliError> {
    let url = S3Url::parse(destination)?;
    if url.path.as_ref().len() > MAX_PREFIX_BYTES {
        return Err(CliError::usage(format!("the prefix of {url} is longer than {MAX_PREFIX_BYTES} bytes")));
    }
    let bucket = Bucket::open(&url)?;
    let requested = resolve_model(session, name).await?;
    if requested.is_registered() {
        return push_version(session, &bucket, &url, &requested).await;
    }
    let training = session.client.get_training(&requested.training.to_string()).await?;
    let index = TrainingIndex::of(&training);
    let training_url = url.join(&index.name)?;
    let wanted = index.models.iter().filter(|entry| all || entry.id == requested.id);
    let wanted: Vec<&IndexEntry> = wanted.collect();
    let bar = progress::push(session.console, wanted.len());
    let mut pushed = Vec::new();
    for entry in wanted {
        bar.set_message(entry.name.clone());
        let source = ModelSource {
            reference: entry.id.to_string(),
            id: entry.id,
            name: &entry.name,
            digest: entry.digest,
        };
        let model = push_model(session, &bucket, training_url.join(&entry.path)?, source).await?;
        bar.inc(1);
        if !session.console.show_progress {
            session.console.eprint(&summary(&model));
        }
        pushed.push(model);
    }
    bar.finish_and_clear();
    // Write the index last, so that it does not appear before the models pushed with it.
    let text = serde_json::to_vec_pretty(&index).expect("all map keys are strings");
    let index_url = training_url.join(INDEX_FILE)?;
    let index_changed = !bucket.contains(&index_url, &Digest::of(&text)).await?;
    if index_changed {
        bucket.put(&index_url, JSON, text.into()).await?;
    }
    let sent = pushed.iter().map(|model| model.sent.len()).sum::<usize>() + usize::from(index_changed);
    let unchanged =
        pushed.iter().map(|model| model.unchanged.len()).sum::<usize>() + usize::from(!index_changed);
    let bytes: u64 = pushed.iter().map(|model| model.bytes).sum();
    let document = json!({
        "url": training_url.to_string(), "index": index_url.to_string(), "training": training.id, "models": pushed,
        "files_sent": sent, "files_there": unchanged, "bytes_sent": bytes,
    });
    session.console.show(&document, || {
        let models = counted(pushed.len() as u64, "model");
        let sent = counted(sent as u64, "file");
        format!("{training_url}: {models}; {sent} uploaded ({}), {unchanged} unchanged", size(bytes))
    })
}

/// Uploads a registered version to `NAME/NUMBER/`. It has no index, because its training may be gone.
async fn push_version(
    session: &Session<'_>,
    bucket: &Bucket,
    url: &S3Url,
    model: &ModelView,
) -> Result<(), CliError> {
    let (name, number) = model.name.rsplit_once('@').unwrap_or_default();
    let native = url.join(&format!("{}/{number}/{MODEL_FILE}", file_name(name)))?;
    let source =
        ModelSource { reference: model.reference(), id: model.id, name: &model.name, digest: model.digest };
    let pushed = push_model(session, bucket, native, source).await?;
    session.console.show(&json!({ "url": pushed.url, "models": [&pushed] }), || {
        format!("{}\n{}", summary(&pushed), pushed.url)
    })
}

/// Resolves the name of a model, or of a training or study to its best model.
async fn resolve_model(session: &Session<'_>, name: &str) -> Result<ModelView, CliError> {
    let problem = match session.client.model(name).await {
        Err(ClientError::Problem(problem)) => problem,
        result => return Ok(result?),
    };
    match session.client.study(name, Duration::ZERO).await {
        Ok(study) => {
            let not_finished =
                || CliError::failed(format!("the study '{name}' has no models yet: wait for it to finish"));
            let training = study.training.ok_or_else(not_finished)?;
            Ok(session.client.model(&training.to_string()).await?)
        }
        Err(_) => Err(problem.into()),
    }
}

/// A model to push.
struct ModelSource<'a> {
    /// The text that selects it in the cluster.
    reference: String,
    id: Digest,
    name: &'a str,
    digest: Digest,
}

/// Uploads a model to `native` and its other files next to it, skipping those that are up to date.
async fn push_model(
    session: &Session<'_>,
    bucket: &Bucket,
    native: S3Url,
    source: ModelSource<'_>,
) -> Result<PushedModel, CliError> {
    let (directory, _) = native.split().expect("a model's path has a parent");
    let mut pushed = PushedModel {
        id: source.id,
        name: source.name.into(),
        url: native.to_string(),
        sent: Vec::new(),
        unchanged: Vec::new(),
        bytes: 0,
    };
    // The digest is known in advance, so an unchanged model is not even downloaded from the cluster.
    if bucket.contains(&native, &source.digest).await? {
        pushed.unchanged.push(MODEL_FILE);
    } else {
        let bytes = session.client.download(&source.reference, "native").await?;
        pushed.bytes += bytes.len() as u64;
        bucket.put(&native, OCTET_STREAM, bytes).await?;
        pushed.sent.push(MODEL_FILE);
    }
    let details = session.client.model(&source.reference).await?;
    session.console.notes(&details.export_notes);
    // The card is a summary, without the data for plots and the details that the model file has.
    let card = ModelView {
        curves: None,
        threshold: None,
        positive: None,
        export_notes: Vec::new(),
        calibration: None,
        precision_recall: Vec::new(),
        thresholds: None,
        categories: Default::default(),
        signature: None,
        coefficients: None,
        min_prediction: None,
        forecast: None,
        ..details
    };
    let card = serde_json::to_vec_pretty(&card).expect("all map keys are strings");
    let mut others: Vec<(&'static str, &'static str, Bytes)> = vec![(CARD_FILE, JSON, card.into())];
    match session.client.download(&source.reference, "onnx").await {
        Ok(onnx) => others.push(("model.onnx", OCTET_STREAM, onnx)),
        // Some algorithms have no ONNX export.
        Err(ClientError::Problem(problem)) if problem.code == "not-exportable" => {}
        Err(error) => return Err(error.into()),
    }
    for (file, content_type, bytes) in others {
        let url = directory.join(file)?;
        if bucket.contains(&url, &Digest::of(&bytes)).await? {
            pushed.unchanged.push(file);
        } else {
            pushed.bytes += bytes.len() as u64;
            bucket.put(&url, content_type, bytes).await?;
            pushed.sent.push(file);
        }
    }
    Ok(pushed)
}

fn summary(model: &PushedModel) -> String {
    match model.sent.as_slice() {
        [] => format!("{}: unchanged", model.name),
        sent => format!("{}: uploaded {} ({})", model.name, sent.join(", "), size(model.bytes)),
    }
}
