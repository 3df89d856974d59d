//! The `register` step.
//!
//! A version gets a tag that identifies the step, and is registered only if no version has that tag. Repeated and
//! overlapping attempts therefore add one version.

use std::{collections::BTreeMap, time::Duration};

use async_trait::async_trait;
use dml_core::{Note, ledger::Annotations};
use dml_net_protocol::{
    literal,
    view::{ModelVersionView, NameQuery, NewModelVersion, RunLineage},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{if_found, is_version_conflict, lineage, recency::NewerVersion};
use crate::{Step, StepCheck, StepContext, StepError};

/// The most by which the clocks of two leaders may differ without a version being registered twice.
const MAX_CLOCK_SKEW_MS: u64 = 24 * 3600 * 1000;

/// Registers a model.
pub(crate) struct Register;

/// Registers a model as the next version of a name.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RegisterArguments {
    /// The name in the registry.
    name: String,
    /// A model, a training, a registered version such as `staging@3`, or a versioned file as `file:NAME[@VERSION]`.
    model: String,
    /// The version's description.
    #[serde(default)]
    description: String,
    /// The version's tags.
    #[serde(default)]
    tags: BTreeMap<String, String>,
    /// Register only if this is the newest version. 0 requires a new name.
    expect: Option<u64>,
    /// The declaration of an imported file: its `target`, `columns`, `labels`, `categories` and so on.
    #[serde(default)]
    spec: serde_json::Map<String, serde_json::Value>,
    /// The dataset against which deployments report drift, instead of the training dataset.
    reference: Option<String>,
    /// The class of an imported binary classifier that thresholds, precision and recall refer to. Defaults to the second.
    positive: Option<String>,
    /// The probability from which an imported binary classifier predicts its positive class.
    threshold: Option<f64>,
}

/// A registered version.
#[derive(Serialize, JsonSchema)]
pub(crate) struct VersionOutputs {
    /// The version as `NAME@NUMBER`.
    pub(super) model: String,
    /// The name in the registry.
    name: String,
    /// The version number.
    version: u64,
}

impl From<ModelVersionView> for VersionOutputs {
    fn from(view: ModelVersionView) -> Self {
        Self { model: format!("{}@{}", view.name, view.version), name: view.name, version: view.version }
    }
}

#[async_trait]
impl Step for Register {
    const NAME: &'static str = "register";
    type Arguments = RegisterArguments;
    type Outputs = VersionOutputs;

    fn check(&self, arguments: &RegisterArguments, check: &mut StepCheck) {
        if arguments.tags.keys().any(|key| key.starts_with("dml.")) {
            check.error("tags", "tags that start with 'dml.' record the lineage: choose another prefix");
        }
        if let Err(error) = Annotations::new(arguments.description.clone(), arguments.tags.clone()).check() {
            check.error("", error);
        }
        if arguments.threshold.is_some_and(|probability| !(0.0..=1.0).contains(&probability)) {
            check.error("threshold", "the threshold must be a probability from 0 to 1");
        }
    }

    async fn run(
        &self,
        arguments: RegisterArguments,
        context: &StepContext,
    ) -> Result<VersionOutputs, StepError> {
        let RegisterArguments {
            name,
            model,
            description,
            tags,
            expect,
            spec,
            reference,
            positive,
            threshold,
        } = arguments;
        Ok(register_once(
            context,
            &name,
            literal!(NewModelVersion {
                model,
                description,
                tags,
                expect,
                spec,
                reference,
                positive,
                threshold
            }),
        )
        .await?
        .into())
    }
}

/// Registers a version with its lineage, unless another attempt at this step already has.
///
/// An attempt looks for a version with the step's tag, and otherwise writes on the condition that no version has been
/// added since it looked. Of two overlapping attempts, one therefore gets a conflict, and then finds the other's version.
pub(super) async fn register_once(
    context: &StepContext,
    name: &str,
    mut new: NewModelVersion,
) -> Result<ModelVersionView, StepError> {
    let client = context.client();
    let run = client.run(context.run_id(), Duration::ZERO).await?;
    let required = new.expect;
    new.tags.extend(lineage::tags(context));
    // Compare with the latest version before registering, which makes this model the latest.
    let newer = NewerVersion::find(context, &new.model, name).await?;
    let version = loop {
        let newest = match search(context, name, run.summary.created_ms).await? {
            Search::Found(version) => break *version,
            Search::Missing { newest } => newest,
        };
        // Check `expect` only after the search, or a repeated attempt would fail on its own version.
        if let Some(required) = required.filter(|required| *required != newest) {
            return Err(StepError::permanent(format!(
                "the newest version of '{name}' is {newest}, not {required}"
            )));
        }
        new.expect = Some(newest);
        context.progress(format!("registering {name}"));
        match client.register(name, &new).await {
            Ok(registered) => {
                context.add_notes(&registered.notes);
                break client.model_version(name, &registered.version.to_string()).await?;
            }
            // Another writer came first. Search again, because it may be another attempt at this step.
            Err(error) if is_version_conflict(&error) => {}
            Err(error) => return Err(error.into()),
        }
    };
    context.log(format!("registered {} as {}@{}", new.model, version.name, version.version));
    // A repeated attempt finds its own version, or a later one, as the latest.
    let superseded = newer.filter(|newer| newer.version.version < version.version);
    if let Some(NewerVersion { comparison, .. }) = superseded {
        let message = format!(
            "{name}@latest now names an older model: {comparison}; refer to the model in use by an alias"
        );
        context.add_notes(&[Note::warning("older-model-registered", message)]);
    }
    // Also for a version that was found: its attempt may have stopped before it stored the lineage.
    lineage::store(context, &run, &version).await?;
    Ok(version)
}

enum Search {
    Found(Box<ModelVersionView>),
    /// `newest` is the number of the newest version, or 0.
    Missing {
        newest: u64,
    },
}

/// Looks for this step's version among those that were added since its run was created.
async fn search(context: &StepContext, name: &str, since_ms: u64) -> Result<Search, StepError> {
    let file = lineage::file_name(context);
    let mut query = NameQuery::default();
    let mut newest = 0;
    while let Some(page) = if_found(context.client().model_versions(name, &query).await)? {
        for version in page.items {
            newest = newest.max(version.version);
            if version.tags.get(RunLineage::FILE_TAG) == Some(&file) {
                return Ok(Search::Found(Box::new(version)));
            }
            if version.created_ms + MAX_CLOCK_SKEW_MS < since_ms {
                return Ok(Search::Missing { newest });
            }
        }
        query.cursor = page.next_cursor;
        if query.cursor.is_none() {
            break;
        }
    }
    Ok(Search::Missing { newest })
}
