//! The deployment and the version that a path names.

use dml_net_protocol::problem::Problem;
use dml_net_services::inference::DeployedTarget;
use serde::Deserialize;

use crate::api::{call::Call, online::json::quote};

/// The parameters of `/v2/models/{name}[/versions/{version}]`.
#[derive(Debug, Deserialize)]
pub(crate) struct ModelPath {
    pub(crate) name: String,
    version: Option<String>,
}

impl ModelPath {
    pub(super) fn version(&self) -> Result<Option<u64>, Problem> {
        let number = |text: &str| {
            let detail = || format!("there is no version {}: versions are numbers", quote(text));
            text.parse().map_err(|_| Problem::not_found(detail()))
        };
        self.version.as_deref().map(number).transpose()
    }

    /// Returns the named version, or else the serving one.
    pub(super) async fn describe(&self, Call(services, user): Call) -> Result<DeployedTarget, Problem> {
        services.inference().describe(&user, &self.name, self.version()?).await
    }
}
