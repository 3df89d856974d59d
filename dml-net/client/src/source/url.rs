//! The URL of a table.

use std::fmt;

use dml_net_transport::s3::S3Url;
use percent_encoding::percent_decode_str;
use url::Url;

use super::error::SourceError;

/// The maximum length of a web URL. Presigned URLs with a session token have about 2,000 bytes.
const MAX_URL_BYTES: usize = 16 << 10;

/// An `s3://`, `https://` or `http://` URL of a table. `Display` and `Debug` omit its password and its query.
#[derive(Clone, PartialEq, Eq)]
pub struct TableUrl(pub(super) Location);

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Location {
    Bucket { url: S3Url, is_prefix: bool },
    Web(Url),
}

impl TableUrl {
    /// Returns `true` if `text` starts with one of the supported schemes.
    pub fn is_url(text: &str) -> bool {
        ["s3://", "https://", "http://"].iter().any(|scheme| text.starts_with(scheme))
    }

    /// Parses a URL. One that ends in a slash is a prefix.
    pub fn parse(text: &str) -> Result<Self, SourceError> {
        if text.starts_with("s3://") {
            let url = S3Url::parse(text)?;
            return Ok(Self(Location::Bucket { is_prefix: text.ends_with('/') || url.path.is_root(), url }));
        }
        let invalid = |why: &str| SourceError::Invalid(format!("the table's URL is not valid: {why}"));
        if !Self::is_url(text) {
            return Err(invalid("expected s3://BUCKET/KEY or https://HOST/PATH"));
        }
        if text.len() > MAX_URL_BYTES {
            return Err(invalid(&format!("it is longer than {MAX_URL_BYTES} bytes")));
        }
        Ok(Self(Location::Web(Url::parse(text).map_err(|error| invalid(&error.to_string()))?)))
    }

    /// Returns the last segment of the path, or else the bucket's name. It is empty for a web server's root.
    pub fn file_name(&self) -> String {
        match &self.0 {
            Location::Bucket { url, .. } => url.path.filename().unwrap_or(&url.bucket).into(),
            Location::Web(url) => {
                decode(url.path().trim_end_matches('/').rsplit('/').next().unwrap_or_default())
            }
        }
    }
}

impl fmt::Display for TableUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Location::Bucket { url, is_prefix } => write!(f, "{url}{}", if *is_prefix { "/" } else { "" }),
            Location::Web(url) => f.write_str(&redact(url)),
        }
    }
}

impl fmt::Debug for TableUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Returns a URL without the parts that may be secret.
pub(super) fn redact(url: &Url) -> String {
    format!("{}{}", url.origin().ascii_serialization(), url.path())
}

pub(super) fn decode(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}
