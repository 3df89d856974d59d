//! Converts the errors of object stores and table URLs to messages with a remedy.

use dml_net::transport::{
    s3::{S3ConfigError, S3Failure, S3Settings, S3Url},
    source::SourceError,
};

use crate::cli::error::CliError;

/// Describes a failed operation on `url`. A rejection also names the source of the credentials, which may not be the
/// one that the user expects.
pub(super) fn describe(failure: &S3Failure, url: &S3Url, settings: &S3Settings) -> CliError {
    let error = store_error(failure, &url.to_string(), &settings.endpoint);
    let is_rejection = matches!(
        failure,
        S3Failure::UnknownKey
            | S3Failure::WrongSecret
            | S3Failure::InvalidToken
            | S3Failure::Denied
            | S3Failure::Refused(_)
    );
    match settings.credential_source().filter(|_| is_rejection) {
        Some(source) => error.add_hint(&format!("the credentials came from {source}")),
        None => error,
    }
}

fn store_error(failure: &S3Failure, url: &str, endpoint: &str) -> CliError {
    let error = if let S3Failure::Unreachable(reason) = failure {
        CliError::unreachable(format!("the object store at {endpoint} is unreachable: {reason}"))
    } else if *failure == S3Failure::NoSuchBucket {
        let bucket = url.split('/').nth(2).unwrap_or_default();
        CliError::not_found(format!("bucket '{bucket}' not found at {endpoint}"))
    } else if *failure == S3Failure::NotFound {
        CliError::not_found(format!("{url} not found at {endpoint}"))
    } else if matches!(failure, S3Failure::NoCredentials(_)) {
        CliError::usage(failure.to_string())
    } else if *failure == S3Failure::Throttled {
        CliError::unreachable(format!("{url} at {endpoint}: {failure}"))
    } else {
        CliError::failed(format!("{url} at {endpoint}: {failure}"))
    };
    with_hint(error, failure.hint())
}

fn with_hint(error: CliError, hint: Option<impl Into<String>>) -> CliError {
    match hint {
        Some(hint) => error.hint(hint),
        None => error,
    }
}

impl From<S3ConfigError> for CliError {
    fn from(error: S3ConfigError) -> Self {
        with_hint(Self::usage(error.to_string()), error.hint())
    }
}

impl From<SourceError> for CliError {
    fn from(error: SourceError) -> Self {
        let message = error.to_string();
        let converted = match &error {
            SourceError::Store { url, endpoint, failure } => store_error(failure, url, endpoint),
            SourceError::Invalid(_) | SourceError::Config(_) => Self::usage(message),
            SourceError::Status { status, .. } if matches!(status.as_u16(), 404 | 410) => {
                Self::not_found(message)
            }
            SourceError::Unreachable { .. } => Self::unreachable(message),
            SourceError::Unusable { .. } => Self::input(message),
            SourceError::Status { .. } | SourceError::Changed(_) | _ => Self::failed(message),
        };
        with_hint(converted, error.hint())
    }
}
