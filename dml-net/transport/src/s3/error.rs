//! Errors in the configuration of an object store, and the classification of failed operations.

use std::error::Error;

use object_store::Error as StoreError;

/// Maximum number of characters shown from a server's message.
const MAX_MESSAGE_CHARS: usize = 300;

/// What to do when no source has credentials.
pub(super) const CREDENTIALS_HINT: &str = "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE; for a \
                                           public bucket, set AWS_SKIP_SIGNATURE=true";

/// An invalid URL, variable or profile. The message never quotes a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct S3ConfigError {
    message: String,
    hint: Option<String>,
}

impl S3ConfigError {
    pub(super) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None }
    }

    pub(super) fn with_hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Returns a suggested remedy.
    pub fn hint(&self) -> Option<&str> {
        self.hint.as_deref()
    }
}

/// A failure to get a response from a server.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct TransportError(pub(super) String);

/// The cause of a failed operation. Of a response, it has only the code and the message, because the body may echo
/// the signed request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum S3Failure {
    /// TLS cannot be set up.
    #[error("cannot set up TLS: {0}")]
    Tls(String),
    /// The store did not respond, so other requests would fail too.
    #[error("the object store is unreachable: {0}")]
    Unreachable(String),
    /// The store kept responding with 503 or 429.
    #[error("the object store is overloaded or unavailable, and still asks to slow down after all retries")]
    Throttled,
    /// The store kept responding with another server error.
    #[error("the object store failed: {0}")]
    ServerError(String),
    /// No credentials are configured, and the instance metadata service has none.
    #[error("no credentials for the object store: none are configured, and no instance role was found ({0})")]
    NoCredentials(String),
    /// The configured source of credentials failed.
    #[error("cannot get credentials from {0}")]
    Credentials(String),
    /// The bucket does not exist.
    #[error("the bucket does not exist")]
    NoSuchBucket,
    /// The object does not exist.
    #[error("the object does not exist")]
    NotFound,
    /// The store does not know the access key ID.
    #[error("unknown access key")]
    UnknownKey,
    /// The signature is wrong.
    #[error("the secret does not match the access key")]
    WrongSecret,
    /// The session token is not accepted.
    #[error("the session token is invalid or expired")]
    InvalidToken,
    /// The signature's time is not accepted.
    #[error("the clocks differ by more than 15 minutes")]
    ClockSkew,
    /// The bucket is in this region, and not in the configured one.
    #[error("the bucket is in the region {0}")]
    WrongRegion(String),
    /// The store rejected the region or responded with a redirect, but did not name the bucket's region.
    #[error("the bucket is in another region or at another endpoint")]
    WrongEndpoint,
    /// The credentials do not allow the operation, and the store gave no further reason.
    #[error("access denied")]
    Denied,
    /// Any other error, with the store's message.
    #[error("{0}")]
    Other(String),
    /// The store denied the operation, with this code and reason.
    #[error("access denied: {0}")]
    Refused(String),
}

