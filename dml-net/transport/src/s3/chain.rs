//! The credential provider chain: chooses the first configured source of credentials. Sends no request.

use std::{sync::Arc, time::Duration};

use hyper::Uri;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, AwsCredential, AwsCredentialProvider};

use super::{
    credentials::{AssumeRole, ContainerToken, Provider, Source},
    environment::{Environment, Setting},
    error::{CREDENTIALS_HINT, S3ConfigError},
    http::{HyperService, retry_config},
};
use crate::{external::Network, proxy::is_loopback};

const STS_VARIABLE: &str = "AWS_ENDPOINT_URL_STS";

/// The address of the ECS agent.
const ECS_ENDPOINT: &str = "http://169.254.170.2";

/// The addresses of the ECS and EKS agents, which may receive a container's token without TLS.
const AGENT_HOSTS: [&str; 3] = ["169.254.170.2", "169.254.170.23", "[fd00:ec2::23]"];

const INSTANCE_METADATA_ENDPOINT: &str = "http://169.254.169.254";

/// How long to wait for an instance role by default. Outside EC2, the request often gets no response at all.
const INSTANCE_METADATA_TIMEOUT_SECONDS: u32 = 3;

/// The name under which CloudTrail records an assumed role's requests by default.
const SESSION_NAME: &str = "dml";

/// Maximum number of profiles that are linked by `source_profile`.
const MAX_CHAINED_PROFILES: usize = 10;

/// The settings that choose and reach a source.
pub(super) struct Chain<'a> {
    pub(super) environment: &'a Environment<'a>,
    pub(super) network: &'a Network,
}

type Lookup = Result<Option<Provider>, S3ConfigError>;

