//! Routes each query of a request to the serving version or the canary, by the value of a column.

use std::sync::{Arc, OnceLock};

use arrow_array::{Array, StringArray};
use dml_compute::model::{CategoryReport, OutputOptions};
use dml_core::{Digest, ErrorCode, Note};
use dml_net_protocol::problem::Problem;
use dml_net_worker::serving::{Predictions, request_ids};

use super::{
    InferenceOptions, Offload, Target, logging::PendingEntries, mirror::AnsweredRequest, target::Decoder,
};

/// The canary of one request to a deployment with a sticky column.
pub(super) struct StickyCanary {
    pub(super) target: Target,
    percent: u8,
    /// The canary's `NAME@NUMBER`, so that it is not always the same values that get a new version first.
    salt: String,
    /// Whether the serving version and the canary have got any queries.
    used: OnceLock<[bool; 2]>,
}

/// One version's part of a request.
struct VersionPart {
    mask: Vec<bool>,
    pending: Option<PendingEntries>,
    predictions: Predictions,
}

impl StickyCanary {
    pub(super) fn new(target: Target, percent: u8, salt: String) -> Self {
        Self { target, percent, salt, used: OnceLock::new() }
    }

    /// Returns whether the serving version and the canary answer. Until the request is decoded, only the former does.
    pub(super) fn used(&self) -> [bool; 2] {
        self.used.get().copied().unwrap_or([true, false])
    }

    /// Returns `true` if a value goes to the canary. Workers of all releases must agree on this.
    fn takes(&self, value: &str) -> bool {
        let salted = format!("{}\n{}", self.salt, request_ids::canonical(value));
        Digest::of(salted.as_bytes()).seed() % 100 < u64::from(self.percent)
    }

    /// Returns for each query whether it goes to the canary, and the number of queries without a value.
    fn assign<S>(&self, mut reader: Target, decode: &Decoder<S>) -> Result<(Vec<bool>, usize), Problem> {
        // Every protocol's decoder extracts the ID column, so the sticky column takes its place.
        std::mem::swap(&mut reader.logging.id_column, &mut reader.sticky_column);
        let (mut queries, _) = decode(&reader)?;
        let values =
            request_ids::take(&mut queries).unwrap_or_else(|| StringArray::new_null(queries.count()));
        let mask = values.iter().map(|value| value.is_some_and(|value| self.takes(value))).collect();
        Ok((mask, values.null_count()))
    }

    /// Like [`Target::predict`].
    pub(super) async fn predict<S: Send + 'static, T: Send + 'static>(
        self: Arc<Self>,
        mut serving: Target,
        offload: Offload,
        options: InferenceOptions,
        decode: Decoder<S>,
        encode: impl FnOnce(&Target, S, Predictions, CategoryReport) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let offload = offload.and(serving.is_fast && self.target.is_fast);
        let assign = {
            let canary = self.clone();
            let reader = serving.clone();
            let decode = decode.clone();
            move || canary.assign(reader, &decode)
        };
        let (mask, missing) = offload.run(assign).await?;
        if missing > 0 {
            let message =
                "some queries have no value in the sticky column, so the serving version answered them";
            let column = serving.sticky_column.as_deref().unwrap_or_default();
            serving.routing_notes.push(Note::warning("missing-sticky-value", message).in_column(column));
        }
        if !mask.contains(&true) {
            return serving.predict_all(offload, options, decode, encode).await;
        }
        self.check_options(&serving, options.output)?;
        let [is_split, _] = *self.used.get_or_init(|| [mask.contains(&false), true]);
        if !is_split {
            return self.target.predict_all(offload, options, decode, encode).await;
        }

        let message = format!(
            "the canary {} answered {} of the {} queries, and the serving version the others",
            self.salt,
            mask.iter().filter(|is_canary| **is_canary).count(),
            mask.len()
        );
        serving.routing_notes.push(Note::info("split-request", message));
        let rest = mask.iter().map(|is_canary| !is_canary).collect();
        let (old, state, mut categories) =
            predict_part(&serving, &offload, options, decode.clone(), rest).await?;
        let (new, _, more) = predict_part(&self.target, &offload, options, decode.clone(), mask).await?;
        categories.merge(more);
        let body_bytes = offload.body_bytes();
        let offload = offload.for_output(old.predictions.bytes() + new.predictions.bytes());
        let respond = move || {
            let predictions = old.predictions.interleave(&new.predictions, &new.mask)?;
            Target::require_encoding_memory(&predictions)?;
            let response = encode(&serving, state, predictions, categories)?;
            for (target, part) in [(&serving, old), (&self.target, new)] {
                target.mirror(AnsweredRequest {
                    decode: decode.clone(),
                    body_bytes,
                    output: options.output,
                    mask: Some(part.mask),
                    logged: target.log(part.pending, &part.predictions),
                });
            }
            Ok(response)
        };
        offload.run(respond).await
    }

    /// Checks that options, which were parsed for the serving version, mean the same for the canary.
    fn check_options(&self, serving: &Target, output: OutputOptions) -> Result<(), Problem> {
        let has_other_classes = output.threshold.is_some() && serving.classes() != self.target.classes();
        let model = self.target.signature().trained;
        if has_other_classes || output.interval.is_some() && model.is_none() {
            let detail =
                format!("the threshold or the interval does not apply to the canary {}: omit it", self.salt);
            return Err(Problem::of(ErrorCode::BadQuery, detail));
        }
        if let Some((model, coverage)) = model.zip(output.interval) {
            model.check_interval(coverage)?;
        }
        Ok(())
    }
}

/// Decodes the whole request by a version's signature, and predicts the queries in `mask`.
async fn predict_part<S: Send + 'static>(
    target: &Target,
    offload: &Offload,
    options: InferenceOptions,
    decode: Decoder<S>,
    mask: Vec<bool>,
) -> Result<(VersionPart, S, CategoryReport), Problem> {
    let owned = target.clone();
    let select = move || {
        let (mut queries, state) = decode(&owned)?;
        // Generated IDs number the queries of the whole request.
        let pending = owned.begin_log(&mut queries);
        owned.require_memory(&queries)?;
        let queries = queries.select(&mask)?;
        let pending = pending.map(|pending| pending.select(&mask, queries.clone()));
        Ok((queries, state, pending, mask))
    };
    let (queries, state, pending, mask) = offload.run(select).await?;
    let mut categories = CategoryReport::default();
    let (predictions, categories) = if target.pipeline.is_blocking() {
        let target = target.clone();
        let predict = move || {
            let predictions =
                target.pipeline.predict_blocking(queries, target.invocation(options, &mut categories))?;
            Ok((predictions, categories))
        };
        offload.run(predict).await?
    } else {
        let predictions =
            target.pipeline.predict(queries, target.invocation(options, &mut categories)).await?;
        (predictions, categories)
    };
    Ok((VersionPart { mask, pending, predictions }, state, categories))
}
