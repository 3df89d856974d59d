//! Reads the object store's endpoint and credentials from the standard AWS environment variables.

use dml_net::transport::s3::S3Settings;
use hyper::Uri;

use crate::error::CliError;

const KEY: &str = "AWS_ACCESS_KEY_ID";
const SECRET: &str = "AWS_SECRET_ACCESS_KEY";
const TOKEN: &str = "AWS_SESSION_TOKEN";
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const REGIONS: [&str; 2] = ["AWS_REGION", "AWS_DEFAULT_REGION"];

/// Reads the settings through `variable`. An empty value counts as unset.
pub(super) fn read(variable: impl Fn(&str) -> Option<String>) -> Result<S3Settings, CliError> {
    let variable = |name: &'static str| {
        let value = variable(name).map(|value| value.trim().to_string()).filter(|value| !value.is_empty());
        // Values must be valid in HTTP headers. The error omits the value, which may be a secret.
        match value.as_ref().is_none_or(|value| value.chars().all(|c| c.is_ascii_graphic())) {
            true => Ok(value.map(|value| (name, value))),
            false => Err(CliError::usage(format!("{name} contains an invalid character"))
                .hint("check it for line breaks and spaces")),
        }
    };
    let first = |names: &[&'static str]| -> Result<_, CliError> {
        for name in names {
            if let Some(found) = variable(name)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    };
    let (key, secret) = match (variable(KEY)?, variable(SECRET)?) {
        (Some((_, key)), Some((_, secret))) => (key, secret),
        (key, secret) => {
            let missing = [key.is_none().then_some(KEY), secret.is_none().then_some(SECRET)];
            let missing = missing.into_iter().flatten().collect::<Vec<_>>().join(" and ");
            return Err(CliError::usage(format!("no credentials for the object store: set {missing}")).hint(
                format!(
                    "also set {TOKEN} for temporary credentials, and AWS_ENDPOINT_URL for a custom endpoint"
                ),
            ));
        }
    };
    let endpoint = match first(&ENDPOINTS)? {
        Some((name, endpoint)) => Some(validate_endpoint(name, &endpoint)?),
        None => None,
    };
    let token = variable(TOKEN)?.map(|(_, token)| token);
    let region = first(&REGIONS)?.map(|(_, region)| region);
    Ok(S3Settings::new(key, secret, token, region, endpoint))
}

/// Validates an endpoint URL and removes trailing slashes.
fn validate_endpoint(name: &str, endpoint: &str) -> Result<String, CliError> {
    if endpoint.contains('@') {
        let error = CliError::usage(format!("{name} must not contain a user name or password"));
        return Err(error.hint(format!("set {KEY} and {SECRET} instead")));
    }
    let invalid = || {
        CliError::usage(format!("{name} is '{endpoint}', which is not a valid endpoint URL"))
            .hint("expected https://HOST or http://HOST:PORT")
    };
    let address = endpoint.trim_end_matches('/');
    let uri: Uri = address.parse().map_err(|_| invalid())?;
    let is_http = matches!(uri.scheme_str(), Some("http" | "https")) && uri.query().is_none();
    let has_host = uri.host().is_some_and(|host| !host.is_empty());
    (is_http && has_host && !address.contains('#')).then(|| address.to_string()).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn read(variables: &[(&str, &str)]) -> Result<S3Settings, CliError> {
        let known: BTreeMap<&str, &str> = variables.iter().copied().collect();
        super::read(|name| known.get(name).map(ToString::to_string))
    }

    const KEYS: [(&str, &str); 2] = [(KEY, "AKIAEXAMPLE"), (SECRET, "hunter2/+=")];

    #[test]
    fn reads_the_standard_aws_variables() {
        let minimal = read(&KEYS).map_err(|error| error.message().to_string()).unwrap();
        assert_eq!((minimal.key.as_str(), minimal.secret.as_str()), ("AKIAEXAMPLE", "hunter2/+="));
        assert_eq!((minimal.region.as_str(), minimal.token), ("us-east-1", None));
        assert_eq!(minimal.endpoint, "https://s3.us-east-1.amazonaws.com");
        let more = [
            ("AWS_DEFAULT_REGION", "sa-east-1"),
            ("AWS_REGION", "eu-west-3\n"),
            ("AWS_ENDPOINT", "http://other:1"),
            ("AWS_ENDPOINT_URL", "http://127.0.0.1:9000/"),
            ("AWS_ENDPOINT_URL_S3", " "),
            (TOKEN, "for-a-time"),
        ];
        let full =
            read(&[&KEYS[..], &more[..]].concat()).map_err(|error| error.message().to_string()).unwrap();
        assert_eq!((full.region.as_str(), full.token.as_deref()), ("eu-west-3", Some("for-a-time")));
        assert_eq!(full.endpoint, "http://127.0.0.1:9000");
    }

    #[test]
    fn errors_name_the_variable_without_leaking_secrets() {
        let with = |name, value| [KEYS[0], KEYS[1], (name, value)];
        for (variables, expected) in [
            (&[][..], "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
            (&[(KEY, "a"), (SECRET, "")], "set AWS_SECRET_ACCESS_KEY"),
            (&[(SECRET, "hunter2")], "set AWS_ACCESS_KEY_ID"),
            (
                &[(KEY, "a"), (SECRET, "hunter2\nhunter2")],
                "AWS_SECRET_ACCESS_KEY contains an invalid character",
            ),
            (&with(TOKEN, "hunter2 hunter2"), "AWS_SESSION_TOKEN contains an invalid character"),
            (&with("AWS_REGION", "é"), "AWS_REGION contains an invalid character"),
            (&with("AWS_ENDPOINT_URL", "127.0.0.1:9000"), "not a valid endpoint URL"),
            (&with("AWS_ENDPOINT_URL", "s3://models"), "not a valid endpoint URL"),
            (&with("AWS_ENDPOINT_URL", "http:///models"), "not a valid endpoint URL"),
            (&with("AWS_ENDPOINT_URL", "http://store?x=1"), "not a valid endpoint URL"),
            (&with("AWS_ENDPOINT_URL", "http://a:hunter2@store"), "a user name or password"),
        ] {
            let Err(error) = read(variables) else { panic!("{expected}: accepted") };
            assert!(error.message().contains(expected), "{expected}: {}", error.message());
            assert!(!format!("{error:?}").contains("hunter2"), "{error:?}");
        }
    }
}
