//! Object store URLs of the form `s3://BUCKET/PREFIX`.

use std::{fmt, str::FromStr};

use object_store::path::Path;

use super::error::S3ConfigError;

/// The maximum length of a key in S3.
const MAX_KEY_BYTES: usize = 1024;

/// Returns `true` for 3 to 63 letters, digits, dots, hyphens and underscores that can name a bucket.
pub fn is_bucket_name(name: &str) -> bool {
    (3..=63).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && !name.contains("..")
}

/// A bucket and a key or key prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct S3Url {
    /// The bucket's name.
    pub bucket: String,
    /// The key or prefix, without a slash at either end.
    pub path: Path,
}

impl S3Url {
    /// Parses a URL. Keys are taken literally, without percent-decoding.
    pub fn parse(text: &str) -> Result<Self, S3ConfigError> {
        // The text before an `@` may be a password, so this error does not quote the URL.
        if text.split("://").nth(1).is_some_and(|rest| rest.split('/').next().unwrap_or(rest).contains('@')) {
            return Err(S3ConfigError::new("an object store URL must not contain a user name or password")
                .with_hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and use s3://BUCKET/PREFIX"));
        }
        let invalid =
            |reason: &str| S3ConfigError::new(format!("'{text}' is not a valid object store URL: {reason}"));
        let Some(rest) = text.strip_prefix("s3://") else {
            let error = invalid("expected s3://BUCKET/PREFIX");
            return Err(match text.split_once("://") {
                Some(("http" | "https", _)) => {
                    error.with_hint("set the store's endpoint with AWS_ENDPOINT_URL=http://HOST:PORT")
                }
                _ => error,
            });
        };
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_bucket_name(bucket) {
            let reason = "a bucket name must have 3 to 63 letters, digits, dots and hyphens";
            return Err(invalid(reason).with_hint("expected s3://BUCKET/PREFIX"));
        }
        if path.len() > MAX_KEY_BYTES {
            return Err(invalid(&format!("the key is longer than {MAX_KEY_BYTES} bytes")));
        }
        let bad_segment = "path segments must not be empty, '.' or '..', or contain control characters";
        // `Path::parse` would accept a leading slash.
        if path.starts_with('/') || path.chars().any(char::is_control) {
            return Err(invalid(bad_segment));
        }
        let path = Path::parse(path).map_err(|_| invalid(bad_segment))?;
        Ok(Self { bucket: bucket.into(), path })
    }

    /// Appends a relative path. It may have several segments, but cannot escape this prefix.
    pub fn join(&self, text: &str) -> Result<Self, S3ConfigError> {
        let full = if self.path.is_root() { text.to_string() } else { format!("{}/{text}", self.path) };
        let invalid = |_| S3ConfigError::new(format!("'{text}' cannot be part of a key in {self}"));
        Ok(Self { bucket: self.bucket.clone(), path: Path::parse(full).map_err(invalid)? })
    }

    /// Splits the URL into its parent and last segment. Returns `None` for a bucket's root.
    pub fn split(&self) -> Option<(Self, &str)> {
        let whole = self.path.as_ref();
        let (parent, last) = whole.rsplit_once('/').unwrap_or(("", whole));
        let path = Path::parse(parent).expect("a prefix of a valid path is valid");
        (!last.is_empty()).then(|| (Self { bucket: self.bucket.clone(), path }, last))
    }
}

impl FromStr for S3Url {
    type Err = S3ConfigError;

    fn from_str(text: &str) -> Result<Self, S3ConfigError> {
        Self::parse(text)
    }
}

impl fmt::Display for S3Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "s3://{}", self.bucket)?;
        if self.path.is_root() { Ok(()) } else { write!(f, "/{}", self.path) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_not_decoded() {
        for (text, bucket, path, shown) in [
            ("s3://models", "models", "", "s3://models"),
            ("s3://models/", "models", "", "s3://models"),
            ("s3://my.models-2/a/b/", "my.models-2", "a/b", "s3://my.models-2/a/b"),
            ("s3://models/über uns/50%", "models", "über uns/50%", "s3://models/über uns/50%"),
            ("s3://models/a?b#c=d@e", "models", "a?b#c=d@e", "s3://models/a?b#c=d@e"),
        ] {
            let url = S3Url::parse(text).unwrap();
            let found = (url.bucket.as_str(), url.path.as_ref(), url.to_string());
            assert_eq!(found, (bucket, path, shown.to_string()), "{text}");
        }
    }

    #[test]
    fn invalid_urls_are_rejected_with_a_reason() {
        let long = format!("s3://models/{}", "a".repeat(1025));
        for (text, reason) in [
            ("models", "expected s3://BUCKET/PREFIX"),
            ("S3://models", "expected s3://BUCKET/PREFIX"),
            ("file:///tmp", "expected s3://BUCKET/PREFIX"),
            ("http://127.0.0.1:9000/models", "expected s3://BUCKET/PREFIX"),
            ("s3://", "3 to 63 letters"),
            ("s3://m", "3 to 63 letters"),
            ("s3:///models", "3 to 63 letters"),
            ("s3://mo dels/a", "3 to 63 letters"),
            ("s3://../models", "3 to 63 letters"),
            ("s3://models?x=1", "3 to 63 letters"),
            ("s3://models/a/../b", "must not be empty"),
            ("s3://models/./b", "must not be empty"),
            ("s3://models//b", "must not be empty"),
            ("s3://models/b//", "must not be empty"),
            ("s3://models/a\nb", "control characters"),
            ("s3://models/a\u{85}b", "control characters"),
            (&long, "1024 bytes"),
        ] {
            let error = S3Url::parse(text).unwrap_err();
            assert!(error.to_string().contains(reason), "{text}: {error}");
        }
    }

    #[test]
    fn errors_do_not_leak_passwords() {
        for text in ["s3://key:hunter2@models/a", "https://key:hunter2@127.0.0.1/models"] {
            let error = format!("{:?}", S3Url::parse(text).unwrap_err());
            assert!(!error.contains("hunter2") && error.contains("AWS_SECRET_ACCESS_KEY"), "{error}");
        }
    }

    #[test]
    fn joined_paths_cannot_escape_the_prefix() {
        let url = S3Url::parse("s3://models/prefix").unwrap();
        let below = url.join("birds, 2026 #1/model.dml").unwrap();
        assert_eq!(below.to_string(), "s3://models/prefix/birds, 2026 #1/model.dml");
        let (parent, last) = below.split().unwrap();
        assert_eq!((parent.to_string().as_str(), last), ("s3://models/prefix/birds, 2026 #1", "model.dml"));
        for text in ["../other", "a//b", "a/../../b", ".", "a\u{0}b"] {
            assert!(url.join(text).is_err(), "{text:?}");
        }
        let bucket = S3Url::parse("s3://models").unwrap();
        assert!(bucket.split().is_none());
        assert_eq!(bucket.join("a").unwrap().to_string(), "s3://models/a");
        assert_eq!(bucket.join("a").unwrap().split(), Some((bucket, "a")));
    }
}
