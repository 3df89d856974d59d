//! Repeats an answered request on other versions, in the background.
//!
//! The shadow gets every request. While there is a log, the serving version gets those of the canary, so that the two can be
//! compared on the same queries. That includes failed requests, which count against the canary only if the serving version
//! accepts them.

use std::{sync::Arc, time::Instant};

use arrow_array::StringArray;
use dml_compute::{metrics::matching_class, model::OutputOptions};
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

/// Returns `true` if a failure says nothing about the version.
fn is_overload(problem: &Problem) -> bool {
    problem.status == 503 || problem.is(ErrorCode::TooMuchAtOnce) || problem.is(ErrorCode::NotEnoughMemory)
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
    /// Returns `true` for the canary of a deployment with a log.
    pub(super) fn is_paired(&self) -> bool {
        self.mirrors.as_ref().is_some_and(|mirrors| mirrors.serving.is_some())
    }

    /// Queues a request that this canary has failed for the serving version, without waiting.
    pub(super) fn mirror_failure<S: 'static>(&self, request: AnsweredRequest<S>, problem: &Problem) {
        let Some(Mirrors { queue, serving: Some(serving), .. }) = &self.mirrors else { return };
        // A mirror computes no explanations, so it cannot tell whether they would have failed too.
        if is_overload(problem) || request.output.explain {
            return;
        }
        if let Some(permit) = queue.admit(&serving.mirror, request.body_bytes) {
            tokio::spawn(Arc::new(request).confirm_failure(
                self.clone(),
                serving.clone(),
                problem.clone(),
                permit,
            ));
        }
    }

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
    pub(super) fn new(decode: Decoder<S>, body_bytes: u64, output: OutputOptions) -> Self {
        Self { decode, body_bytes, output, mask: None, logged: None }
    }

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
        let target = Target { pipeline: pipeline.clone(), served: Some(version.clone()), ..answered.clone() };
        let mut output = OutputOptions::default();
        // The threshold refers to the same class as in the answer, however this version spells and orders its classes.
        output.threshold = self.output.threshold.and_then(|mut threshold| {
            let classes = target.classes().filter(|classes| classes.len() == 2)?;
            threshold.positive = matching_class(answered.classes()?.get(threshold.positive)?, classes)?;
            Some(threshold)
        });
        let result = self.clone().predict(target, output, &permit).await;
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
            Ok((predictions, _)) => logged.append_shadow(model, &pipeline, &predictions),
            // The message may quote a column that is excluded from the log.
            Err(problem) => logged.append_shadow_error(model, &pipeline, &problem.code),
        }
    }

    /// Logs the canary's error, unless the serving version rejects the request too.
    async fn confirm_failure(
        self: Arc<Self>,
        canary: Target,
        serving: Arc<ServedVersion>,
        problem: Problem,
        permit: MirrorPermit,
    ) -> Option<()> {
        let _running = serving.mirror.running.lock().await;
        let pipeline = serving.slot.load().await.ok()?;
        let target = Target { pipeline: pipeline.clone(), served: Some(serving.clone()), ..canary.clone() };
        let result = self.predict(target, OutputOptions::default(), &permit).await;
        serving.mirror.skipped.inc_by(result.as_ref().is_err_and(is_overload).into());
        let (predictions, ids) = result.ok()?;
        let version = &canary.served.as_ref()?.slot.file.version;
        let failed = canary.logging.log.as_ref()?.failed_rows(version, ids, &problem.code)?;
        failed.append_shadow(&serving.slot.file.version, &pipeline, &predictions);
        Some(())
    }

    /// Decodes the request by the signature of `target`, as if that version were serving. Also returns the request's IDs.
    async fn predict(
        self: Arc<Self>,
        target: Target,
        output: OutputOptions,
        permit: &MirrorPermit,
    ) -> Result<(Predictions, StringArray), Problem> {
        let pipeline = target.pipeline.clone();
        let decode = move || -> Result<_, Problem> {
            let (mut queries, _) = (self.decode)(&target)?;
            let ids =
                request_ids::take(&mut queries).unwrap_or_else(|| StringArray::new_null(queries.count()));
            target.require_memory(&queries)?;
            match &self.mask {
                Some(mask) => Ok((queries.select(mask)?, ids)),
                None => Ok((queries, ids)),
            }
        };
        let call = Invocation { output, ..Invocation::default() };
        if pipeline.is_blocking() {
            let predict = move || {
                let (queries, ids) = decode()?;
                Ok((pipeline.predict_blocking(queries, call)?, ids))
            };
            return permit.run(predict).await;
        }
        let (queries, ids) = permit.run(decode).await?;
        Ok((pipeline.predict(queries, call).await?, ids))
    }
}
