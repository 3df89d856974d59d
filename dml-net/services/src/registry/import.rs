//! Converts an uploaded model of another library, and measures a reference dataset in place of its training data.

use dml_compute::{
    Model,
    import::{self, ImportError, Spec},
    model::drift::Baseline,
};
use dml_core::{Digest, ErrorCode, Note};
use dml_net_protocol::{problem::Problem, view::NewModelVersion};
use dml_net_transport::memory::MemoryUse;

use super::baseline;
use crate::{
    Context, byte_stream,
    content::{ContentWriter, UploadedChunks},
    datasets::{model_input::ModelInput, model_reader::ModelReader},
    lookup::internal_error,
    models::{model_loader::load, value_check::check_values},
};

/// Returns a request's declaration, in which its `positive` and `threshold` replace those fields.
pub(super) fn declaration(new: &NewModelVersion) -> Spec {
    let mut spec = new.spec.clone();
    spec.extend(new.positive.as_deref().map(|class| ("positive".to_string(), class.into())));
    spec.extend(new.threshold.map(|probability| ("threshold".to_string(), probability.into())));
    spec
}

/// Returns the file to register for an upload and its declaration, with the warnings. A replaced upload is
/// garbage-collected.
pub(super) async fn convert(
    cx: &Context,
    writer: &ContentWriter<'_>,
    uploaded: UploadedChunks,
    spec: Spec,
) -> Result<(UploadedChunks, Vec<Note>), Problem> {
    let has_manifest = uploaded.chunks.len() > 1;
    let Some(first) = uploaded.chunks.get(usize::from(has_manifest)) else {
        return Ok((uploaded, Vec::new()));
    };
    let mut file = cx.worker.link.blob(first.digest).await?;
    if import::is_foreign(&file) {
        import::check_size(uploaded.bytes).map_err(refusal)?;
    } else if spec.is_empty() {
        return Ok((uploaded, Vec::new()));
    }
    let memory = cx.worker.memory.reservation(MemoryUse::Request);
    memory.grow_to(uploaded.bytes).await?;
    if has_manifest {
        file = cx.worker.blob(uploaded.chunks[0].digest).await?;
    }
    let base = import::working_bytes(&file) + Model::column_bytes(&file);
    memory.grow_to(base).await?;
    let runtime = tokio::runtime::Handle::current();
    let convert = move || {
        let import = || import::from_bytes(file.into(), &spec).map(|model| (model.to_bytes(), model.notes));
        (memory.try_metered(base, runtime, import), memory)
    };
    let (converted, _memory) = tokio::task::spawn_blocking(convert).await.map_err(internal_error)?;
    let (file, notes) = converted?.map_err(refusal)?;
    Ok((writer.upload(byte_stream::once(file)).await?, notes))
}

fn refusal(error: ImportError) -> Problem {
    Problem::of(ErrorCode::BadModel, format!("cannot import the model: {error}"))
}

/// Returns the baseline for drift of the model in `blob` on a dataset or a versioned file, with the warnings from
/// reading that.
pub(super) async fn measure_reference(
    cx: &Context,
    blob: Digest,
    reference: &str,
) -> Result<(Baseline, Vec<Note>), Problem> {
    let predictor = load(cx, blob).await?;
    let reader = ModelReader::new(cx, &[&predictor]).await?;
    let input = ModelInput::stored(cx, reference, &reader).await?;
    if input.dataset.rows == 0 {
        return Err(Problem::of(ErrorCode::TooFewRows, "the reference dataset has no rows"));
    }
    let dataset = input.id;
    let notes = check_values(cx, blob, predictor.clone(), input).await?.notes;
    Ok((baseline::measure(cx, predictor, dataset, None).await?, notes))
}
