//! Converts object store errors to messages with a remedy. Only the code and message of a response are shown,
//! because its body may echo the signed request.

use std::error::Error;

use object_store::Error as E;

use super::{connector::TransportError, url::S3Url};
use crate::error::CliError;

/// Maximum number of characters shown from a store's message.
const MAX_MESSAGE_CHARS: usize = 300;

/// Returns `true` if the store did not respond, so that other requests would fail too.
pub(super) fn is_unreachable(error: &E) -> bool {
    transport_error(error).is_some()
}

/// Returns `true` if the bucket exists but the object does not.
pub(super) fn is_missing(error: &E) -> bool {
    matches!(error, E::NotFound { .. }) && !error.to_string().contains("NoSuchBucket")
}

/// Describes a failed operation on `url` in the store at `endpoint`.
pub(super) fn to_cli_error(error: &E, url: &S3Url, endpoint: &str) -> CliError {
    if let Some(reason) = transport_error(error) {
        let hint = match reason.contains("certificate") {
            true => "set SSL_CERT_FILE to a file of trusted CA certificates",
            false => "check AWS_ENDPOINT_URL and that the store is running",
        };
        return CliError::unreachable(format!("the object store at {endpoint} is unreachable: {reason}"))
            .hint(hint);
    }
    let text = error.to_string();
    let code = xml_element(&text, "Code").unwrap_or_default();
    let bucket = &url.bucket;
    let denied = |reason: &str, hint: &str| {
        CliError::failed(format!("the object store at {endpoint} rejected {url}: {reason}")).hint(hint)
    };
    match code {
        "NoSuchBucket" => {
            return CliError::not_found(format!("bucket '{bucket}' not found at {endpoint}"))
                .hint(format!("create it first: `mc mb ALIAS/{bucket}` or `aws s3 mb s3://{bucket}`"));
        }
        "InvalidAccessKeyId" => {
            return denied("unknown access key", "check AWS_ACCESS_KEY_ID");
        }
        "SignatureDoesNotMatch" => {
            return denied(
                "the secret does not match the access key",
                "check AWS_SECRET_ACCESS_KEY and AWS_REGION",
            );
        }
        "ExpiredToken" | "InvalidToken" => {
            return denied("the session token is invalid or expired", "renew AWS_SESSION_TOKEN");
        }
        "RequestTimeTooSkewed" => {
            return denied("the clocks differ by more than 15 minutes", "set this machine's clock");
        }
        "AuthorizationHeaderMalformed" | "PermanentRedirect" | "IllegalLocationConstraintException" => {
            return denied("the bucket is in another region", "set AWS_REGION to the bucket's region");
        }
        _ => {}
    }
    if let E::NotFound { .. } = error {
        return CliError::not_found(format!("{url} not found at {endpoint}"));
    }
    if matches!(error, E::PermissionDenied { .. } | E::Unauthenticated { .. }) {
        let hint = "the access key needs s3:GetObject, s3:PutObject and s3:ListBucket on this bucket";
        return denied("access denied", hint);
    }
    if text.contains("redirect") {
        let hint = "set AWS_REGION or AWS_ENDPOINT_URL to match the bucket";
        return denied("the bucket is at another endpoint", hint);
    }
    let detail = xml_element(&text, "Message").map(|message| format!("{code}: {message}"));
    let detail = detail.unwrap_or_else(|| text.split_once(" - ").map_or(&*text, |(_, reason)| reason).into());
    let detail: String = detail.split_whitespace().collect::<Vec<_>>().join(" ");
    let detail: String = detail.chars().filter(|c| !c.is_control()).take(MAX_MESSAGE_CHARS).collect();
    CliError::failed(format!("{url} at {endpoint}: {detail}"))
}

fn transport_error(error: &E) -> Option<String> {
    let mut cause: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(error) = cause {
        if error.is::<TransportError>() {
            return Some(error.to_string());
        }
        cause = error.source();
    }
    None
}

/// Returns the text of the first XML element called `name`.
fn xml_element<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(&format!("<{name}>"))?;
    Some(rest.split_once("</")?.0.trim())
}
