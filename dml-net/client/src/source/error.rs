//! The errors of reading a table from a URL.

use dml_net_transport::s3::{S3ConfigError, S3Failure};

/// A failure to read a table from a URL. A URL in a message has no password and no query, which may hold a signature.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SourceError {
    /// The URL or a proxy setting is invalid.
    #[error("{0}")]
    Invalid(String),
    /// An `s3://` URL, an AWS variable or a profile is invalid.
    #[error(transparent)]
    Config(#[from] S3ConfigError),
    /// A request to the object store failed.
    #[error("{url} at {endpoint}: {failure}")]
    Store {
        /// The object or prefix.
        url: String,
        /// The store's endpoint.
        endpoint: String,
        /// The cause.
        failure: S3Failure,
    },
    /// The web server responded with an error.
    #[error("{url} responded with {status}")]
    Status {
        /// The requested URL.
        url: String,
        /// The last response's status.
        status: hyper::StatusCode,
    },
    /// The server did not respond, or the download was interrupted and could not be resumed.
    #[error("cannot download {url}: {why}")]
    Unreachable {
        /// The file's URL.
        url: String,
        /// The cause.
        why: String,
    },
    /// The file was replaced during the download.
    #[error("{0} changed during the download")]
    Changed(String),
    /// The files below a prefix are not a table, or a response cannot be used.
    #[error("{url}: {why}")]
    Unusable {
        /// The file or prefix.
        url: String,
        /// The reason.
        why: String,
    },
}

impl SourceError {
    /// Returns a suggested remedy.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Config(error) => error.hint()?,
            Self::Store { url, failure: S3Failure::NotFound, .. } if url.contains('*') => {
                "pass the prefix, and choose its files with --member PATTERN"
            }
            Self::Store { failure, .. } => return failure.hint(),
            Self::Status { status, .. } if matches!(status.as_u16(), 401 | 403) => {
                "use a presigned URL that has not expired, or https://USER:PASSWORD@HOST/PATH"
            }
            Self::Unreachable { why, .. } if why.contains("certificate") => {
                "set SSL_CERT_FILE to a file of trusted CA certificates"
            }
            Self::Changed(_) => "try again when its writer has finished",
            Self::Invalid(_) | Self::Status { .. } | Self::Unreachable { .. } | Self::Unusable { .. } => {
                return None;
            }
        };
        Some(hint.into())
    }
}
