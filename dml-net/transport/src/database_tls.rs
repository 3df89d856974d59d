//! TLS for database servers, whose certificates often break the rules of the web.
//!
//! With the operator's own roots, this also accepts what the databases' clients do: a certificate that is itself a
//! root, an X.509 version 1 certificate that a root has signed, and a host that only the common name gives.
//! webpki builds no path for the first two, so their dates and issuer are checked here. It verifies every signature.

#[cfg(test)]
mod tests;

use std::{io, sync::Arc, time::Duration};

use dml_net_protocol::compile_once;
use hyper::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use tokio::net::TcpStream;
use tokio_rustls::{
    TlsConnector,
    client::TlsStream,
    rustls::{
        CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
        client::{
            danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
            verify_server_cert_signed_by_trust_anchor, verify_server_name,
        },
        crypto::{self, WebPkiSupportedAlgorithms, ring},
        pki_types::{
            CertificateDer, ServerName, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer, UnixTime,
        },
        server::ParsedCertificate,
    },
};
use tower::Service;
use x509_cert::{
    Certificate, TbsCertificate, Version,
    der::{Decode, Encode, oid::db::rfc4519::COMMON_NAME},
    ext::pkix::{BasicConstraints, KeyUsage, NameConstraints, SubjectAltName},
};

use crate::external::{RootCertificates, tls_config};

/// The level of verification of a server's certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verification {
    /// No verification. The connection is only encrypted.
    None,
    /// Verifies the validity period and the chain.
    Chain,
    /// Also verifies the host name.
    Full,
}

/// The TLS settings of a database connection.
#[derive(Debug, Clone)]
pub struct DatabaseTls {
    /// The operator's own roots, or `None` for the system's.
    pub roots: Option<RootCertificates>,
    pub verification: Verification,
    /// Whether a server that offers no TLS is used without it.
    pub is_optional: bool,
}

#[compile_once]
impl DatabaseTls {
    /// Returns the roots, or none if nothing is verified.
    pub fn certificates(&self) -> io::Result<Vec<CertificateDer<'static>>> {
        if self.verification == Verification::None {
            return Ok(Vec::new());
        }
        let roots = self.roots.clone().unwrap_or_default();
        Ok(roots.certificates()?.to_vec())
    }

    /// Returns the settings for rustls.
    pub fn config(&self) -> io::Result<ClientConfig> {
        let certificates = self.certificates()?;
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(certificates.iter().cloned());
        let verifier = Verifier {
            store,
            own_roots: if self.roots.is_some() { certificates } else { Vec::new() },
            verification: self.verification,
            algorithms: ring::default_provider().signature_verification_algorithms,
        };
        let mut config = tls_config(None)?;
        config.dangerous().set_certificate_verifier(Arc::new(verifier));
        Ok(config)
    }

    /// Starts TLS on a connection to `host`.
    pub async fn secure(&self, host: &str, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let name = ServerName::try_from(host.to_string()).map_err(io::Error::other)?;
        let connector = TlsConnector::from(Arc::new(self.config()?));
        connector.connect(name, stream).await
    }
}

/// Opens a connection to `HOST:PORT` for [`DatabaseTls::secure`].
pub async fn connect_tcp(address: &str, keepalive: Duration) -> io::Result<TcpStream> {
    // Unlike tokio's sockets, this connector can set the keepalive time. It sends nothing.
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_keepalive(Some(keepalive));
    let uri: Uri = format!("tcp://{address}").parse().map_err(io::Error::other)?;
    Ok(connector.call(uri).await.map_err(io::Error::other)?.into_inner())
}