impl S3Failure {
    /// Classifies an error.
    pub fn of(error: &StoreError) -> Self {
        // The HTTP client and the credential providers have classified their own errors.
        let mut causes =
            std::iter::successors(Some(error as &(dyn Error + 'static)), |&error| error.source());
        let classified = causes.find_map(|cause| match cause.downcast_ref::<TransportError>() {
            Some(TransportError(why)) => Some(Self::Unreachable(why.clone())),
            None => cause.downcast_ref::<Self>().cloned(),
        });
        if let Some(failure) = classified {
            return failure;
        }
        let text = error.to_string();
        match xml_element(&text, "Code").unwrap_or_default() {
            "NoSuchBucket" => Self::NoSuchBucket,
            "InvalidAccessKeyId" => Self::UnknownKey,
            "SignatureDoesNotMatch" => Self::WrongSecret,
            "ExpiredToken" | "InvalidToken" => Self::InvalidToken,
            "RequestTimeTooSkewed" => Self::ClockSkew,
            "SlowDown" => Self::Throttled,
            "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException" => {
                let region = xml_element(&text, "Region").filter(|region| is_region(region));
                region.map_or(Self::WrongEndpoint, |region| Self::WrongRegion(region.into()))
            }
            _ if matches!(error, StoreError::NotFound { .. }) => Self::NotFound,
            _ if matches!(
                error,
                StoreError::PermissionDenied { .. } | StoreError::Unauthenticated { .. }
            ) =>
            {
                Self::denial(&text)
            }
            _ if text.contains("Received redirect") || text.contains("status code: 3") => Self::WrongEndpoint,
            code if code == "InternalError" || text.contains("status code: 5") => {
                Self::ServerError(summarize(&text))
            }
            _ => Self::Other(summarize(&text)),
        }
    }

    /// Classifies a 401 or 403, which also stands for archived objects, encryption keys and quotas.
    fn denial(text: &str) -> Self {
        let adds_nothing = |message: &str| {
            message.trim_end_matches('.').eq_ignore_ascii_case("access denied")
                || message.contains("no identity-based policy allows the s3:")
        };
        match (xml_element(text, "Code"), xml_element(text, "Message")) {
            (None, _) => Self::Denied,
            (Some("AccessDenied"), message) if message.is_none_or(adds_nothing) => Self::Denied,
            (Some(code), None) => Self::Refused(summarize(code)),
            (Some(_), Some(_)) => Self::Refused(summarize(text)),
        }
    }

    /// Returns `true` if the store lacks the operation, or one of its headers.
    #[doc(hidden)]
    pub fn is_not_implemented(&self) -> bool {
        let (Self::ServerError(why) | Self::Other(why)) = self else { return false };
        why.contains("NotImplemented") || why.contains("status code: 501")
    }

    /// Returns `true` if the same operation may succeed later without a change to the configuration.
    pub fn is_transient(&self) -> bool {
        matches!(
            self,
            Self::Unreachable(_)
                | Self::Throttled
                | Self::ServerError(_)
                | Self::NoCredentials(_)
                | Self::Credentials(_)
        )
    }

    /// Returns a remedy for settings that came from the environment.
    pub fn hint(&self) -> Option<String> {
        const TRUST: &str = "set AWS_CA_BUNDLE to a file of trusted CA certificates";
        const GRANT: &str =
            "reading needs s3:GetObject and s3:ListBucket on this bucket, and writing s3:PutObject";
        let hint = match self {
            Self::Tls(_) => TRUST,
            Self::Unreachable(why) if why.contains("certificate") => TRUST,
            Self::Unreachable(why) if why.starts_with("proxy") => {
                "check HTTP_PROXY, HTTPS_PROXY and NO_PROXY"
            }
            Self::Unreachable(_) => "check AWS_ENDPOINT_URL and that the store is running",
            Self::Throttled => "try again later, or raise AWS_MAX_ATTEMPTS",
            Self::NoCredentials(_) => CREDENTIALS_HINT,
            Self::NoSuchBucket => "check its name, or create it first with `aws s3 mb`",
            Self::UnknownKey => "check AWS_ACCESS_KEY_ID, or the profile's key",
            Self::WrongSecret => "check AWS_SECRET_ACCESS_KEY, or the profile's secret, and AWS_REGION",
            Self::InvalidToken => "renew AWS_SESSION_TOKEN, or the profile's token",
            Self::ClockSkew => "set this machine's clock",
            Self::WrongRegion(region) => return Some(format!("set AWS_REGION={region}")),
            Self::WrongEndpoint => "set AWS_REGION or AWS_ENDPOINT_URL to match the bucket",
            Self::Denied => GRANT,
            Self::Refused(why) if why.starts_with("InvalidObjectState") => {
                "restore the archived object first"
            }
            Self::Refused(why) if why.contains("kms:") || why.contains("KMS") => {
                "reading needs kms:Decrypt on the encryption key, and writing also kms:GenerateDataKey"
            }
            Self::Refused(why) if why.starts_with("AccessDenied") => GRANT,
            Self::Other(why) if why.to_ascii_lowercase().contains("checksum") => {
                "if the store does not support checksums, set AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
            }
            Self::ServerError(_)
            | Self::Credentials(_)
            | Self::NotFound
            | Self::Other(_)
            | Self::Refused(_) => return None,
        };
        Some(hint.into())
    }
}

/// Returns `true` if `text` can name a region. A region becomes part of a host name.
pub(super) fn is_region(text: &str) -> bool {
    (1..=63).contains(&text.len()) && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
}

/// Returns the text of the first XML element called `name`.
pub(super) fn xml_element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once("</")?.0.trim())
}

/// Reduces an error or a response to one short line.
pub(super) fn summarize(text: &str) -> String {
    let code = xml_element(text, "Code").unwrap_or_default();
    let message = xml_element(text, "Message").map(|message| format!("{code}: {message}"));
    let reason = text.split_once(" - ").map_or(text, |(_, reason)| reason);
    let line = message.as_deref().unwrap_or(reason).split_whitespace().collect::<Vec<_>>().join(" ");
    line.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect()
}
