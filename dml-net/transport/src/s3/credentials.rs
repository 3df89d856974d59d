//! Fetches credentials from their source, and refreshes them before they expire.
//!
//! Web identities and instance roles use the providers of `object_store`. It has none for assumed roles and processes,
//! and its provider for containers covers only some of the documented variables.

use std::{fmt, path::PathBuf, process::Stdio, sync::Arc, time::Duration};

use async_trait::async_trait;
use chrono::DateTime;
use dml_net_protocol::clock::now;
use http_body_util::{BodyExt, Limited};
use hyper::{Request, Uri, header};
use object_store::{
    CredentialProvider,
    aws::{AwsAuthorizer, AwsCredential, AwsCredentialProvider},
    client::{HttpRequest, HttpRequestBody},
};
use serde::Deserialize;
use tokio::{io::AsyncReadExt, process::Command, sync::Mutex, time::timeout};

use super::{
    error::{S3Failure, summarize, xml_element},
    http::HyperService,
    profiles::read_file,
};
use crate::external::{backoff, root_cause};

/// How long before their expiry credentials are replaced. The providers of `object_store` use the same margin.
const REFRESH_MARGIN: Duration = Duration::from_secs(300);

/// Minimum time between refreshes, for credentials that live no longer than the margin.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Time between attempts to replace credentials that are still valid.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Time limit of `credential_process`, which may wait for its user to log in.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(300);

const MAX_ATTEMPTS: u32 = 3;

const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// Where credentials come from.
pub(super) enum Source {
    Keys(Arc<AwsCredential>),
    /// A shell command that prints credentials as JSON.
    Process(String),
    AssumeRole(Box<AssumeRole>),
    WebIdentity(AwsCredentialProvider),
    /// An ECS task role or an EKS Pod Identity.
    Container {
        service: Box<HyperService>,
        uri: Uri,
        token: Option<ContainerToken>,
    },
    Instance {
        provider: AwsCredentialProvider,
        timeout: Duration,
    },
}

/// The `Authorization` header for a container's agent.
pub(super) enum ContainerToken {
    Value(String),
    /// A file that is read for each request, because Kubernetes rotates it.
    File(PathBuf),
}

/// A request to STS for a role's credentials.
pub(super) struct AssumeRole {
    /// The credentials that sign the request.
    pub(super) source: Provider,
    pub(super) service: HyperService,
    pub(super) endpoint: String,
    pub(super) region: String,
    pub(super) parameters: Vec<(&'static str, String)>,
}

/// Credentials and their lifetime. Times count from the Unix epoch, because a monotonic clock stops in suspend.
struct CachedCredentials {
    credential: Arc<AwsCredential>,
    refresh_at: Duration,
    expires_at: Duration,
}

impl CachedCredentials {
    fn permanent(credential: Arc<AwsCredential>) -> Self {
        Self { credential, refresh_at: Duration::MAX, expires_at: Duration::MAX }
    }

    fn new(credential: AwsCredential, expiration: Option<&str>) -> Result<Self, String> {
        let credential = Arc::new(credential);
        let Some(expiration) = expiration else { return Ok(Self::permanent(credential)) };
        let expiration =
            DateTime::parse_from_rfc3339(expiration).map_err(|_| "Expiration is not an RFC 3339 time")?;
        let expires_at = Duration::from_secs(expiration.timestamp().try_into().unwrap_or(0));
        let refresh_at = expires_at.saturating_sub(REFRESH_MARGIN).max(now() + MIN_REFRESH_INTERVAL);
        Ok(Self { credential, refresh_at, expires_at })
    }

    /// Asks a provider of `object_store`, which caches credentials itself while they are valid for the margin.
    async fn from_library(provider: &AwsCredentialProvider) -> Result<Self, String> {
        let credential = provider.get_credential().await.map_err(|error| summarize(&root_cause(&error)))?;
        Ok(Self { credential, refresh_at: now() + MIN_REFRESH_INTERVAL, expires_at: now() + REFRESH_MARGIN })
    }

