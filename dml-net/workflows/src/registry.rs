//! Kinds of steps behind one interface, whose arguments and outputs are JSON.

use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::BoxFuture;
use schemars::{Schema, SchemaGenerator, schema_for};
use serde_json::Value;

use crate::{
    context::StepContext,
    step::{Step, StepCheck, StepError},
};

/// Kinds by name.
pub(crate) type StepKinds = BTreeMap<&'static str, Arc<StepKind>>;

/// An argument that does not have the type that its step declares.
pub(super) type ArgumentError = serde_path_to_error::Error<serde_json::Error>;

#[doc(hidden)]
pub struct StepKind {
    pub(super) verbatim: &'static [&'static str],
    urls: &'static [&'static str],
    pub(super) arguments_schema: fn(&mut SchemaGenerator) -> Schema,
    pub(super) outputs_schema: Schema,
    pub(super) step: Box<dyn JsonStep>,
}

impl StepKind {
    /// Returns the entry for a kind in [`StepKinds`].
    pub(super) fn entry<S: Step>(step: S) -> (&'static str, Arc<Self>) {
        let kind = Self {
            verbatim: S::VERBATIM,
            urls: S::URLS,
            arguments_schema: SchemaGenerator::subschema_for::<S::Arguments>,
            outputs_schema: schema_for!(S::Outputs),
            step: Box::new(step),
        };
        (S::NAME, Arc::new(kind))
    }

    /// Returns `true` if the values in the argument at `path` are percent-encoded.
    pub(super) fn is_url(&self, path: &[String]) -> bool {
        matches!(path, [name] if self.urls.contains(&name.as_str()))
    }
}

pub(super) trait JsonStep: Send + Sync {
    fn check_json(&self, arguments: &Value, check: &mut StepCheck) -> Result<(), ArgumentError>;

    fn run_json<'a>(
        &'a self,
        arguments: Value,
        context: &'a StepContext,
    ) -> BoxFuture<'a, Result<Value, StepError>>;
}

impl<S: Step> JsonStep for S {
    fn check_json(&self, arguments: &Value, check: &mut StepCheck) -> Result<(), ArgumentError> {
        self.check(&serde_path_to_error::deserialize(arguments)?, check);
        Ok(())
    }

    fn run_json<'a>(
        &'a self,
        arguments: Value,
        context: &'a StepContext,
    ) -> BoxFuture<'a, Result<Value, StepError>> {
        Box::pin(async move {
            let arguments = serde_path_to_error::deserialize(arguments).map_err(StepError::permanent)?;
            serde_json::to_value(self.run(arguments, context).await?).map_err(StepError::permanent)
        })
    }
}
