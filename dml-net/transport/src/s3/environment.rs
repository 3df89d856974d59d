//! Looks up AWS settings in the environment variables and then in the selected profile, and validates them.

use std::path::PathBuf;

use hyper::Uri;

use super::{
    error::{S3ConfigError, is_region},
    profiles::{Profiles, read_file},
};
use crate::{
    external::{Network, RootCertificates},
    proxy::Proxies,
};

pub(super) const DEFAULT_REGION: &str = "us-east-1";

/// Returns the URL of an Amazon service in a region.
pub(super) fn amazon_endpoint(service: &str, region: &str) -> String {
    let domain = if region.starts_with("cn-") { "amazonaws.com.cn" } else { "amazonaws.com" };
    format!("https://{service}.{region}.{domain}")
}

/// A value, and its origin for error messages.
pub(super) struct Setting {
    pub(super) origin: String,
    pub(super) value: String,
}

impl Setting {
    /// Returns a value that is sent in an HTTP header. The error omits the value, which may be a secret.
    pub(super) fn token(self) -> Result<String, S3ConfigError> {
        if self.value.chars().all(|c| c.is_ascii_graphic()) {
            return Ok(self.value);
        }
        Err(S3ConfigError::new(format!("{} contains an invalid character", self.origin))
            .with_hint("check it for line breaks and spaces"))
    }

    /// Returns an HTTP or HTTPS URL without a query or trailing slashes.
    pub(super) fn endpoint(self) -> Result<String, S3ConfigError> {
        if self.value.contains('@') {
            return Err(S3ConfigError::new(format!(
                "{} must not contain a user name or password",
                self.origin
            ))
            .with_hint("set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY instead"));
        }
        let address = self.value.trim_end_matches('/');
        // The request is built by one parser and signed by the other.
        let is_valid =
            address.parse::<Uri>().is_ok_and(|uri| matches!(uri.scheme_str(), Some("http" | "https")))
                && url::Url::parse(address).is_ok()
                && !address.contains(['?', '#']);
        match is_valid {
            true => Ok(address.into()),
            false => Err(self.invalid("endpoint URL").with_hint("expected https://HOST or http://HOST:PORT")),
        }
    }

    pub(super) fn positive_integer(self) -> Result<u32, S3ConfigError> {
        self.value.parse().ok().filter(|number| *number > 0).ok_or_else(|| self.invalid("positive integer"))
    }

    /// Returns `true` for the word `yes` and `false` for the word `no`, in any case.
    pub(super) fn either(self, yes: &str, no: &str) -> Result<bool, S3ConfigError> {
        match self.value.to_ascii_lowercase() {
            value if value == yes || value == no => Ok(value == yes),
            _ => Err(self.invalid("value").with_hint(format!("expected {yes} or {no}"))),
        }
    }

    pub(super) fn invalid(&self, kind: &str) -> S3ConfigError {
        S3ConfigError::new(format!("{} is '{}', which is not a valid {kind}", self.origin, self.value))
    }
}

/// The environment variables and the shared configuration files.
pub(super) struct Environment<'a> {
    variables: &'a dyn Fn(&str) -> Option<String>,
    pub(super) profiles: Profiles,
}

impl<'a> Environment<'a> {
    pub(super) fn load(variables: &'a dyn Fn(&str) -> Option<String>) -> Result<Self, S3ConfigError> {
        let mut environment = Self { variables, profiles: Profiles::default() };
        let file = |variable: &str, default: &str| {
            environment.path(&environment.variable(variable).map_or(default.into(), |path| path.value))
        };
        let config = file("AWS_CONFIG_FILE", "~/.aws/config");
        let credentials = file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials");
        environment.profiles = Profiles::load(config.as_deref(), credentials.as_deref())?;
        Ok(environment)
    }

    /// Expands a leading `~`. Returns `None` if that needs a home directory and there is none.
    fn path(&self, text: &str) -> Option<PathBuf> {
        let Some(rest) = text.strip_prefix("~/") else { return Some(text.into()) };
        let home = self.variable("HOME").or_else(|| self.variable("USERPROFILE"))?;
        Some(PathBuf::from(home.value).join(rest))
    }

