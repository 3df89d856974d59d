//! The partial dependence of a model on a sample of a stored dataset.

use dml_core::{Chunk, ErrorCode};
use dml_net_protocol::{
    format::abbreviate,
    problem::Problem,
    view::{DependenceQuery, DependenceView},
};
use dml_net_transport::memory::MemoryUse;
use dml_net_worker::serving::LoadedModel;

use super::{model_loader::load, model_resolution::resolve_native, resolved_model::ModelSource, scan};
use crate::{
    Context,
    datasets::{model_input::ModelInput, model_reader::ModelReader},
};

/// The limits of the sample's expected size.
const SAMPLE_ROWS: f64 = 500.0;
const SAMPLE_BYTES: u64 = 8 << 20;

/// Maximum number of chunks that are sampled. They are evenly spaced, because the table may be sorted.
const MAX_CHUNKS: usize = 32;

pub(super) async fn compute(
    cx: &Context,
    id: &str,
    query: DependenceQuery,
) -> Result<DependenceView, Problem> {
    let resolved = resolve_native(cx, id).await?;
    let predictor = load(cx, resolved.digest).await?;
    predictor.model().capabilities().partial_dependence?;
    let features = ranked_features(&predictor);
    let feature = query.feature.or_else(|| features.first().cloned()).unwrap_or_default();
    if !features.contains(&feature) {
        let known = abbreviate(&features.join(", "), 500);
        let detail = format!("the model uses no feature '{}': use one of {known}", abbreviate(&feature, 100));
        return Err(Problem::of(ErrorCode::MissingColumn, detail));
    }
    let trained_on = match &resolved.source {
        ModelSource::Training { snapshot, .. } => Some(snapshot.training.spec.problem.dataset),
        ModelSource::Registry(version) => version.lineage.dataset,
    };
    let Some(dataset) = query.dataset.or_else(|| trained_on.map(|id| id.to_string())) else {
        return Err(Problem::not_found(
            "the model has no training dataset: name a dataset with its features",
        ));
    };
    // This also checks access to the training dataset, which a reader of the model may lack.
    let input = ModelInput::resolve(cx, &dataset, &ModelReader::new(cx, &[&predictor]).await?).await?;
    scan::check_columns(predictor.model(), &input)?;
    let step = input.dataset.chunks.len().div_ceil(MAX_CHUNKS).max(1);
    let chunks: Vec<Chunk> = input.dataset.chunks.iter().step_by(step).cloned().collect();
    let rows: u64 = chunks.iter().map(|chunk| chunk.rows).sum();
    let bytes: u64 = chunks.iter().map(|chunk| chunk.bytes).sum();
    let fraction = (SAMPLE_ROWS / rows as f64).min(SAMPLE_BYTES as f64 / bytes as f64).min(1.0);
    // The sample exists in parts, as a whole, and encoded.
    let needed = scan::working_bytes(&chunks) + (3.0 * fraction * bytes as f64) as u64;
    let memory = cx.worker.memory.reserve_toward(MemoryUse::Request, needed).await?;
    scan::run_reserved(cx, input.id, chunks, memory, move |batches| {
        let valid = batches.map(|batch| Ok(input.valid_rows(&batch?)?.0));
        let dependence = predictor.partial_dependence(&feature, valid, fraction)?;
        Ok(DependenceView::new(dependence, features, input.notes))
    })
    .await
}

/// Returns the features that a model uses, the most important first.
fn ranked_features(predictor: &LoadedModel) -> Vec<String> {
    let importance = predictor.importance().unwrap_or_default();
    let score = |name: &str| importance.get(name).copied().unwrap_or(0.0);
    let mut names: Vec<String> =
        predictor.model().required_inputs().into_iter().map(|(name, _)| name).collect();
    names.sort_by(|a, b| score(b).total_cmp(&score(a)));
    names
}