#[derive(Debug)]
struct Verifier {
    store: RootCertStore,
    /// Empty if `store` holds the system's roots.
    own_roots: Vec<CertificateDer<'static>>,
    verification: Verification,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn verify_chain(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.own_roots.iter().any(|root| root[..] == der[..])
            && let Ok(certificate) = Certificate::from_der(der)
        {
            return verify_validity(&certificate.tbs_certificate, now);
        }
        if let Some(certificate) = version_1(der) {
            let unconstrained = self.own_roots.iter().filter(|root| is_unconstrained(root));
            let mut roots = unconstrained.filter_map(|root| Certificate::from_der(root).ok());
            if !roots.any(|root| self.has_issued(&root.tbs_certificate, &certificate)) {
                return Err(CertificateError::UnknownIssuer.into());
            }
            return verify_validity(&certificate.tbs_certificate, now);
        }
        let parsed = ParsedCertificate::try_from(der)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.store,
            intermediates,
            now,
            self.algorithms.all,
        )
    }

    fn has_issued(&self, root: &TbsCertificate, certificate: &Certificate) -> bool {
        let Ok(message) = certificate.tbs_certificate.to_der() else { return false };
        root.subject == certificate.tbs_certificate.issuer
            && is_authority(root)
            && has_signed(root, self.algorithms.all, &message, certificate.signature.raw_bytes())
    }

    fn verify_name(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
    ) -> Result<(), Error> {
        // webpki applies name constraints only to alternative names, so a common name could evade them.
        if !self.own_roots.is_empty()
            && let Ok(certificate) = Certificate::from_der(der)
            && matches!(certificate.tbs_certificate.get::<SubjectAltName>(), Ok(None))
            && self.own_roots.iter().all(is_unconstrained)
            && intermediates.iter().all(is_unconstrained)
        {
            return match has_common_name(&certificate.tbs_certificate, &host.to_str()) {
                true => Ok(()),
                false => Err(CertificateError::NotValidForName.into()),
            };
        }
        verify_server_name(&ParsedCertificate::try_from(der)?, host)
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.verification != Verification::None {
            self.verify_chain(der, intermediates, now)?;
        }
        if self.verification == Verification::Full {
            self.verify_name(der, intermediates, host)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let Some(certificate) = version_1(der) else {
            return crypto::verify_tls12_signature(message, der, signed, &self.algorithms);
        };
        let is_valid = self.algorithms.mapping.iter().any(|&(scheme, algorithms)| {
            scheme == signed.scheme
                && has_signed(&certificate.tbs_certificate, algorithms, message, signed.signature())
        });
        is_valid.then(HandshakeSignatureValid::assertion).ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        der: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match version_1(der).and_then(|certificate| public_key(&certificate.tbs_certificate)) {
            Some(key) => crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms),
            None => crypto::verify_tls13_signature(message, der, signed, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

/// Parses a certificate of version 1, which `openssl x509 -req` may write and webpki cannot read.
fn version_1(der: &CertificateDer<'_>) -> Option<Certificate> {
    let certificate = Certificate::from_der(der).ok()?;
    let content = &certificate.tbs_certificate;
    // Version 1 has no extensions, so none would be checked.
    let is_version_1 = content.version == Version::V1 && content.extensions.is_none();
    is_version_1.then_some(certificate)
}

/// Returns `true` if a root may sign certificates (RFC 5280, section 6.1.4), which a server's own may not.
fn is_authority(root: &TbsCertificate) -> bool {
    let is_ca = match root.get::<BasicConstraints>() {
        Ok(Some((_, constraints))) => constraints.ca,
        Ok(None) => root.subject == root.issuer,
        Err(_) => false,
    };
    is_ca && root.get::<KeyUsage>().is_ok_and(|usage| usage.is_none_or(|(_, usage)| usage.key_cert_sign()))
}

fn public_key(certificate: &TbsCertificate) -> Option<SubjectPublicKeyInfoDer<'static>> {
    certificate.subject_public_key_info.to_der().ok().map(SubjectPublicKeyInfoDer::from)
}

fn has_signed(
    signer: &TbsCertificate,
    algorithms: &[&dyn SignatureVerificationAlgorithm],
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Some(der) = public_key(signer) else { return false };
    let Ok(key) = webpki::RawPublicKeyEntity::try_from(&der) else { return false };
    algorithms.iter().any(|algorithm| key.verify_signature(*algorithm, message, signature).is_ok())
}

fn verify_validity(certificate: &TbsCertificate, now: UnixTime) -> Result<(), Error> {
    if now.as_secs() < certificate.validity.not_before.to_unix_duration().as_secs() {
        return Err(CertificateError::NotValidYet.into());
    }
    if now.as_secs() > certificate.validity.not_after.to_unix_duration().as_secs() {
        return Err(CertificateError::Expired.into());
    }
    Ok(())
}

fn is_unconstrained(der: &CertificateDer<'_>) -> bool {
    let Ok(certificate) = Certificate::from_der(der) else { return false };
    matches!(certificate.tbs_certificate.get::<NameConstraints>(), Ok(None))
}

/// Returns `true` if the first common name is `host`. Wildcards do not count.
fn has_common_name(certificate: &TbsCertificate, host: &str) -> bool {
    let mut attributes = certificate.subject.0.iter().flat_map(|names| names.0.iter());
    let name = attributes.find(|attribute| attribute.oid == COMMON_NAME);
    name.is_some_and(|name| name.value.value().eq_ignore_ascii_case(host.as_bytes()))
}
