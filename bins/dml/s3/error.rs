//! Converts object store errors to messages with a remedy.

use dml_net::transport::s3::S3Failure;
use object_store::Error;

use super::url::S3Url;
use crate::error::CliError;

const TRUST_HINT: &str = "set SSL_CERT_FILE to a file of trusted CA certificates";

/// Returns `true` if the store did not respond, so that other requests would fail too.
pub(super) fn is_unreachable(error: &Error) -> bool {
    matches!(S3Failure::of(error), S3Failure::Unreachable(_))
}

/// Returns `true` if the bucket exists but the object does not.
pub(super) fn is_missing(error: &Error) -> bool {
    S3Failure::of(error) == S3Failure::NotFound
}

/// Like [`describe`], for an error that has not been classified yet.
pub(super) fn to_cli_error(error: &Error, url: &S3Url, endpoint: &str) -> CliError {
    describe(&S3Failure::of(error), url, endpoint)
}

/// Describes a failed operation on `url` in the store at `endpoint`.
pub(super) fn describe(failure: &S3Failure, url: &S3Url, endpoint: &str) -> CliError {
    let bucket = &url.bucket;
    let rejected = |hint: &str| {
        CliError::failed(format!("the object store at {endpoint} rejected {url}: {failure}")).hint(hint)
    };
    match failure {
        S3Failure::Tls(reason) => {
            CliError::failed(format!("cannot set up TLS for {endpoint}: {reason}")).hint(TRUST_HINT)
        }
        S3Failure::Unreachable(reason) => {
            let hint = match reason.contains("certificate") {
                true => TRUST_HINT,
                false => "check AWS_ENDPOINT_URL and that the store is running",
            };
            CliError::unreachable(format!("the object store at {endpoint} is unreachable: {reason}"))
                .hint(hint)
        }
        S3Failure::NoSuchBucket => CliError::not_found(format!("bucket '{bucket}' not found at {endpoint}"))
            .hint(format!("create it first: `mc mb ALIAS/{bucket}` or `aws s3 mb s3://{bucket}`")),
        S3Failure::NotFound => CliError::not_found(format!("{url} not found at {endpoint}")),
        S3Failure::UnknownKey => rejected("check AWS_ACCESS_KEY_ID"),
        S3Failure::WrongSecret => rejected("check AWS_SECRET_ACCESS_KEY and AWS_REGION"),
        S3Failure::InvalidToken => rejected("renew AWS_SESSION_TOKEN"),
        S3Failure::ClockSkew => rejected("set this machine's clock"),
        S3Failure::WrongRegion => rejected("set AWS_REGION to the bucket's region"),
        S3Failure::WrongEndpoint => rejected("set AWS_REGION or AWS_ENDPOINT_URL to match the bucket"),
        S3Failure::Denied => {
            rejected("the access key needs s3:GetObject, s3:PutObject and s3:ListBucket on this bucket")
        }
        S3Failure::Other(detail) => CliError::failed(format!("{url} at {endpoint}: {detail}")),
    }
}
