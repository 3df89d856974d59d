//! TLS settings and HTTP clients for servers outside the cluster.

use std::{
    error::Error,
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use hyper::body::Body;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto::ring, pki_types::CertificateDer};

use crate::discovery::dns::Resolver;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the response headers and for each chunk of the body.
pub(crate) const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Slowest tolerated upload rate, in bytes per second. It extends the timeout for large requests.
const MIN_UPLOAD_RATE: u64 = 100_000;

/// An HTTP client that follows no redirects and uses no proxy.
pub(crate) type ExternalClient<B> = Client<HttpsConnector<HttpConnector<Resolver>>, B>;

/// The authorities that may sign a server's certificate. The default is the system's, or those in `SSL_CERT_FILE`.
#[derive(Debug, Clone, Default)]
pub(crate) struct RootCertificates(Option<Vec<CertificateDer<'static>>>);

impl RootCertificates {
    /// Parses PEM text. Returns `None` if it has no certificates or an invalid one.
    pub(crate) fn from_pem(text: &str) -> Option<Self> {
        let blocks = pem::parse_many(text).ok()?.into_iter().filter(|block| block.tag() == "CERTIFICATE");
        let certificates: Vec<_> = blocks.map(|block| block.into_contents().into()).collect();
        (!certificates.is_empty() && certificates.iter().all(is_usable)).then_some(Self(Some(certificates)))
    }

    /// Returns the certificates. Fails if the system has none.
    pub(crate) fn certificates(&self) -> io::Result<&[CertificateDer<'static>]> {
        static SYSTEM: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
        let load = || rustls_native_certs::load_native_certs().certs.into_iter().filter(is_usable).collect();
        match self.0.as_ref().unwrap_or_else(|| SYSTEM.get_or_init(load)).as_slice() {
            [] => Err(io::Error::new(io::ErrorKind::NotFound, "the system has no root certificates")),
            certificates => Ok(certificates),
        }
    }
}

fn is_usable(certificate: &CertificateDer<'_>) -> bool {
    webpki::anchor_from_trusted_cert(certificate).is_ok()
}

/// Returns settings that verify a server's certificate and its name. Without `roots`, they accept no server.
pub(crate) fn tls_config(roots: Option<&RootCertificates>) -> io::Result<ClientConfig> {
    let certificates = roots.map(RootCertificates::certificates).transpose()?.unwrap_or_default();
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates.iter().cloned());
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(store).with_no_client_auth())
}

/// Creates a client for the scheme of `url`. A client for HTTPS never falls back to plain text.
pub(crate) fn client<B>(url: &str, roots: &RootCertificates) -> io::Result<ExternalClient<B>>
where
    B: Body<Data: Send> + Send,
{
    let mut tcp = HttpConnector::new_with_resolver(Resolver);
    tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
    tcp.set_nodelay(true);
    tcp.enforce_http(false);
    let builder = match url.starts_with("https://") {
        true => HttpsConnectorBuilder::new().with_tls_config(tls_config(Some(roots))?).https_only(),
        false => HttpsConnectorBuilder::new().with_tls_config(tls_config(None)?).https_or_http(),
    };
    Ok(Client::builder(TokioExecutor::new()).build(builder.enable_http1().wrap_connector(tcp)))
}

/// Returns the time to wait for the response headers to a request with a body of this size.
pub(crate) fn response_timeout(request_bytes: u64) -> Duration {
    READ_TIMEOUT + Duration::from_secs(request_bytes / MIN_UPLOAD_RATE)
}

/// Returns the message of the root cause. The outer errors only describe where it was detected.
pub(crate) fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
