//! The deployment and the version that a path names.

use dml_net_protocol::problem::Problem;
use serde::Deserialize;

use crate::api::{
    deployments::{online::json::quote, target::Target},
    state::ApiState,
};

/// The parameters of `/v2/models/{name}[/versions/{version}]`.
#[derive(Debug, Deserialize)]
pub(super) struct ModelPath {
    pub(super) name: String,
    version: Option<String>,
}

impl ModelPath {
    /// Returns the named version, or else chooses between the serving version and the canary.
    pub(super) async fn choose(&self, api: &ApiState) -> Result<Target, Problem> {
        let number = |text: &str| {
            let detail = || format!("there is no version {}: versions are numbers", quote(text));
            text.parse().map_err(|_| Problem::not_found(detail()))
        };
        Target::choose(api, &self.name, self.version.as_deref().map(number).transpose()?).await
    }

    /// Returns the named version, or else the serving one, so that metadata does not vary between requests.
    pub(super) async fn describe(&self, api: &ApiState) -> Result<Target, Problem> {
        let target = self.choose(api).await?;
        match target.versions().first() {
            Some(&serving) if self.version.is_none() && serving != target.number() => {
                // A rollout may have replaced the serving version in the meantime.
                Ok(Target::choose(api, &self.name, Some(serving)).await.unwrap_or(target))
            }
            Some(_) | None => Ok(target),
        }
    }
}