impl Chain<'_> {
    /// Tries the sources in the order of the AWS CLI. A source that is configured but broken is an error, because the
    /// next one would silently act as someone else.
    pub(super) fn resolve(&self) -> Result<Provider, S3ConfigError> {
        let sources = [
            Self::variables,
            Self::web_identity_variables,
            Self::selected_profile,
            Self::container,
            Self::instance,
        ];
        let found = sources.into_iter().find_map(|source| source(self).transpose());
        found.unwrap_or_else(|| {
            Err(S3ConfigError::new("no credentials for the object store").with_hint(CREDENTIALS_HINT))
        })
    }

    fn variables(&self) -> Lookup {
        let names = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"];
        keys("the environment".into(), names, |name| self.environment.variable(name))
    }

    fn web_identity_variables(&self) -> Lookup {
        let environment = self.environment;
        // A pod with a role of its own may select a profile that assumes another one.
        let has_profile_role = environment.setting(&[], "role_arn").is_some();
        let Some(file) = environment.variable("AWS_WEB_IDENTITY_TOKEN_FILE").filter(|_| !has_profile_role)
        else {
            return Ok(None);
        };
        let role = environment.variable("AWS_ROLE_ARN");
        let role =
            role.ok_or_else(|| S3ConfigError::new("AWS_WEB_IDENTITY_TOKEN_FILE needs AWS_ROLE_ARN"))?;
        self.web_identity(file, role, environment.variable("AWS_ROLE_SESSION_NAME")).map(Some)
    }

    /// Returns the endpoint of STS. Tokens and secret keys pass through it, so it does not inherit an unencrypted
    /// remote endpoint that was probably meant for S3 alone.
    fn sts_endpoint(&self) -> Result<String, S3ConfigError> {
        let endpoint = self.environment.endpoint("sts")?;
        let is_protected = |uri: Uri| uri.scheme_str() == Some("https") || is_loopback(&uri);
        if endpoint.parse().is_ok_and(is_protected) || self.environment.variable(STS_VARIABLE).is_some() {
            return Ok(endpoint);
        }
        let error =
            S3ConfigError::new(format!("assuming a role at {endpoint} would send credentials unencrypted"));
        Err(error.with_hint("set AWS_ENDPOINT_URL_STS to that address to allow it, or to another STS"))
    }

    fn web_identity(
        &self,
        file: Setting,
        role: Setting,
        session: Option<Setting>,
    ) -> Result<Provider, S3ConfigError> {
        let endpoint = self.sts_endpoint()?;
        let description =
            format!("the role {} at {endpoint}, with the web identity in {}", role.value, file.value);
        let builder = AmazonS3Builder::new()
            .with_config(AmazonS3ConfigKey::WebIdentityTokenFile, file.value)
            .with_config(AmazonS3ConfigKey::RoleArn, role.value)
            .with_config(
                AmazonS3ConfigKey::RoleSessionName,
                session.map_or(SESSION_NAME.into(), |name| name.value),
            )
            .with_config(AmazonS3ConfigKey::StsEndpoint, &endpoint);
        let provider = library_provider(builder, service(&endpoint, self.network)?)?;
        Ok(Provider::new(description, Source::WebIdentity(provider)))
    }

    fn selected_profile(&self) -> Lookup {
        if let Some(name) = self.environment.selected_profile() {
            self.require_profile(&name)?;
        }
        self.profile(&self.environment.profile_name(), 1)
    }

    fn require_profile(&self, name: &Setting) -> Result<(), S3ConfigError> {
        let profiles = &self.environment.profiles;
        if profiles.has_profile(&name.value) {
            return Ok(());
        }
        let error =
            S3ConfigError::new(format!("{} is '{}', but there is no such profile", name.origin, name.value));
        Err(match profiles.profile_names().as_slice() {
            [] => error.with_hint("define it in ~/.aws/config or ~/.aws/credentials"),
            names => error.with_hint(format!("the profiles are {}", names.join(", "))),
        })
    }

    /// Returns the credentials of the `depth`-th profile in a chain of `source_profile` settings.
    fn profile(&self, name: &str, depth: usize) -> Lookup {
        let get = |key: &str| self.environment.in_profile(name, key);
        let names = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];
        let role = get("role_arn");
        // The keys of a source profile end the chain, so a profile can be its own source.
        if (role.is_none() || depth > 1)
            && let Some(keys) = keys(format!("the profile '{name}'"), names, get)?
        {
            return Ok(Some(keys));
        }
        if let Some(key) =
            ["sso_session", "sso_start_url", "login_session", "mfa_serial"].into_iter().find_map(get)
        {
            return Err(S3ConfigError::new(format!("{} needs an interactive login, which DML leaves to the AWS CLI", key.origin))
                .with_hint(format!(
                    "use another profile with `credential_process = aws configure export-credentials --profile {name}`"
                )));
        }
        let Some(role) = role else {
            let process = get("credential_process");
            return Ok(process.map(|command| Provider::new(command.origin, Source::Process(command.value))));
        };
        if let Some(file) = get("web_identity_token_file") {
            return self.web_identity(file, role, get("role_session_name")).map(Some);
        }
        let source = self.role_source(name, depth)?;
        let endpoint = self.sts_endpoint()?;
        let description = format!("the role {} at {endpoint}", role.value);
        let session = get("role_session_name").map_or(SESSION_NAME.into(), |name| name.value);
        let mut parameters = vec![("RoleArn", role.value), ("RoleSessionName", session)];
        parameters.extend(get("external_id").map(|id| ("ExternalId", id.value)));
        if let Some(seconds) = get("duration_seconds") {
            parameters.push(("DurationSeconds", seconds.positive_integer()?.to_string()));
        }
        let service = service(&endpoint, self.network)?;
        let role = AssumeRole { source, service, endpoint, region: self.environment.region()?, parameters };
        Ok(Some(Provider::new(description, Source::AssumeRole(Box::new(role)))))
    }

    /// Returns the credentials with which a profile assumes its role.
    fn role_source(&self, name: &str, depth: usize) -> Result<Provider, S3ConfigError> {
        let get = |key: &str| self.environment.in_profile(name, key);
        let (found, source) = match (get("source_profile"), get("credential_source")) {
            (Some(source), None) if depth == MAX_CHAINED_PROFILES => {
                return Err(S3ConfigError::new(format!(
                    "{} forms a cycle, or a chain of more than {MAX_CHAINED_PROFILES} profiles",
                    source.origin
                )));
            }
            (Some(source), None) => {
                self.require_profile(&source)?;
                (self.profile(&source.value, depth + 1)?, source)
            }
            (None, Some(source)) => match source.value.as_str() {
                "Environment" => (self.variables()?, source),
                "EcsContainer" => (self.container()?, source),
                "Ec2InstanceMetadata" => (self.instance()?, source),
                _ => {
                    return Err(source
                        .invalid("source")
                        .with_hint("expected Environment, EcsContainer or Ec2InstanceMetadata"));
                }
            },
            _ => {
                return Err(S3ConfigError::new(format!(
                    "the profile '{name}' has a role_arn, so it needs exactly one of source_profile, credential_source \
                     and web_identity_token_file"
                )));
            }
        };
        found.ok_or_else(|| {
            S3ConfigError::new(format!("{} is '{}', which has no credentials", source.origin, source.value))
        })
    }

    fn container(&self) -> Lookup {
        let environment = self.environment;
        let relative = environment.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let relative =
            relative.map(|path| Setting { value: format!("{ECS_ENDPOINT}{}", path.value), ..path });
        let Some(url) = relative.or_else(|| environment.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI"))
        else {
            return Ok(None);
        };
        let is_allowed = |uri: &Uri| match uri.scheme_str() {
            Some("http") => is_loopback(uri) || AGENT_HOSTS.contains(&uri.host().unwrap_or_default()),
            scheme => scheme == Some("https"),
        };
        let uri = url.value.parse().ok().filter(is_allowed).ok_or_else(|| {
            url.invalid("credentials URL")
                .with_hint("it must use HTTPS, a loopback address, or the ECS or EKS agent")
        })?;
        let token = match environment.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE") {
            Some(file) => Some(ContainerToken::File(file.value.into())),
            None => environment
                .variable("AWS_CONTAINER_AUTHORIZATION_TOKEN")
                .map(|token| ContainerToken::Value(token.value)),
        };
        let service = Box::new(service(&url.value, &self.network.without_proxies())?);
        let source = Source::Container { service, uri, token };
        Ok(Some(Provider::new(format!("the container role at {}", url.value), source)))
    }

    fn instance(&self) -> Lookup {
        let environment = self.environment;
        if environment.flag("AWS_EC2_METADATA_DISABLED")? {
            return Ok(None);
        }
        let endpoint =
            environment.setting(&["AWS_EC2_METADATA_SERVICE_ENDPOINT"], "ec2_metadata_service_endpoint");
        let endpoint = endpoint.map_or(Ok(INSTANCE_METADATA_ENDPOINT.into()), Setting::endpoint)?;
        let seconds = environment.setting(&["AWS_METADATA_SERVICE_TIMEOUT"], "metadata_service_timeout");
        let seconds = seconds.map_or(Ok(INSTANCE_METADATA_TIMEOUT_SECONDS), Setting::positive_integer)?;
        let builder = AmazonS3Builder::new().with_metadata_endpoint(&endpoint);
        let provider = library_provider(builder, service(&endpoint, &self.network.without_proxies())?)?;
        let source = Source::Instance { provider, timeout: Duration::from_secs(seconds.into()) };
        Ok(Some(Provider::new(format!("the instance role at {endpoint}"), source)))
    }
}

