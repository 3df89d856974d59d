//! The deployment and the version that a path names.

use dml_net_protocol::problem::Problem;
use serde::Deserialize;

use crate::{
    api::online::json::quote,
    services::{Context, deployments::target::Target},
};

/// The parameters of `/v2/models/{name}[/versions/{version}]`.
#[derive(Debug, Deserialize)]
pub(crate) struct ModelPath {
    pub(crate) name: String,
    version: Option<String>,
}

impl ModelPath {
    /// Returns the named version, or else chooses between the serving version and the canary.
    pub(crate) async fn choose(&self, cx: &Context) -> Result<Target, Problem> {
        let number = |text: &str| {
            let detail = || format!("there is no version {}: versions are numbers", quote(text));
            text.parse().map_err(|_| Problem::not_found(detail()))
        };
        Target::choose(cx, &self.name, self.version.as_deref().map(number).transpose()?).await
    }

    /// Returns the named version, or else the serving one, so that metadata does not vary between requests.
    pub(crate) async fn describe(&self, cx: &Context) -> Result<Target, Problem> {
        let target = self.choose(cx).await?;
        match target.versions().first() {
            Some(&serving) if self.version.is_none() && serving != target.number() => {
                // A rollout may have replaced the serving version in the meantime.
                Ok(Target::choose(cx, &self.name, Some(serving)).await.unwrap_or(target))
            }
            Some(_) | None => Ok(target),
        }
    }
}
