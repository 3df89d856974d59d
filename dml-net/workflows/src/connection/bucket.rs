//! A connection to an S3 bucket, or to the keys below a prefix in it.

use dml_net_protocol::routes::escape;
use dml_net_transport::s3::S3Settings;
use object_store::path::Path;

use super::{
    ConnectionsError,
    relative_path::{check_path, decode, strip_base},
};

/// The maximum length of a key in S3.
const MAX_KEY_BYTES: usize = 1024;

/// The address and the credentials of a bucket.
pub(crate) struct Bucket {
    pub(crate) name: String,
    /// The start of all keys, without a slash at either end.
    pub(super) prefix: String,
    pub(crate) settings: S3Settings,
    /// Whether exports send `If-Match` and `If-None-Match`, which some stores reject.
    pub(crate) conditional_writes: bool,
}

impl Bucket {
    /// Returns the key for a step's percent-encoded path.
    pub(crate) fn key(&self, path: &str) -> Result<Path, ConnectionsError> {
        // A key has no query, so a question mark must not end the check.
        check_path(&path.replace('?', "%3F")).map_err(ConnectionsError)?;
        let key = format!("{}/{}", self.prefix, decode(path.trim_start_matches('/')));
        Path::parse(&key).ok().filter(|_| key.len() <= MAX_KEY_BYTES).ok_or_else(|| {
            ConnectionsError(format!(
                "the path is not a valid key: it must have at most {MAX_KEY_BYTES} bytes, no empty segments and \
                 no control characters"
            ))
        })
    }

    /// Returns the percent-encoded URL of a key, which [`Self::relative_path`] accepts.
    pub(crate) fn url(&self, key: &Path) -> String {
        format!("s3://{}/{}", self.name, encode(key.as_ref()))
    }

    /// Returns the part of a key after the prefix.
    pub(crate) fn path_of<'a>(&self, key: &'a Path) -> &'a str {
        key.as_ref().strip_prefix(&self.prefix).unwrap_or_default().trim_start_matches('/')
    }

    /// Returns the rest of a URL that starts with the bucket and the prefix.
    pub(super) fn relative_path(&self, url: &str) -> Option<String> {
        let url = decode(url);
        let base = format!("s3://{}/{}", self.name, self.prefix);
        strip_base(&url, base.trim_end_matches('/')).map(encode)
    }
}

fn encode(key: &str) -> String {
    escape(key).replace("%2F", "/").replace("%3D", "=")
}