    /// Returns an environment variable. An empty value counts as unset.
    pub(super) fn variable(&self, name: &str) -> Option<Setting> {
        let value = (self.variables)(name)?.trim().to_string();
        (!value.is_empty()).then(|| Setting { origin: name.into(), value })
    }

    /// Returns `true` if an environment variable is `true`.
    pub(super) fn flag(&self, name: &str) -> Result<bool, S3ConfigError> {
        self.variable(name).map_or(Ok(false), |flag| flag.either("true", "false"))
    }

    /// Returns the variable that selects a profile, if one does.
    pub(super) fn selected_profile(&self) -> Option<Setting> {
        self.variable("AWS_PROFILE").or_else(|| self.variable("AWS_DEFAULT_PROFILE"))
    }

    pub(super) fn profile_name(&self) -> String {
        self.selected_profile().map_or_else(|| "default".into(), |name| name.value)
    }

    pub(super) fn in_profile(&self, profile: &str, key: &str) -> Option<Setting> {
        let value = self.profiles.get(&format!("profile {profile}"), key)?.into();
        Some(Setting { origin: format!("{key} in the profile '{profile}'"), value })
    }

    /// Returns the first of `variables` that is set, or else `key` in the selected profile.
    pub(super) fn setting(&self, variables: &[&str], key: &str) -> Option<Setting> {
        let variable = variables.iter().find_map(|name| self.variable(name));
        variable.or_else(|| self.in_profile(&self.profile_name(), key))
    }

    pub(super) fn region(&self) -> Result<String, S3ConfigError> {
        match self.setting(&["AWS_REGION", "AWS_DEFAULT_REGION"], "region") {
            Some(region) if is_region(&region.value) => Ok(region.value),
            Some(region) => Err(region.invalid("region").with_hint("expected a name such as eu-west-1")),
            None => Ok(DEFAULT_REGION.into()),
        }
    }

    /// Returns the endpoint of the service `s3` or `sts`. A setting for that service wins over one for all services.
    pub(super) fn endpoint(&self, service: &str) -> Result<String, S3ConfigError> {
        let specific = format!("AWS_ENDPOINT_URL_{}", service.to_ascii_uppercase());
        let variable = [specific.as_str(), "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]
            .into_iter()
            .find_map(|name| self.variable(name));
        let in_services = || {
            let section = format!("services {}", self.setting(&[], "services")?.value);
            let value = self.profiles.get(&section, &format!("{service}.endpoint_url"))?.into();
            Some(Setting { origin: format!("endpoint_url in [{section}]"), value })
        };
        match variable.or_else(in_services).or_else(|| self.setting(&[], "endpoint_url")) {
            Some(endpoint) => endpoint.endpoint(),
            None => Ok(amazon_endpoint(service, &self.region()?)),
        }
    }

    pub(super) fn network(&self) -> Result<Network, S3ConfigError> {
        let proxies = Proxies::from_variables(self.variables).map_err(S3ConfigError::new)?;
        let Some(bundle) = self.setting(&["AWS_CA_BUNDLE"], "ca_bundle") else {
            return Ok(Network { roots: RootCertificates::default(), proxies });
        };
        let invalid = |why: String| S3ConfigError::new(format!("{}: {why}", bundle.origin));
        let path = self.path(&bundle.value).ok_or_else(|| invalid("HOME is not set".into()))?;
        let roots = RootCertificates::from_pem(&read_file(&path).map_err(invalid)?);
        let roots =
            roots.ok_or_else(|| invalid(format!("{} holds no valid PEM certificates", path.display())))?;
        Ok(Network { roots, proxies })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_are_found_in_the_home_directory_of_windows() {
        let home = tempfile::tempdir().unwrap();
        std::fs::create_dir(home.path().join(".aws")).unwrap();
        std::fs::write(home.path().join(".aws/config"), "[default]\r\nregion = eu-west-3\r\n").unwrap();
        let variables = |name: &str| (name == "USERPROFILE").then(|| home.path().display().to_string());
        assert_eq!(Environment::load(&variables).unwrap().region().unwrap(), "eu-west-3");
    }
}