    /// Parses the output of a process or of a container's agent.
    fn from_json(json: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Document {
            version: Option<u32>,
            access_key_id: String,
            secret_access_key: String,
            #[serde(alias = "Token")]
            session_token: Option<String>,
            expiration: Option<String>,
        }
        // The parser's message may quote a secret.
        let document: Document = serde_json::from_slice(json)
            .map_err(|_| "expected a JSON object with AccessKeyId and SecretAccessKey")?;
        if let Some(version) = document.version.filter(|version| *version != 1) {
            return Err(format!("Version is {version}, but only 1 is supported"));
        }
        let token = document.session_token.filter(|token| !token.is_empty());
        let credential =
            AwsCredential { key_id: document.access_key_id, secret_key: document.secret_access_key, token };
        Self::new(credential, document.expiration.as_deref())
    }
}

/// A source of credentials with a cache.
pub(super) struct Provider {
    /// Names the source in messages, such as `the profile 'prod'`.
    pub(super) description: String,
    source: Source,
    /// Locked during a refresh, so that concurrent requests share it.
    lease: Mutex<Option<CachedCredentials>>,
}

impl Provider {
    pub(super) fn new(description: String, source: Source) -> Self {
        Self { description, source, lease: Mutex::new(None) }
    }

    async fn get(&self) -> Result<Arc<AwsCredential>, S3Failure> {
        let mut cached = self.lease.lock().await;
        if let Some(lease) = cached.as_ref().filter(|lease| now() < lease.refresh_at.min(lease.expires_at)) {
            return Ok(Arc::clone(&lease.credential));
        }
        let why = match self.fetch().await {
            Ok(lease) => return Ok(Arc::clone(&cached.insert(lease).credential)),
            Err(why) => format!("{}: {why}", self.description),
        };
        match cached.as_mut() {
            Some(lease) if now() < lease.expires_at => {
                tracing::warn!("cannot refresh the credentials from {why}");
                lease.refresh_at = now() + RETRY_INTERVAL;
                Ok(Arc::clone(&lease.credential))
            }
            None if matches!(self.source, Source::Instance { .. }) => Err(S3Failure::NoCredentials(why)),
            _ => Err(S3Failure::Credentials(why)),
        }
    }

    async fn fetch(&self) -> Result<CachedCredentials, String> {
        let lease = match &self.source {
            Source::Keys(keys) => CachedCredentials::permanent(Arc::clone(keys)),
            Source::Process(command) => within(PROCESS_TIMEOUT, run_process(command)).await?,
            Source::AssumeRole(role) => role.assume().await?,
            Source::WebIdentity(provider) => CachedCredentials::from_library(provider).await?,
            Source::Container { service, uri, token } => {
                request_from_container_agent(service, uri, token.as_ref()).await?
            }
            Source::Instance { provider, timeout } => {
                within(*timeout, CachedCredentials::from_library(provider)).await?
            }
        };
        // The signer panics on a value that is not valid in a header.
        let AwsCredential { key_id, token, .. } = &*lease.credential;
        let is_valid =
            [key_id].into_iter().chain(token).all(|text| text.chars().all(|c| c.is_ascii_graphic()));
        match is_valid {
            true => Ok(lease),
            false => Err("the key or the session token contains an invalid character".into()),
        }
    }
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}

#[async_trait]
impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        self.get()
            .await
            .map_err(|failure| object_store::Error::Generic { store: "S3", source: Box::new(failure) })
    }
}

async fn within(
    limit: Duration,
    fetch: impl Future<Output = Result<CachedCredentials, String>>,
) -> Result<CachedCredentials, String> {
    timeout(limit, fetch).await.map_err(|_| format!("no response within {} s", limit.as_secs()))?
}

