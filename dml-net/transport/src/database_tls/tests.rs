//! Handshakes in memory, with each kind of certificate and each version of TLS.

use rcgen::{CertificateParams, DnType, GeneralSubtree, IsCa, Issuer, KeyPair, SigningKey, date_time_ymd};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{
        ALL_VERSIONS, ServerConfig,
        pki_types::PrivateKeyDer,
        sign::{CertifiedKey, SingleCertAndKey},
    },
};
use x509_cert::der::asn1::BitString;

use super::*;

const HOST: &str = "db.example";

#[derive(Debug, Clone, Copy)]
enum Kind {
    SelfSigned,
    Version1,
    Version3,
}

const KINDS: [Kind; 3] = [Kind::SelfSigned, Kind::Version1, Kind::Version3];

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.is_ca = IsCa::ExplicitNoCa;
    params
}

fn authority() -> CertificateParams {
    let mut params = named("ca");
    params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params
}

/// A server's certificate and key, and the client's root.
struct Fixture {
    kind: Kind,
    certificate: Vec<u8>,
    key: KeyPair,
    root: Vec<u8>,
}

impl Fixture {
    fn new(kind: Kind, mut server: CertificateParams, issuer: CertificateParams) -> Self {
        let key = KeyPair::generate().unwrap();
        let root_key = KeyPair::generate().unwrap();
        let mut root = issuer.self_signed(&root_key).unwrap().der().to_vec();
        let signed = server.signed_by(&key, &Issuer::from_params(&issuer, &root_key)).unwrap();
        let certificate = match kind {
            Kind::SelfSigned => {
                server.is_ca = authority().is_ca;
                root = server.self_signed(&key).unwrap().der().to_vec();
                root.clone()
            }
            Kind::Version1 => {
                let mut parsed = Certificate::from_der(signed.der()).unwrap();
                parsed.tbs_certificate.version = Version::V1;
                parsed.tbs_certificate.extensions = None;
                let signature = root_key.sign(&parsed.tbs_certificate.to_der().unwrap()).unwrap();
                parsed.signature = BitString::from_bytes(&signature).unwrap();
                parsed.to_der().unwrap()
            }
            Kind::Version3 => signed.der().to_vec(),
        };
        Self { kind, certificate, key, root }
    }

    /// Asserts which of the verifications `None`, `Chain` and `Full` accept the server.
    async fn assert_accepted(&self, expected: [bool; 3]) {
        let roots =
            RootCertificates::from_pem(&pem::encode(&pem::Pem::new("CERTIFICATE", self.root.clone())));
        assert!(roots.is_some());
        let key =
            ring::sign::any_supported_type(&PrivateKeyDer::Pkcs8(self.key.serialize_der().into())).unwrap();
        let identity = CertifiedKey::new(vec![self.certificate.clone().into()], key);
        let resolver = Arc::new(SingleCertAndKey::from(identity));
        for &version in ALL_VERSIONS {
            let builder = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()));
            let builder = builder.with_protocol_versions(&[version]).unwrap().with_no_client_auth();
            let server = TlsAcceptor::from(Arc::new(builder.with_cert_resolver(resolver.clone())));
            let verifications = [Verification::None, Verification::Chain, Verification::Full];
            for (verification, is_accepted) in verifications.into_iter().zip(expected) {
                let tls = DatabaseTls { roots: roots.clone(), verification, is_optional: false };
                let client = TlsConnector::from(Arc::new(tls.config().unwrap()));
                let (near, far) = tokio::io::duplex(1 << 16);
                let name = ServerName::try_from(HOST).unwrap();
                let (connected, _) = tokio::join!(client.connect(name, near), server.accept(far));
                let error = connected.err();
                assert_eq!(
                    error.is_none(),
                    is_accepted,
                    "{:?} {version:?} {verification:?}: {error:?}",
                    self.kind
                );
            }
        }
    }
}

#[tokio::test]
async fn the_common_name_counts_only_without_alternative_names() {
    for kind in KINDS {
        Fixture::new(kind, named(HOST), authority()).assert_accepted([true; 3]).await;
        Fixture::new(kind, named("other"), authority()).assert_accepted([true, true, false]).await;
    }
    for kind in [Kind::SelfSigned, Kind::Version3] {
        for (common, alternative) in [(HOST, "other"), ("other", HOST)] {
            let mut server = named(common);
            server.subject_alt_names =
                CertificateParams::new([alternative.to_string()]).unwrap().subject_alt_names;
            Fixture::new(kind, server, authority()).assert_accepted([true, true, alternative == HOST]).await;
        }
    }
}

#[tokio::test]
async fn the_certificate_must_be_current() {
    for kind in KINDS {
        for year in [2000, 3000] {
            let mut server = named(HOST);
            server.not_before = date_time_ymd(year, 1, 1);
            server.not_after = date_time_ymd(year, 2, 1);
            Fixture::new(kind, server, authority()).assert_accepted([true, false, false]).await;
        }
    }
}

#[tokio::test]
async fn the_root_and_the_server_must_have_the_right_keys() {
    for kind in KINDS {
        let fixture = || Fixture::new(kind, named(HOST), authority());
        let other = fixture();
        let wrong_root = Fixture { root: other.root, ..fixture() };
        wrong_root.assert_accepted([true, false, false]).await;
        let wrong_key = Fixture { key: other.key, ..fixture() };
        wrong_key.assert_accepted([false; 3]).await;
    }
}

#[tokio::test]
async fn the_limits_of_a_root_apply() {
    Fixture::new(Kind::Version1, named(HOST), named("server")).assert_accepted([true, false, false]).await;

    let mut constrained = authority();
    constrained.name_constraints = Some(rcgen::NameConstraints {
        permitted_subtrees: vec![GeneralSubtree::DnsName("other.example".into())],
        excluded_subtrees: Vec::new(),
    });
    Fixture::new(Kind::Version1, named(HOST), constrained.clone())
        .assert_accepted([true, false, false])
        .await;
    Fixture::new(Kind::Version3, named(HOST), constrained).assert_accepted([true, true, false]).await;
}
