//! The cluster's certificate authority, which issues certificates.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, PublicKeyData, SanType, SignatureAlgorithm,
};
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use super::{Identity, IdentityError, Principal, name};
use crate::{protocol::view::Role, transport::handshake::ClusterId};

/// Certificates are backdated by one day to tolerate slow clocks.
const BACKDATE: Duration = Duration::from_secs(24 * 3600);

const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

/// Validity of the CA certificate and of the certificates that it issues, in years.
const CA_VALIDITY_YEARS: u32 = 30;
const LEAF_VALIDITY_YEARS: u32 = 10;

/// A cluster's CA certificate and private key. Its holder can impersonate any node or administrator.
pub struct ClusterKey {
    ca: CertificateDer<'static>,
    key: KeyPair,
}

impl ClusterKey {
    /// Generates the key and the CA certificate of a new cluster.
    pub fn generate() -> Result<Self, IdentityError> {
        let key = KeyPair::generate()?;
        let ca = params(CA_VALIDITY_YEARS).self_signed(&key)?.der().clone();
        Ok(Self { ca, key })
    }

    pub(super) fn new(
        ca: CertificateDer<'static>,
        key: &PrivatePkcs8KeyDer<'_>,
    ) -> Result<Self, IdentityError> {
        Ok(Self { ca, key: KeyPair::try_from(key)? })
    }

    /// Returns the ID of the cluster.
    pub fn cluster(&self) -> ClusterId {
        ClusterId::of_certificate(&self.ca)
    }

    /// Returns the CA certificate and the private key in PEM format. Keep the result secret.
    pub fn to_pem(&self) -> String {
        self.certificate_pem() + &pem_section("PRIVATE KEY", self.key.serialized_der())
    }

    /// Returns the CA certificate in PEM format. It is public.
    pub fn certificate_pem(&self) -> String {
        pem_section("CERTIFICATE", &self.ca)
    }

    /// Generates a key and issues a certificate for `principal`. A node's certificate is also valid for
    /// `addresses` and the loopback addresses, for clients that verify them.
    pub fn certify(&self, principal: Principal, addresses: &[IpAddr]) -> Result<Identity, IdentityError> {
        let key = KeyPair::generate()?;
        let certificate = self.sign(principal, &key, addresses)?;
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        Identity::new(certificate, self.ca.clone(), key)
    }

    /// Issues a certificate for a public key, which is an uncompressed P-256 point. Returns it with the CA
    /// certificate in PEM format.
    pub(crate) fn certify_key(
        &self,
        principal: Principal,
        key: &[u8],
        addresses: &[IpAddr],
    ) -> Result<String, IdentityError> {
        let certificate = self.sign(principal, &RawPublicKey(key), addresses)?;
        Ok(pem_section("CERTIFICATE", &certificate) + &self.certificate_pem())
    }

    fn sign(
        &self,
        principal: Principal,
        key: &impl PublicKeyData,
        addresses: &[IpAddr],
    ) -> Result<CertificateDer<'static>, IdentityError> {
        let mut params = params(LEAF_VALIDITY_YEARS);
        params.is_ca = IsCa::ExplicitNoCa;
        params.distinguished_name = common_name(&principal.to_string());
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.subject_alt_names = vec![SanType::URI(principal.to_string().try_into()?)];
        params.use_authority_key_identifier_extension = true;
        let role = match principal {
            Principal::Db(_) => Some(Role::Db),
            Principal::Worker(_) => Some(Role::Worker),
            Principal::Admin(_) => None,
        };
        if let Some(role) = role {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            // The first label is the service name in Docker and Kubernetes.
            let service = name(role).split('.').next().unwrap_or_default();
            for name in [name(role), service, "localhost"] {
                params.subject_alt_names.push(SanType::DnsName(name.try_into()?));
            }
            let loopback = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
            params
                .subject_alt_names
                .extend(loopback.iter().chain(addresses).map(|ip| SanType::IpAddress(*ip)));
        }
        let issuer = Issuer::new(self::params(CA_VALIDITY_YEARS), &self.key);
        Ok(params.signed_by(key, &issuer)?.der().clone())
    }
}

/// A P-256 public key received from a joining machine.
struct RawPublicKey<'a>(&'a [u8]);

impl PublicKeyData for RawPublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}

/// Returns the parameters of a CA certificate that is valid for `years`.
fn params(years: u32) -> CertificateParams {
    let now = SystemTime::now();
    let mut params = CertificateParams::default();
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + YEAR * years).into();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.distinguished_name = common_name("DML cluster");
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    params
}

fn common_name(name: &str) -> DistinguishedName {
    let mut common_name = DistinguishedName::new();
    common_name.push(DnType::CommonName, name);
    common_name
}

/// Encodes DER bytes as a PEM section (RFC 7468).
pub(super) fn pem_section(label: &str, der: &[u8]) -> String {
    let lines = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(label, der), lines)
}
