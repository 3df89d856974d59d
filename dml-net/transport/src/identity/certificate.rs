//! The contents of a certificate: the names for which it is valid, and its lifetime.

use std::{
    fmt,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    str::FromStr,
    time::{Duration, SystemTime},
};

use serde::{Deserialize, Serialize};
use tokio_rustls::rustls::pki_types::{CertificateDer, DnsName};
use x509_cert::{
    der::Decode,
    ext::pkix::{SubjectAltName, name::GeneralName},
};

/// Certificates are backdated by one day to tolerate slow clocks.
pub(super) const BACKDATE: Duration = Duration::from_secs(24 * 3600);

pub(super) const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// The domain of the names that identify a node's role.
const ROLE_DOMAIN: &str = "dml.internal";

/// Maximum number of DNS names that can be added to a certificate.
const MAX_DNS_NAMES: usize = 100;

/// A name for which a node's certificate is valid: a DNS name, a wildcard such as `*.example.com`, or an IP address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SubjectName(String);

/// An invalid name or lifetime for a certificate.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum CertificateOptionError {
    /// The text is neither a DNS name nor an IP address.
    #[error(
        "'{0}' is not a valid name: use a host name such as dml.example.com or *.example.com (in Punycode, without a \
         scheme or a port), or an IP address"
    )]
    InvalidName(String),
    /// The name would let a node pose as one with another role.
    #[error("'{0}' is reserved: names in {ROLE_DOMAIN} identify the roles of nodes")]
    ReservedName(String),
    /// There are too many DNS names.
    #[error("a certificate can have at most {MAX_DNS_NAMES} DNS names: use a wildcard")]
    TooManyNames,
    /// The lifetime is out of range.
    #[error("a certificate's lifetime must be from 10s to 3650d")]
    Lifetime,
}

impl FromStr for SubjectName {
    type Err = CertificateOptionError;

    fn from_str(text: &str) -> Result<Self, CertificateOptionError> {
        if let Ok(address) = text.parse::<IpAddr>() {
            return Ok(address.into());
        }
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        // Browsers reject a wildcard for a top-level domain.
        let host = name.strip_prefix("*.").filter(|domain| domain.contains('.')).unwrap_or(&name);
        if host.ends_with('.') || DnsName::try_from(host).is_err() {
            return Err(CertificateOptionError::InvalidName(text.into()));
        }
        if format!(".{host}").ends_with(&format!(".{ROLE_DOMAIN}")) {
            return Err(CertificateOptionError::ReservedName(text.into()));
        }
        Ok(Self(name))
    }
}

impl TryFrom<String> for SubjectName {
    type Error = CertificateOptionError;

    fn try_from(text: String) -> Result<Self, CertificateOptionError> {
        text.parse()
    }
}

impl From<IpAddr> for SubjectName {
    fn from(address: IpAddr) -> Self {
        Self(address.to_string())
    }
}

impl From<SubjectName> for String {
    fn from(name: SubjectName) -> Self {
        name.0
    }
}

impl fmt::Display for SubjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl SubjectName {
    /// Returns the name as an IP address, or `None` if it is a DNS name.
    #[doc(hidden)]
    pub fn address(&self) -> Option<IpAddr> {
        self.0.parse().ok()
    }

    /// Returns true if a certificate with this name is valid for `other`.
    pub fn covers(&self, other: &Self) -> bool {
        let domain = other.0.split_once('.').map(|(_, domain)| domain);
        self == other || self.0.strip_prefix("*.").is_some_and(|wildcard| Some(wildcard) == domain)
    }
}

/// The choices for a new certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CertificateOptions {
    /// Names under which clients reach the node, in addition to `localhost` and its role.
    pub names: Vec<SubjectName>,
    /// Time until the certificate expires. The default is one year for a worker, because browsers reject server
    /// certificates that last much longer, and ten years otherwise.
    pub lifetime: Option<Duration>,
}

impl CertificateOptions {
    pub(super) const MAX_LIFETIME: Duration = YEAR.saturating_mul(10);
    const MIN_LIFETIME: Duration = Duration::from_secs(10);

    /// Creates options with these names and this lifetime.
    pub fn new(names: impl IntoIterator<Item = SubjectName>, lifetime: Option<Duration>) -> Self {
        Self { names: names.into_iter().collect(), lifetime }
    }

    /// Returns the options of the functions that take only addresses. Their callers may never renew the certificate.
    #[doc(hidden)]
    pub fn long_lived(addresses: &[IpAddr]) -> Self {
        Self::new(addresses.iter().copied().map(Into::into), Some(Self::MAX_LIFETIME))
    }

    /// Checks the number of names and the lifetime.
    pub fn check(&self) -> Result<(), CertificateOptionError> {
        if self.names.iter().filter(|name| name.address().is_none()).count() > MAX_DNS_NAMES {
            return Err(CertificateOptionError::TooManyNames);
        }
        match self.lifetime {
            Some(lifetime) if !(Self::MIN_LIFETIME..=Self::MAX_LIFETIME).contains(&lifetime) => {
                Err(CertificateOptionError::Lifetime)
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// The fields of an issued certificate that its renewal needs.
#[derive(Debug)]
pub(super) struct CertificateFields {
    pub(super) not_before: SystemTime,
    pub(super) not_after: SystemTime,
    /// All DNS names and addresses except the role's name.
    pub(super) names: Vec<SubjectName>,
    pub(super) public_key: Vec<u8>,
}

impl CertificateFields {
    pub(super) fn parse(certificate: &CertificateDer<'_>) -> Option<Self> {
        let fields = x509_cert::Certificate::from_der(certificate).ok()?.tbs_certificate;
        let (_, SubjectAltName(names)) = fields.get().ok()??;
        Some(Self {
            not_before: fields.validity.not_before.to_system_time(),
            not_after: fields.validity.not_after.to_system_time(),
            names: names.iter().filter_map(subject_name).collect(),
            public_key: fields.subject_public_key_info.subject_public_key.raw_bytes().into(),
        })
    }

    /// Returns the time from issue to expiry.
    pub(super) fn lifetime(&self) -> Duration {
        let lifetime = self.not_after.duration_since(self.not_before + BACKDATE).unwrap_or_default();
        lifetime.clamp(CertificateOptions::MIN_LIFETIME, CertificateOptions::MAX_LIFETIME)
    }

    /// Returns the options that give another certificate the same names and lifetime.
    pub(super) fn options(&self) -> CertificateOptions {
        CertificateOptions::new(self.names.clone(), Some(self.lifetime()))
    }
}

fn subject_name(name: &GeneralName) -> Option<SubjectName> {
    if let GeneralName::DnsName(name) = name {
        return name.as_str().parse().ok();
    }
    let GeneralName::IpAddress(octets) = name else { return None };
    let v4 = <[u8; 4]>::try_from(octets.as_bytes()).map(|octets| IpAddr::from(Ipv4Addr::from(octets)));
    let v6 = <[u8; 16]>::try_from(octets.as_bytes()).map(|octets| IpAddr::from(Ipv6Addr::from(octets)));
    v4.or(v6).ok().map(Into::into)
}
