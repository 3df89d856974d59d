//! Parses the connections file, and collects its secrets. The scheme of a connection's `url` decides its kind.

use std::{collections::BTreeMap, path::Path, sync::Arc};

use base64::prelude::{BASE64_STANDARD, Engine};
use dml_net_transport::s3::{S3Settings, is_bucket_name};
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use toml::{Table, Value};
use url::Url;

use super::{
    Bucket, Connection, Connections, Database, Dialect, Service, Target,
    database_url::Parameters,
    fields::Fields,
    redact::Redactor,
    relative_path::{check_path, decode},
};

/// Maximum number of connections. A worker advertises each of them to the scheduler.
const MAX_CONNECTIONS: usize = 100;

const MAX_NAME_BYTES: usize = 64;

/// Length from which a part of an HTTP connection's URL counts as a secret, like the last segment of a webhook.
const MIN_URL_SECRET_BYTES: usize = 16;

/// Parts of the names of headers and query parameters whose values are secrets.
const SECRET_NAMES: [&str; 7] = ["auth", "cookie", "key", "pass", "secret", "sig", "token"];

/// The worker's AWS variables that also apply to a bucket with its own keys.
const SHARED_VARIABLES: [&str; 3] = ["AWS_CA_BUNDLE", "AWS_MAX_ATTEMPTS", "AWS_REQUEST_CHECKSUM_CALCULATION"];

const URL_FORMS: &str = "postgres://USER@HOST/DATABASE, mysql://USER@HOST/DATABASE, s3://BUCKET/PREFIX or \
                         https://HOST/PATH";

pub(super) fn parse(toml: &str, directory: &Path) -> Result<Connections, String> {
    // The error's `Display` quotes the line, which may hold a secret.
    let tables = toml.parse::<Table>().map_err(|error| {
        let before = error.span().and_then(|span| toml.get(..span.start)).unwrap_or_default();
        format!("line {}: {}", before.matches('\n').count() + 1, error.message())
    })?;
    if tables.len() > MAX_CONNECTIONS {
        return Err(format!(
            "there are {} connections, but at most {MAX_CONNECTIONS} are allowed",
            tables.len()
        ));
    }
    let mut secrets = Vec::new();
    let mut by_name = BTreeMap::new();
    for (name, table) in tables {
        let connection = connection(&name, table, directory, &mut secrets);
        by_name.insert(name.clone(), connection.map_err(|why| format!("connection '{name}': {why}"))?);
    }
    Ok(Connections { by_name: Arc::new(by_name), redactor: Arc::new(Redactor::new(&secrets)) })
}

fn connection(
    name: &str,
    table: Value,
    directory: &Path,
    secrets: &mut Vec<String>,
) -> Result<Connection, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.chars().all(is_allowed) {
        return Err(format!("a name must have 1 to {MAX_NAME_BYTES} letters, digits, '-', '_' and '.'"));
    }
    let Value::Table(table) = table else { return Err(format!("expected a table: [{name}]")) };
    let mut fields = Fields::new(table, directory);
    let text = fields.text("url")?.ok_or_else(|| format!("url is missing: set it to {URL_FORMS}"))?;
    let target = target(text.trim(), &mut fields, secrets)?;
    let owners = fields.take("owners").map(Value::try_into::<Vec<String>>).transpose();
    let owners = owners.map_err(|_| "owners must be a list of strings")?;
    fields.finish()?;
    Ok(Connection { name: name.into(), target, owners })
}

fn target(text: &str, fields: &mut Fields<'_>, secrets: &mut Vec<String>) -> Result<Target, String> {
    let invalid =
        || format!("url is not valid: expected {URL_FORMS}, with special characters percent-encoded");
    if let Some((scheme, rest)) = text.split_once("://")
        && let Some(dialect) = Dialect::of_scheme(scheme)
    {
        let parameters = Parameters::parse(rest).ok_or_else(invalid)?;
        return Database::parse(dialect, parameters, fields, secrets).map(Target::Database);
    }
    let url =
        Url::parse(text).ok().filter(|url| url.has_host() && url.fragment().is_none()).ok_or_else(invalid)?;
    match url.scheme() {
        "s3" => bucket(&url, fields, secrets).map(Target::Bucket),
        "http" | "https" => service(url, fields, secrets).map(Target::Service),
        _ => Err(format!("url has an unknown scheme: expected {URL_FORMS}")),
    }
}