/// Runs `credential_process`. It keeps stderr for its prompts, but not stdin, which may carry a table.
async fn run_process(command: &str) -> Result<CachedCredentials, String> {
    const SHELL: &str = if cfg!(windows) { "cmd.exe" } else { "/bin/sh" };
    let mut shell = Command::new(SHELL);
    #[cfg(not(windows))]
    shell.args(["-c", command]);
    // With /S, cmd.exe removes the outer quotes and keeps the others. It does not understand escaped ones.
    #[cfg(windows)]
    shell.raw_arg(format!("/D /S /C \"{command}\""));
    shell.stdin(Stdio::null()).stdout(Stdio::piped()).kill_on_drop(true);
    let mut child = shell.spawn().map_err(|error| format!("cannot start {SHELL}: {error}"))?;
    let mut output = Vec::new();
    let stdout = child.stdout.take().expect("stdout is piped");
    stdout
        .take(MAX_RESPONSE_BYTES as u64)
        .read_to_end(&mut output)
        .await
        .map_err(|error| error.to_string())?;
    match child.wait().await.map_err(|error| error.to_string())? {
        status if status.success() => CachedCredentials::from_json(&output),
        status => Err(format!("the command failed ({status})")),
    }
}

async fn request_from_container_agent(
    service: &HyperService,
    uri: &Uri,
    token: Option<&ContainerToken>,
) -> Result<CachedCredentials, String> {
    let request = match token {
        Some(ContainerToken::Value(token)) => Request::get(uri).header(header::AUTHORIZATION, token),
        Some(ContainerToken::File(path)) => {
            Request::get(uri).header(header::AUTHORIZATION, read_file(path)?.trim())
        }
        None => Request::get(uri),
    };
    let request = request.body(HttpRequestBody::empty());
    let request = request.map_err(|_| "the authorization token contains an invalid character")?;
    CachedCredentials::from_json(send(service, request).await?.as_bytes())
}

impl AssumeRole {
    async fn assume(&self) -> Result<CachedCredentials, String> {
        // The trait's method returns a boxed future, which allows the recursion.
        let signer = self.source.get_credential().await.map_err(|error| S3Failure::of(&error).to_string())?;
        let form = url::form_urlencoded::Serializer::new(String::new())
            .extend_pairs([("Action", "AssumeRole"), ("Version", "2011-06-15")])
            .extend_pairs(&self.parameters)
            .finish();
        let request = Request::post(format!("{}/", self.endpoint))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(HttpRequestBody::from(form));
        let mut request = request.map_err(|error| error.to_string())?;
        let authorizer = AwsAuthorizer::new(&signer, "sts", &self.region);
        authorizer.try_authorize(&mut request, None).map_err(|error| error.to_string())?;
        let response = send(&self.service, request).await?;
        let field = |name| xml_element(&response, name).ok_or_else(|| format!("the response has no {name}"));
        let credential = AwsCredential {
            key_id: field("AccessKeyId")?.into(),
            secret_key: field("SecretAccessKey")?.into(),
            token: Some(field("SessionToken")?.into()),
        };
        CachedCredentials::new(credential, Some(field("Expiration")?))
    }
}

/// Returns the body of a successful response. Retries network errors, server errors and throttling.
async fn send(service: &HyperService, request: HttpRequest) -> Result<String, String> {
    let mut attempt = 1;
    loop {
        let exchange = async {
            let response = service.send(request.clone()).await.map_err(|error| root_cause(&error))?;
            let status = response.status();
            let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
            let body = body.map_err(|error| root_cause(&*error))?.to_bytes();
            Ok::<_, String>((status, String::from_utf8_lossy(&body).into_owned()))
        };
        let (why, is_transient) = match exchange.await {
            Ok((status, body)) if status.is_success() => return Ok(body),
            Ok((status, body)) => {
                let is_throttled = status == 429 || xml_element(&body, "Code") == Some("Throttling");
                (format!("{status} {}", summarize(&body)), is_throttled || status.is_server_error())
            }
            Err(why) => (why, true),
        };
        if !is_transient || attempt == MAX_ATTEMPTS {
            return Err(why);
        }
        tokio::time::sleep(backoff(attempt)).await;
        attempt += 1;
    }
}
