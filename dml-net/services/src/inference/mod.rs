//! Synchronous prediction. A protocol gets a [`Target`] here, and calls it with its own decoder and encoder.

mod logging;
mod mirror;
mod offload;
mod sticky;
mod target;

use std::sync::Arc;

use bytes::Bytes;
use dml_compute::import::{self, Spec};
use dml_core::{ErrorCode, Note, Scope};
use dml_net_protocol::{problem::Problem, view::NameQuery};
use dml_net_transport::memory::Reservation;
use dml_net_worker::serving::InferencePipeline;

use crate::{
    Requester, Services,
    lookup::is_disconnected,
    models::{model_loader, model_resolution::resolve_native},
};

pub use self::{
    offload::Offload,
    target::{DeployedTarget, InferenceOptions, Target},
};

/// The size in bytes up to which using a model costs less than moving to a blocking thread.
const SMALL_MODEL_BYTES: usize = 64 << 10;

/// Finds and loads the model for a request.
pub struct Inference<'a>(&'a Services);

impl Services {
    /// Returns the service for synchronous prediction.
    pub fn inference(&self) -> Inference<'_> {
        Inference(self)
    }
}

impl Inference<'_> {
    /// Returns a trained or registered model.
    pub async fn model(&self, user: &Requester, id: &str) -> Result<Target, Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        let resolved = resolve_native(&cx, id).await?;
        let loaded = model_loader::load(&cx, resolved.digest).await?;
        let feature_set = cx.worker.serving.feature_sets().of(&[loaded.model()]).await?;
        let is_fast = loaded.model().learner.len() <= SMALL_MODEL_BYTES
            && feature_set.is_none()
            && !resolved.is_hosted();
        let pipeline = Arc::new(InferencePipeline::undeployed(loaded, feature_set));
        Ok(Target::new(pipeline, resolved.version().map(Into::into), is_fast))
    }

    /// Returns the model in a file. It is not cached, where it would evict those that the cluster serves.
    pub async fn model_file(&self, user: &Requester, file: Bytes) -> Result<Target, Problem> {
        let cx = self.0.authorize(user, Scope::Write)?;
        let (file, notes) = import_foreign(file).await?;
        let loaded = cx.worker.serving.model_cache().decode_uncached(file).await.map_err(|problem| {
            let why = problem.detail;
            let detail = format!("cannot load the model: {why}; send a file that `dml model get` wrote");
            Problem::of(ErrorCode::BadModel, detail)
        })?;
        let pipeline = Arc::new(InferencePipeline::undeployed(loaded, None));
        let mut target = Target::new(pipeline, None, false);
        target.routing_notes = notes;
        Ok(target)
    }

    /// Picks a deployment's serving version or its canary, or the one of them that has the number `version`.
    pub async fn deployment(
        &self,
        user: &Requester,
        name: &str,
        version: Option<u64>,
    ) -> Result<DeployedTarget, Problem> {
        let user = user.for_deployment(name)?;
        DeployedTarget::choose(&self.0.authorize(&user, Scope::Read)?, name, version).await
    }

    /// Returns the given version, or else the serving one, so that metadata does not vary between requests.
    pub async fn describe(
        &self,
        user: &Requester,
        name: &str,
        version: Option<u64>,
    ) -> Result<DeployedTarget, Problem> {
        let chosen = self.deployment(user, name, version).await?;
        match chosen.versions().first() {
            Some(&serving) if version.is_none() && serving != chosen.number => {
                // A rollout may have replaced the serving version in the meantime.
                Ok(self.deployment(user, name, Some(serving)).await.unwrap_or(chosen))
            }
            Some(_) | None => Ok(chosen),
        }
    }

    /// Returns the names of the user's deployments, or of those that a deployment token is for.
    pub async fn deployment_names(&self, user: &Requester) -> Result<Vec<String>, Problem> {
        user.require_online()?;
        let reader = Requester::for_actor(user.actor.clone(), Scope::Read);
        let mut query = NameQuery::default();
        let mut names = Vec::new();
        loop {
            let page = self.0.deployments().list(&reader, &query).await?;
            let listed = page.items.into_iter().map(|deployment| deployment.name);
            names.extend(listed.filter(|name| user.for_deployment(name).is_ok()));
            query.cursor = page.next_cursor;
            if query.cursor.is_none() {
                return Ok(names);
            }
        }
    }

    /// Fails unless the worker accepts requests. With deployments it needs no db node, because they keep serving.
    pub fn check_ready(&self, user: &Requester) -> Result<(), Problem> {
        let cx = self.0.authorize(user, Scope::Read)?;
        if cx.worker.is_stopping() {
            return Err(Problem::unavailable("this worker is shutting down"));
        }
        if is_disconnected(&cx) && cx.worker.serving.routes().is_empty() {
            return Err(Problem::unavailable("this worker has no deployments, and no db node is responding"));
        }
        Ok(())
    }
}

/// Converts another library's tree model to the native format, with its warnings. Any other file is unchanged.
async fn import_foreign(file: Bytes) -> Result<(Bytes, Vec<Note>), Problem> {
    if !import::is_foreign(&file) {
        return Ok((file, Vec::new()));
    }
    Reservation::of_request().grow_to(import::working_bytes(&file)).await?;
    let convert = move || {
        let imported = import::from_bytes(file.into(), &Spec::new())?;
        let notes = imported.notes.clone();
        imported.into_model().map(|model| (Bytes::from(model.to_bytes()), notes))
    };
    let converted =
        tokio::task::spawn_blocking(convert).await.map_err(|error| Problem::internal(error.to_string()))?;
    converted.map_err(|error| Problem::of(ErrorCode::BadModel, format!("cannot import the model: {error}")))
}