fn bucket(url: &Url, fields: &mut Fields<'_>, secrets: &mut Vec<String>) -> Result<Bucket, String> {
    let name = url.host_str().unwrap_or_default();
    let prefix = url.path().trim_matches('/');
    if url.authority() != name
        || url.query().is_some()
        || !is_bucket_name(name)
        || check_path(prefix).is_err()
    {
        return Err("url must be s3://BUCKET or s3://BUCKET/PREFIX; set the server with endpoint".into());
    }
    let key = fields.token("access_key_id")?;
    let secret = fields.token("secret_access_key")?;
    let token = fields.token("session_token")?;
    let profile = fields.text("profile")?;
    secrets.extend([&key, &secret, &token].into_iter().flatten().cloned());
    match (&key, &secret, &token, &profile) {
        (Some(_), Some(_), _, None) | (None, None, None, _) => {}
        (.., Some(_)) => return Err("set either profile, or access_key_id and secret_access_key".into()),
        (None, ..) => return Err("access_key_id is missing".into()),
        (Some(_), None, ..) => return Err("secret_access_key is missing".into()),
    }
    let region = fields.token("region")?;
    if region
        .as_ref()
        .is_some_and(|region| !region.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c)))
    {
        return Err("region must consist of letters, digits and hyphens, such as eu-west-1".into());
    }
    let endpoint = fields.token("endpoint")?.map(|endpoint| endpoint.trim_end_matches('/').to_string());
    let is_valid = |endpoint: &String| {
        let has_scheme = endpoint.starts_with("http://") || endpoint.starts_with("https://");
        has_scheme && !endpoint.contains(['@', '?', '#']) && endpoint.parse::<hyper::Uri>().is_ok()
    };
    if !endpoint.as_ref().is_none_or(is_valid) {
        return Err("endpoint must be https://HOST or http://HOST:PORT".into());
    }
    // With keys, the table describes the whole connection. Without, the worker's AWS settings fill in the rest.
    let inherited = |name: &str| {
        let is_shared = SHARED_VARIABLES.contains(&name) || name.to_ascii_uppercase().ends_with("_PROXY");
        std::env::var(name).ok().filter(|_| key.is_none() || is_shared)
    };
    let settings = S3Settings::from_variables(|name| match name {
        "AWS_ACCESS_KEY_ID" if key.is_some() || profile.is_some() => key.clone(),
        "AWS_SECRET_ACCESS_KEY" if key.is_some() || profile.is_some() => secret.clone(),
        "AWS_SESSION_TOKEN" if key.is_some() => token.clone(),
        "AWS_WEB_IDENTITY_TOKEN_FILE" if profile.is_some() => None,
        "AWS_PROFILE" if profile.is_some() => profile.clone(),
        "AWS_REGION" if region.is_some() => region.clone(),
        "AWS_ENDPOINT_URL_S3" if endpoint.is_some() => endpoint.clone(),
        _ => inherited(name),
    });
    let mut settings = settings.map_err(|error| match error.hint() {
        Some(hint) => format!("{error}: {hint}"),
        None => error.to_string(),
    })?;
    if let Some(roots) = fields.ca_file()? {
        settings = settings.with_roots(roots);
    }
    let conditional_writes = fields.flag("conditional_writes")?.unwrap_or(true);
    Ok(Bucket { name: name.into(), prefix: decode(prefix), settings, conditional_writes })
}

fn service(mut url: Url, fields: &mut Fields<'_>, secrets: &mut Vec<String>) -> Result<Service, String> {
    let user = fields.text("user")?.or_else(|| Some(decode(url.username())).filter(|user| !user.is_empty()));
    let password = fields.text("password")?.or_else(|| url.password().map(decode));
    secrets.extend(password.clone());
    // Both succeed, because the URL has a host.
    let _ = url.set_password(None);
    let _ = url.set_username("");
    secrets.extend(url_secrets(&url));

    let authorization = match (fields.token("token")?, user, password) {
        (None, None, None) => None,
        (Some(token), None, None) => Some(("Bearer", token)),
        (None, Some(user), password) => {
            // Some services take their API key as the user.
            secrets.extend(password.is_none().then(|| user.clone()));
            Some(("Basic", BASE64_STANDARD.encode(format!("{user}:{}", password.unwrap_or_default()))))
        }
        _ => return Err("set either token, or user and password".into()),
    };
    let mut headers = HeaderMap::new();
    if let Some((scheme, credential)) = authorization {
        headers.insert(header::AUTHORIZATION, header_value("token", &format!("{scheme} {credential}"))?);
        secrets.push(credential);
    }
    let configured = fields.take("headers").unwrap_or_else(|| Table::new().into());
    for (name, value) in configured.as_table().ok_or("headers must be a table")? {
        let field = format!("headers.{name}");
        let text = fields.resolve(&field, value)?;
        let parsed = HeaderName::try_from(name).map_err(|_| format!("{field} is not a valid header name"))?;
        if headers.insert(parsed, header_value(&field, &text)?).is_some() {
            return Err(format!("{field} is set twice"));
        }
        if !value.is_str() || is_secret_name(name) {
            // In `Token abc`, the last word is the secret.
            secrets.extend(text.rsplit(' ').next().map(String::from));
            secrets.push(text);
        }
    }
    Ok(Service { base: url, headers, roots: fields.ca_file()?.unwrap_or_default() })
}

fn header_value(field: &str, text: &str) -> Result<HeaderValue, String> {
    let mut value = HeaderValue::try_from(text)
        .map_err(|_| format!("{field} has an invalid character: check it for line breaks"))?;
    value.set_sensitive(true);
    Ok(value)
}

fn is_secret_name(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    SECRET_NAMES.iter().any(|part| name.contains(part))
}

/// Returns the parts of a service's URL that may be secrets.
fn url_secrets(url: &Url) -> Vec<String> {
    let path = url.path().trim_matches('/');
    let parts = path.split('/').chain([path]).filter(|part| part.len() >= MIN_URL_SECRET_BYTES);
    let values =
        url.query_pairs().filter(|(name, value)| is_secret_name(name) || value.len() >= MIN_URL_SECRET_BYTES);
    parts.map(decode).chain(values.map(|(_, value)| value.into_owned())).collect()
}
