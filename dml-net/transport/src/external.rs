//! TLS settings and HTTP clients for servers outside the cluster.

use std::{
    error::Error,
    fmt,
    fs::File,
    io::{self, Read},
    path::Path,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use dml_net_protocol::random::random;
use futures_util::{
    StreamExt,
    stream::{self, BoxStream},
};
use http_body_util::BodyExt;
use hyper::{
    HeaderMap, Response,
    body::{Body, Incoming},
    header,
};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use tokio::time::timeout;
use tokio_rustls::rustls::{ClientConfig, RootCertStore, crypto::ring, pki_types::CertificateDer};

use crate::{
    discovery::dns::Resolver,
    proxy::{Proxies, ProxyConnector},
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for the response headers and for each chunk of the body.
pub const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Slowest tolerated upload rate, in bytes per second. It extends the timeout for large requests.
const MIN_UPLOAD_RATE: u64 = 100_000;

/// Maximum delay before a request is repeated.
const MAX_BACKOFF: Duration = Duration::from_secs(20);

/// An HTTP client that follows no redirects.
pub type ExternalClient<B> = Client<HttpsConnector<ProxyConnector>, B>;

/// The authorities that may sign a server's certificate. The default is the system's, or those in `SSL_CERT_FILE`.
#[derive(Clone, Default)]
pub struct RootCertificates(Option<Vec<CertificateDer<'static>>>);

impl fmt::Debug for RootCertificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("RootCertificates").field(&self.0.as_ref().map(Vec::len)).finish()
    }
}

impl RootCertificates {
    /// Parses PEM text. Returns `None` if it has no certificates or an invalid one.
    pub fn from_pem(text: &str) -> Option<Self> {
        let blocks = pem::parse_many(text).ok()?.into_iter().filter(|block| block.tag() == "CERTIFICATE");
        let certificates: Vec<_> = blocks.map(|block| block.into_contents().into()).collect();
        (!certificates.is_empty() && certificates.iter().all(is_usable)).then_some(Self(Some(certificates)))
    }

    /// Returns the certificates. Fails if the system has none.
    pub fn certificates(&self) -> io::Result<&[CertificateDer<'static>]> {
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
pub fn tls_config(roots: Option<&RootCertificates>) -> io::Result<ClientConfig> {
    let certificates = roots.map(RootCertificates::certificates).transpose()?.unwrap_or_default();
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates.iter().cloned());
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(io::Error::other)?;
    Ok(builder.with_root_certificates(store).with_no_client_auth())
}

/// How to reach and authenticate servers outside the cluster.
#[derive(Debug, Clone, Default)]
pub struct Network {
    pub roots: RootCertificates,
    pub proxies: Proxies,
}

impl Network {
    pub(super) fn without_proxies(&self) -> Self {
        Self { roots: self.roots.clone(), proxies: Proxies::default() }
    }

    /// Creates a client for the scheme of `url`. A client for HTTPS never falls back to plain text. Requests must pass
    /// through [`Proxies::authorize`].
    pub fn client<B>(&self, url: &str) -> io::Result<ExternalClient<B>>
    where
        B: Body<Data: Send> + Send,
    {
        let mut tcp = HttpConnector::new_with_resolver(Resolver);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        let builder = match url.starts_with("https://") {
            true => HttpsConnectorBuilder::new().with_tls_config(tls_config(Some(&self.roots))?).https_only(),
            false => HttpsConnectorBuilder::new().with_tls_config(tls_config(None)?).https_or_http(),
        };
        let connector = ProxyConnector { tcp, proxies: self.proxies.clone() };
        Ok(Client::builder(TokioExecutor::new()).build(builder.enable_http1().wrap_connector(connector)))
    }
}

/// Like [`Network::client`], without a proxy.
pub fn client<B>(url: &str, roots: &RootCertificates) -> io::Result<ExternalClient<B>>
where
    B: Body<Data: Send> + Send,
{
    Network { roots: roots.clone(), proxies: Proxies::default() }.client(url)
}

/// Returns the delay after the `attempt`-th failure: exponential backoff with jitter, starting near 100 ms.
pub fn backoff(attempt: u32) -> Duration {
    let ceiling = (Duration::from_millis(100) * (1 << attempt.min(10))).min(MAX_BACKOFF);
    ceiling.mul_f64(0.5 + (random() % 500) as f64 / 1000.0)
}

/// Returns the delay that a response asks for in seconds, up to `MAX_BACKOFF`.
pub fn retry_after(headers: &HeaderMap) -> Duration {
    let seconds = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_secs(seconds.unwrap_or(0)).min(MAX_BACKOFF)
}

/// Streams a body. It fails if the body is cut short or stalls.
pub fn chunks(response: Response<Incoming>) -> BoxStream<'static, io::Result<Bytes>> {
    let body = response.into_body().into_data_stream();
    let chunks = stream::try_unfold(body, async |mut body| match timeout(READ_TIMEOUT, body.next()).await {
        Ok(None) => Ok(None),
        Ok(Some(Ok(chunk))) => Ok(Some((chunk, body))),
        Ok(Some(Err(error))) => Err(io::Error::other(root_cause(&error))),
        Err(_) => Err(io::Error::other(format!("no data for {} s", READ_TIMEOUT.as_secs()))),
    });
    chunks.boxed()
}

/// Returns `true` if the response has a length or chunks, without which its truncation cannot be detected.
pub fn has_known_end(response: &Response<Incoming>) -> bool {
    match response.headers().get(header::TRANSFER_ENCODING) {
        Some(encodings) => encodings.as_bytes().to_ascii_lowercase().ends_with(b"chunked"),
        None => response.headers().contains_key(header::CONTENT_LENGTH),
    }
}

/// Reads a file of settings or secrets. `max_bytes` is a multiple of 1 MiB.
pub fn read_text_file(path: &Path, max_bytes: u64) -> Result<String, String> {
    let mut text = String::new();
    match File::open(path).and_then(|file| file.take(max_bytes + 1).read_to_string(&mut text)) {
        Ok(bytes) if bytes as u64 <= max_bytes => Ok(text),
        Ok(_) => Err(format!("{} is larger than {} MiB", path.display(), max_bytes >> 20)),
        Err(error) => Err(format!("cannot read {}: {error}", path.display())),
    }
}

/// Returns the time to wait for the response headers to a request with a body of this size.
pub fn response_timeout(request_bytes: u64) -> Duration {
    READ_TIMEOUT + Duration::from_secs(request_bytes / MIN_UPLOAD_RATE)
}

/// Returns the message of the root cause. The outer errors only describe where it was detected.
pub fn root_cause(error: &(dyn Error + 'static)) -> String {
    let mut cause = error;
    while let Some(next) = cause.source() {
        cause = next;
    }
    cause.to_string()
}
