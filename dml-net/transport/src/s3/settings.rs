//! The settings of an object store, and the client that they describe.

use std::sync::Arc;

use hyper::HeaderMap;
use object_store::{
    aws::{AmazonS3, AmazonS3Builder, AwsCredential, Checksum},
    client::HttpConnector,
};

use super::{
    chain::Chain,
    credentials::{Provider, Source},
    environment::{DEFAULT_REGION, Environment, Setting, amazon_endpoint},
    error::{S3ConfigError, S3Failure},
    http::{BucketService, HyperService, retry_config},
};
use crate::external::{Network, RootCertificates};

/// The default number of attempts after a network error or a server error other than throttling.
const DEFAULT_ATTEMPTS: u32 = 5;

/// The endpoint and the credentials of a store. Clones share their cached credentials. `Debug` shows no secrets.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct S3Settings {
    /// The region.
    pub region: String,
    /// The endpoint's URL, without a trailing slash.
    pub endpoint: String,
    /// `None` if requests are not signed.
    credentials: Option<Arc<Provider>>,
    network: Network,
    sends_checksums: bool,
    max_attempts: Option<u32>,
}

impl S3Settings {
    /// Creates settings with fixed keys, without reading the environment. The region defaults to `us-east-1`, and the
    /// endpoint to Amazon S3 in that region.
    pub fn new(
        key: String,
        secret: String,
        token: Option<String>,
        region: Option<String>,
        endpoint: Option<String>,
    ) -> Self {
        let region = region.unwrap_or_else(|| DEFAULT_REGION.into());
        let endpoint = endpoint.unwrap_or_else(|| amazon_endpoint("s3", &region));
        let keys = Source::Keys(Arc::new(AwsCredential { key_id: key, secret_key: secret, token }));
        let credentials = Some(Arc::new(Provider::new("the program's settings".into(), keys)));
        Self {
            region,
            endpoint,
            credentials,
            network: Network::default(),
            sends_checksums: true,
            max_attempts: None,
        }
    }

    /// Reads the standard AWS variables and the files in `~/.aws`. Sends no request.
    ///
    /// The credentials come from the first source that is configured: keys in the environment, a web identity, a
    /// profile, a container role, or else the EC2 instance's role. They are fetched when a request needs them.
    pub fn from_env() -> Result<Self, S3ConfigError> {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Like [`Self::from_env`], but looks up every variable, including `HOME`, with `variable`.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Result<Self, S3ConfigError> {
        let environment = Environment::load(&variable)?;
        let network = environment.network()?;
        let credentials = match environment.flag("AWS_SKIP_SIGNATURE")? {
            true => None,
            false => Some(Arc::new(Chain { environment: &environment, network: &network }.resolve()?)),
        };
        let checksums =
            environment.setting(&["AWS_REQUEST_CHECKSUM_CALCULATION"], "request_checksum_calculation");
        let max_attempts = environment.setting(&["AWS_MAX_ATTEMPTS"], "max_attempts");
        Ok(Self {
            region: environment.region()?,
            endpoint: environment.endpoint("s3")?,
            credentials,
            network,
            sends_checksums: checksums
                .map_or(Ok(true), |mode| mode.either("when_supported", "when_required"))?,
            max_attempts: max_attempts.map(Setting::positive_integer).transpose()?,
        })
    }

    /// Limits the attempts per request, as `AWS_MAX_ATTEMPTS` does. By default, a throttled request is retried for two
    /// minutes, and other transient failures get five attempts.
    pub fn with_max_attempts(self, attempts: u32) -> Self {
        Self { max_attempts: Some(attempts.max(1)), ..self }
    }

    /// Replaces the authorities that may sign the store's certificate.
    #[doc(hidden)]
    pub fn with_roots(mut self, roots: RootCertificates) -> Self {
        self.network.roots = roots;
        self
    }

    /// Describes the source of the credentials, such as `the profile 'prod'`. Returns `None` if requests are not signed.
    pub fn credential_source(&self) -> Option<&str> {
        self.credentials.as_ref().map(|provider| provider.description.as_str())
    }

    /// Creates a client for a bucket. Sends no request. Clones of the client share their connections.
    pub fn open(&self, bucket: &str) -> Result<AmazonS3, S3Failure> {
        self.open_with(bucket, HeaderMap::new())
    }

    /// Creates a client that adds `completion_headers` to the requests that complete multipart uploads. That makes
    /// them conditional, for which `object_store` has no option.
    #[doc(hidden)]
    pub fn open_with(&self, bucket: &str, completion_headers: HeaderMap) -> Result<AmazonS3, S3Failure> {
        self.builder(bucket, self.service(completion_headers)?).build().map_err(|error| S3Failure::of(&error))
    }

    /// Creates a client that deletes each object with a request of its own.
    pub(crate) fn open_without_bulk_delete(&self, bucket: &str) -> Result<AmazonS3, S3Failure> {
        let builder = self.builder(bucket, self.service(HeaderMap::new())?);
        builder.with_disable_bulk_delete(true).build().map_err(|error| S3Failure::of(&error))
    }

    pub(super) fn service(&self, completion_headers: HeaderMap) -> Result<BucketService, S3Failure> {
        Ok(BucketService {
            service: HyperService::new(&self.endpoint, &self.network)?,
            region: self.region.clone(),
            max_attempts: self.max_attempts,
            completion_headers,
        })
    }

    pub(super) fn builder(&self, bucket: &str, service: impl HttpConnector) -> AmazonS3Builder {
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(bucket)
            .with_region(&self.region)
            .with_endpoint(&self.endpoint)
            .with_retry(retry_config(self.max_attempts.unwrap_or(DEFAULT_ATTEMPTS)))
            .with_http_connector(service);
        builder = match &self.credentials {
            Some(provider) => builder.with_credentials(provider.clone()),
            // Without keys, the builder would set up the instance role.
            None => builder.with_skip_signature(true).with_access_key_id("").with_secret_access_key(""),
        };
        if self.sends_checksums {
            // The signature needs this digest anyway.
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        builder
    }
}
