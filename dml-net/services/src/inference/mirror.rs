//! Repeats an answered request on other versions, in the background.
//!
//! The shadow gets every request. While there is a log, the serving version gets those of the canary, so that the two can be
//! compared on the same queries.

use std::{sync::Arc, time::Instant};

use dml_compute::model::OutputOptions;
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::{
    Invocation, LoggedRows, MirrorPermit, MirrorQueue, OnlineRoute, Predictions, ServedVersion, request_ids,
};

use super::{Target, target::Decoder};

/// The versions that get a copy of a request.
#[derive(Clone)]
pub(super) struct Mirrors {
    queue: Arc<MirrorQueue>,
    shadow: Option<Arc<ServedVersion>>,
    serving: Option<Arc<ServedVersion>>,
}

impl Mirrors {
    /// Returns the mirrors of the requests that `answering` answers, if there are any.
    pub(super) fn of(
        queue: &Arc<MirrorQueue>,
        route: &OnlineRoute,
        answering: &Arc<ServedVersion>,
    ) -> Option<Self> {
        let serving =
            route.serving.as_ref().filter(|serving| route.log.is_some() && !Arc::ptr_eq(serving, answering));
        (serving.is_some() || route.shadow.is_some()).then(|| Self {
            queue: queue.clone(),
            shadow: route.shadow.clone(),
            serving: serving.cloned(),
        })
    }
}

/// A request that has been answered.
pub(super) struct AnsweredRequest<S> {
    pub(super) decode: Decoder<S>,
    pub(super) body_bytes: u64,
    pub(super) output: OutputOptions,
    /// The queries that this version answered, unless it answered all.
    pub(super) mask: Option<Vec<bool>>,
    pub(super) logged: Option<LoggedRows>,
}

impl Target {
    /// Queues a request for this version's mirrors, without waiting.
    pub(super) fn mirror<S: 'static>(&self, request: AnsweredRequest<S>) {
        let Some(mirrors) = &self.mirrors else { return };
        let bytes = request.body_bytes + request.logged.as_ref().map_or(0, LoggedRows::bytes) as u64;
        let request = Arc::new(request);
        for (version, is_shadow) in [(&mirrors.shadow, true), (&mirrors.serving, false)] {
            if let Some(version) = version
                && let Some(permit) = mirrors.queue.admit(&version.mirror, bytes)
            {
                tokio::spawn(request.clone().repeat(self.clone(), version.clone(), is_shadow, permit));
            }
        }
    }
}

impl<S: 'static> AnsweredRequest<S> {
    async fn repeat(
        self: Arc<Self>,
        answered: Target,
        version: Arc<ServedVersion>,
        is_shadow: bool,
        permit: MirrorPermit,
    ) {
        let _running = version.mirror.running.lock().await;
        let Ok(pipeline) = version.slot.load().await else {
            version.mirror.skipped.inc();
            return;
        };
        let started = Instant::now();
        let target = Target { pipeline: pipeline.clone(), ..answered.clone() };
        let mut output = OutputOptions::default();
        output.threshold = self.output.threshold.filter(|_| target.classes() == answered.classes());
        let result = self.clone().predict(target, output, &permit).await;
        let is_overload = |problem: &Problem| {
            problem.status == 503
                || problem.is(ErrorCode::TooMuchAtOnce)
                || problem.is(ErrorCode::NotEnoughMemory)
        };
        if result.as_ref().is_err_and(is_overload) {
            version.mirror.skipped.inc();
            return;
        }
        // The statistics of the serving version describe what clients got.
        if is_shadow {
            version.meter.record_request(started.elapsed(), result.is_err());
        }
        let Some(logged) = &self.logged else { return };
        let model = &version.slot.file.version;
        match result {
            Ok(predictions) => logged.append_shadow(model, &pipeline, &predictions),
            // The message may quote a column that is excluded from the log.
            Err(problem) => logged.append_shadow_error(model, &pipeline, &problem.code),
        }
    }

    /// Decodes the request by the signature of `target`, as if that version were serving.
    async fn predict(
        self: Arc<Self>,
        target: Target,
        output: OutputOptions,
        permit: &MirrorPermit,
    ) -> Result<Predictions, Problem> {
        let pipeline = target.pipeline.clone();
        let decode = move || {
            let (mut queries, _) = (self.decode)(&target)?;
            request_ids::take(&mut queries);
            target.require_memory(&queries)?;
            match &self.mask {
                Some(mask) => queries.select(mask),
                None => Ok(queries),
            }
        };
        let call = Invocation { output, ..Invocation::default() };
        if pipeline.is_blocking() {
            return permit.run(move || pipeline.predict_blocking(decode()?, call)).await;
        }
        let queries = permit.run(decode).await?;
        pipeline.predict(queries, call).await
    }
}
