//! Requests to the provider, and the cache of its endpoints and keys (OpenID Connect Discovery 1.0).

use std::{
    fmt::Display,
    sync::{Arc, Mutex},
    time::Duration,
};

use axum::body::{Body, Bytes, to_bytes};
use dml_core::ErrorCode;
use dml_net_protocol::problem::Problem;
use hyper::{Request, StatusCode, header, http::request::Builder};
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Header, jwk::Jwk};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::settings::is_secure;
use crate::external::{Network, root_cause};

/// The time between two routine fetches, which bounds how long a withdrawn key is accepted.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);

/// The least time between two fetches, however many tokens have unknown keys.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The provider's server.
pub(super) struct Remote {
    issuer: String,
    network: Network,
    /// It stays in use for as long as later fetches fail.
    published: Mutex<Option<Arc<Published>>>,
    /// Held during a fetch.
    fetches: tokio::sync::Mutex<Fetches>,
}

struct Fetches {
    not_before: Instant,
    /// The start and the outcome of the last one that ended.
    last: Option<(Instant, Result<Arc<Published>, Problem>)>,
}

/// What the provider publishes.
pub(super) struct Published {
    pub(super) metadata: ProviderMetadata,
    keys: Vec<SigningKey>,
}

#[derive(Deserialize)]
pub(super) struct ProviderMetadata {
    issuer: String,
    jwks_uri: String,
    pub(super) authorization_endpoint: String,
    pub(super) token_endpoint: String,
    #[serde(default)]
    pub(super) token_endpoint_auth_methods_supported: Vec<String>,
}

#[derive(Deserialize)]
struct KeySet {
    keys: Vec<Value>,
}

struct SigningKey {
    id: Option<String>,
    algorithm: Option<String>,
    key: DecodingKey,
}

impl SigningKey {
    /// Returns `None` unless this is a public key for signatures, of a supported type.
    fn parse(json: &Value) -> Option<Self> {
        let text = |field: &str| json[field].as_str().map(String::from);
        let key = DecodingKey::from_jwk(&Jwk::deserialize(json).ok()?).ok()?;
        let is_usable =
            key.family() != AlgorithmFamily::Hmac && text("use").is_none_or(|usage| usage == "sig");
        is_usable.then(|| Self { id: text("kid"), algorithm: text("alg"), key })
    }

    fn fits(&self, header: &Header) -> bool {
        self.key.family() == header.alg.family()
            && self.algorithm.as_ref().is_none_or(|name| name.parse::<Algorithm>() == Ok(header.alg))
            && (header.kid.is_none() || self.id == header.kid)
    }
}

impl Published {
    /// Returns the keys that may have signed a token with this header.
    pub(super) fn keys_for(&self, header: &Header) -> Vec<&DecodingKey> {
        self.keys.iter().filter(|key| key.fits(header)).map(|key| &key.key).collect()
    }
}

impl Remote {
    /// Refreshes the cache in the background until the result is dropped.
    pub(super) fn start(issuer: String, network: Network) -> Arc<Self> {
        let fetches = tokio::sync::Mutex::new(Fetches { not_before: Instant::now(), last: None });
        let remote = Arc::new(Self { issuer, network, published: Mutex::default(), fetches });
        let weak = Arc::downgrade(&remote);
        tokio::spawn(async move {
            while let Some(remote) = weak.upgrade() {
                if let Err(problem) = remote.refresh().await {
                    tracing::warn!(error = problem.detail, "cannot fetch the keys of the identity provider");
                }
                drop(remote);
                sleep(REFRESH_INTERVAL).await;
            }
        });
        remote
    }

    /// Returns the cached endpoints and keys. It contacts the provider only if there are none.
    pub(super) async fn published(&self) -> Result<Arc<Published>, Problem> {
        let cached = self.published.lock().expect("mutex is not poisoned").clone();
        match cached {
            Some(published) => Ok(published),
            None => self.refresh().await,
        }
    }

    /// Returns the outcome of a fetch that began after this call, and so has any key that the caller has seen in use.
    /// Concurrent callers share one.
    pub(super) async fn refresh(&self) -> Result<Arc<Published>, Problem> {
        let called = Instant::now();
        let mut fetches = self.fetches.lock().await;
        if let Some((started, outcome)) = &fetches.last
            && *started > called
        {
            return outcome.clone();
        }
        sleep_until(fetches.not_before).await;
        let started = Instant::now();
        // Set before the fetch, so that the limit also holds for callers that are cancelled.
        fetches.not_before = started + MIN_INTERVAL;
        let outcome = self.fetch().await.map(Arc::new);
        if let Ok(published) = &outcome {
            *self.published.lock().expect("mutex is not poisoned") = Some(published.clone());
        }
        fetches.last = Some((started, outcome.clone()));
        outcome
    }

    async fn fetch(&self) -> Result<Published, Problem> {
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let metadata: ProviderMetadata = self.get(&url).await?;
        if metadata.issuer != self.issuer {
            let why = format!("its issuer is '{}', which --oidc must state exactly", metadata.issuer);
            return Err(unavailable(&url, why));
        }
        for endpoint in [&metadata.jwks_uri, &metadata.authorization_endpoint, &metadata.token_endpoint] {
            if !is_secure(endpoint) {
                return Err(unavailable(endpoint, "this is not an https:// URL"));
            }
        }
        let set: KeySet = self.get(&metadata.jwks_uri).await?;
        Ok(Published { metadata, keys: set.keys.iter().filter_map(SigningKey::parse).collect() })
    }

    async fn get<T: DeserializeOwned>(&self, url: &str) -> Result<T, Problem> {
        match self.send(url, Request::builder(), Body::empty()).await? {
            (StatusCode::OK, body) => serde_json::from_slice(&body).map_err(|error| unavailable(url, error)),
            (status, _) => Err(unavailable(url, status)),
        }
    }

    pub(super) async fn send(
        &self,
        url: &str,
        request: Builder,
        body: Body,
    ) -> Result<(StatusCode, Bytes), Problem> {
        let request =
            request.uri(url).header(header::ACCEPT, "application/json").header(header::USER_AGENT, "dml");
        let mut request = request.body(body).map_err(|error| unavailable(url, error))?;
        self.network.proxies.authorize(&mut request);
        let client = self.network.client::<Body>(url).map_err(|error| unavailable(url, error))?;
        let exchange = async {
            let response = client.request(request).await.map_err(|error| root_cause(&error))?;
            let (head, body) = response.into_parts();
            let body = to_bytes(Body::new(body), MAX_RESPONSE_BYTES).await;
            body.map(|body| (head.status, body)).map_err(|error| root_cause(&error))
        };
        match timeout(REQUEST_TIMEOUT, exchange).await {
            Ok(outcome) => outcome.map_err(|why| unavailable(url, why)),
            Err(_) => Err(unavailable(url, format!("no response within {} s", REQUEST_TIMEOUT.as_secs()))),
        }
    }
}

pub(super) fn unavailable(url: &str, why: impl Display) -> Problem {
    let detail = format!(
        "cannot use the identity provider at {url}: {why}; retry later, or use a token of the cluster"
    );
    Problem::of(ErrorCode::ProviderUnavailable, detail)
}
