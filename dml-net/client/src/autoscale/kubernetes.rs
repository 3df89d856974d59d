//! A Kubernetes Deployment as a pool, through its `scale` subresource.

use std::path::{Path, PathBuf};

use async_trait::async_trait;
use axum::body::Bytes;
use dml_net_protocol::routes::escape;
use dml_net_transport::external::{self, ExternalClient, RootCertificates};
use http_body_util::Full;
use hyper::{Method, Request, StatusCode, Uri, header};
use serde_json::{Value, json};

use super::{
    PoolError, WorkerPool,
    http::{receive, replicas},
};

/// The directory in which Kubernetes mounts a pod's credentials.
const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The address of a Kubernetes API server, and the credentials for it.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct KubernetesApi {
    /// The server's URL.
    pub server: String,
    /// A file with a bearer token. It is read for every request, because Kubernetes rotates it.
    pub token_file: Option<PathBuf>,
    /// A PEM file with the server's CA certificate. The default is the system's certificates.
    pub ca_file: Option<PathBuf>,
    /// The namespace of the Deployment.
    pub namespace: String,
}

impl KubernetesApi {
    /// Describes a server that needs no credentials, such as `kubectl proxy`.
    pub fn new(server: impl Into<String>, namespace: impl Into<String>) -> Self {
        Self { server: server.into(), token_file: None, ca_file: None, namespace: namespace.into() }
    }

    /// Returns the server, service account and namespace of this process's pod, or `None` if it has none.
    pub fn in_cluster() -> Option<Self> {
        let host = std::env::var("KUBERNETES_SERVICE_HOST").ok()?;
        let port = std::env::var("KUBERNETES_SERVICE_PORT").ok()?;
        let host = if host.contains(':') { format!("[{host}]") } else { host };
        let account = Path::new(SERVICE_ACCOUNT);
        Some(Self {
            server: format!("https://{host}:{port}"),
            token_file: Some(account.join("token")),
            ca_file: Some(account.join("ca.crt")),
            namespace: std::fs::read_to_string(account.join("namespace")).ok()?.trim().into(),
        })
    }
}

/// The pods of a Deployment. It needs the permissions `get` and `patch` on `deployments/scale`.
pub struct KubernetesDeployment {
    api: KubernetesApi,
    name: String,
    url: Uri,
    client: ExternalClient<Full<Bytes>>,
}

impl KubernetesDeployment {
    /// Prepares to scale the Deployment with this name. It sends no request.
    pub fn new(api: KubernetesApi, name: &str) -> Result<Self, PoolError> {
        let server = api.server.trim_end_matches('/');
        let url = format!(
            "{server}/apis/apps/v1/namespaces/{}/deployments/{}/scale",
            escape(&api.namespace),
            escape(name)
        );
        let is_https = url.starts_with("https://");
        let url = url.parse().ok().filter(|_| is_https || url.starts_with("http://")).ok_or_else(|| {
            PoolError::Misconfigured(format!("'{server}' is not a URL such as https://10.0.0.1:6443"))
        })?;
        if api.token_file.is_some() && !is_https {
            return Err(PoolError::Misconfigured(format!("tokens are only sent over TLS, not to {server}")));
        }
        let roots = match &api.ca_file {
            Some(file) => RootCertificates::from_pem(&read(file)?).ok_or_else(|| {
                PoolError::Misconfigured(format!("{} has no valid PEM certificate", file.display()))
            })?,
            None => RootCertificates::default(),
        };
        let client =
            external::client(server, &roots).map_err(|error| PoolError::Misconfigured(error.to_string()))?;
        Ok(Self { api, name: name.into(), url, client })
    }

    async fn call(&self, method: Method, body: Bytes) -> Result<Value, PoolError> {
        let mut request = Request::builder().method(method).uri(&self.url);
        request = request.header(header::CONTENT_TYPE, "application/merge-patch+json");
        if let Some(file) = &self.api.token_file {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", read(file)?.trim()));
        }
        let request = request.body(Full::new(body));
        let request = request
            .map_err(|_| PoolError::Misconfigured("the token file must hold one line of text".into()))?;
        let remedy = |status| match status {
            StatusCode::UNAUTHORIZED => Some("check the token".into()),
            StatusCode::FORBIDDEN => Some("grant get and patch on deployments/scale".into()),
            StatusCode::NOT_FOUND => Some(format!(
                "check that the namespace '{}' has the Deployment '{}'",
                self.api.namespace, self.name
            )),
            _ => None,
        };
        let server = format!("Kubernetes at {}", self.api.server);
        receive(&server, async { Ok(self.client.request(request).await?) }, remedy).await
    }
}

fn read(file: &Path) -> Result<String, PoolError> {
    std::fs::read_to_string(file)
        .map_err(|error| PoolError::Misconfigured(format!("cannot read {}: {error}", file.display())))
}

#[async_trait]
impl WorkerPool for KubernetesDeployment {
    async fn size(&mut self) -> Result<u32, PoolError> {
        let scale = self.call(Method::GET, Bytes::new()).await?;
        if scale["kind"] != "Scale" {
            return Err(PoolError::Misconfigured(format!(
                "{} is not a Kubernetes API server",
                self.api.server
            )));
        }
        // The field is omitted when it is 0.
        Ok(replicas(&scale["spec"]["replicas"]).unwrap_or(0))
    }

    async fn resize(&mut self, size: u32) -> Result<(), PoolError> {
        let patch = json!({ "spec": { "replicas": size } });
        self.call(Method::PATCH, patch.to_string().into()).await.map(drop)
    }
}