/// Reads an access key ID, its secret and a session token. Returns `None` if the first two are both unset.
fn keys(description: String, names: [&str; 3], get: impl Fn(&str) -> Option<Setting>) -> Lookup {
    let [key_id, secret_key, token] = names.map(|name| get(name).map(Setting::token).transpose());
    match (key_id?, secret_key?) {
        (Some(key_id), Some(secret_key)) => {
            let keys = AwsCredential { key_id, secret_key, token: token? };
            Ok(Some(Provider::new(description, Source::Keys(Arc::new(keys)))))
        }
        (None, None) => Ok(None),
        (key_id, _) => {
            let missing = names[usize::from(key_id.is_some())];
            Err(S3ConfigError::new(format!("incomplete credentials in {description}: set {missing}")))
        }
    }
}

fn service(url: &str, network: &Network) -> Result<HyperService, S3ConfigError> {
    HyperService::new(url, network).map_err(|failure| S3ConfigError::new(format!("{url}: {failure}")))
}

/// Returns the provider that `object_store` chooses for `builder`. The library exposes it only through a client.
fn library_provider(
    builder: AmazonS3Builder,
    service: HyperService,
) -> Result<AwsCredentialProvider, S3ConfigError> {
    let client =
        builder.with_bucket_name("unused").with_retry(retry_config(3)).with_http_connector(service).build();
    Ok(Arc::clone(client.map_err(|error| S3ConfigError::new(error.to_string()))?.credentials()))
}
