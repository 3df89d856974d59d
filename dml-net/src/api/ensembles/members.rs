//! The members of an ensemble, as far as they can be had now. All are fetched at once; one that does not come in time is
//! left out, and looked for again beside the answers that follow, which do not wait for it.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard},
    time::{Duration, Instant},
};

use dml_core::Digest;
use futures_util::future::join_all;
use tracing::Span;

use super::evaluation::{EvaluatorCache, LoadedMember};
use crate::{
    api::{
        cache::LoadedModel, model_loader::decode_and_cache, state::ApiState,
        training_status::TrainingSnapshot,
    },
    protocol::view::{EnsembleStep, MemberError},
    telemetry::trace::Trace,
};

/// How long the bytes of a member may take.
const PATIENCE: Duration = Duration::from_secs(2);

/// How long a member is left out before it is looked for again.
const AGAIN: Duration = Duration::from_secs(5);

/// How many lost members are remembered.
const LOST: usize = 10_000;

/// What a worker knows of ensembles.
#[derive(Default)]
pub(in crate::api) struct EnsembleCache {
    /// Models that did not come: when they were looked for last, and why they did not.
    lost: Mutex<BTreeMap<Digest, (Instant, String)>>,
    pub(super) evaluators: EvaluatorCache,
}

impl EnsembleCache {
    fn lost(&self) -> MutexGuard<'_, BTreeMap<Digest, (Instant, String)>> {
        self.lost.lock().expect("nobody panics while holding it")
    }

    fn is_lost(&self, digest: Digest, why: &str) {
        let mut lost = self.lost();
        if lost.len() >= LOST {
            lost.clear();
        }
        lost.insert(digest, (Instant::now(), why.into()));
    }
}

/// The members that are at hand, and why the others are not.
pub(super) async fn load_available(
    api: &ApiState,
    family: &TrainingSnapshot,
) -> (Vec<LoadedMember>, Vec<MemberError>) {
    let spec = &family.training.spec;
    let each = spec.model_names().into_iter().zip(family.statuses()).enumerate();
    let loaded = each.map(async |(place, (name, status))| {
        let failed = |step, why| MemberError { member: Some(name.clone()), step, why };
        let Some(digest) = status.model else {
            let why = status.error.unwrap_or_else(|| "it is not fitted yet".into());
            return Err(failed(EnsembleStep::Fit, why));
        };
        let model = load(api, digest).await.map_err(|why| failed(EnsembleStep::Load, why))?;
        Ok(LoadedMember { place, id: spec.model_id(family.id, place), name: name.clone(), model })
    });
    let (mut members, mut errors) = (Vec::new(), Vec::new());
    for loaded in join_all(loaded).await {
        match loaded {
            Ok(member) => members.push(member),
            Err(error) => errors.push(error),
        }
    }
    (members, errors)
}

async fn load(api: &ApiState, digest: Digest) -> Result<Arc<LoadedModel>, String> {
    if let Some(model) = api.cache.model(&digest) {
        return Ok(model);
    }
    let ensembles = &api.ensembles;
    let lost = ensembles.lost().get(&digest).cloned();
    let Some((since, why)) = lost else { return fetch(api, digest).await };
    if since.elapsed() >= AGAIN {
        ensembles.is_lost(digest, &why);
        let api = api.clone();
        let looking = async move { fetch(&api, digest).await.map(drop) };
        tokio::spawn(Trace::new().scope(Span::none, looking));
    }
    Err(why)
}

async fn fetch(api: &ApiState, digest: Digest) -> Result<Arc<LoadedModel>, String> {
    let ensembles = &api.ensembles;
    let ready = match api.worker.blob_hedged(digest, PATIENCE).await {
        Ok(bytes) => decode_and_cache(api, digest, bytes).await.map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    match ready {
        Ok(ready) => {
            ensembles.lost().remove(&digest);
            Ok(ready)
        }
        Err(why) => {
            tracing::warn!(model = %digest, why, "a member of an ensemble cannot be had: the others answer");
            ensembles.is_lost(digest, &why);
            Err(why)
        }
    }
}
