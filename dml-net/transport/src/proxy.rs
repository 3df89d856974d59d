//! Forward proxies for requests that leave the cluster, as set by `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`.

use std::{
    error::Error,
    io,
    net::IpAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::future::BoxFuture;
use hyper::{
    Request, Uri, header,
    rt::{Read, ReadBufCursor, Write},
};
use hyper_util::{
    client::{
        legacy::connect::{Connected, Connection, HttpConnector, proxy::Tunnel},
        proxy::matcher::{Intercept, Matcher},
    },
    rt::TokioIo,
};
use tokio::net::TcpStream;
use tower::{Service, ServiceExt};

use crate::discovery::dns::Resolver;

type BoxError = Box<dyn Error + Send + Sync>;

/// The rules that choose a proxy for a URL. The default is to use none.
#[derive(Debug, Clone, Default)]
pub struct Proxies(Option<Arc<Matcher>>);

impl Proxies {
    /// Reads the rules through `variable`. As in curl, a lowercase name wins over the uppercase one.
    pub fn from_variables(variable: &dyn Fn(&str) -> Option<String>) -> Result<Self, String> {
        let read = |name: &str| {
            let values =
                [name.to_ascii_lowercase(), name.into()].into_iter().filter_map(|name| variable(&name));
            values.map(|value| value.trim().to_string()).find(|value| !value.is_empty()).unwrap_or_default()
        };
        // The matcher would ignore an invalid URL, and requests would bypass the proxy.
        let read_url = |name: &str| {
            let url = read(name);
            let is_valid = url.is_empty() || url.parse::<Uri>().is_ok_and(|uri| uri.host().is_some());
            // The URL may contain a password, so the error does not quote it.
            is_valid.then_some(url).ok_or_else(|| format!("{name} is not valid: expected http://HOST:PORT"))
        };
        let exceptions = read("NO_PROXY");
        // The matcher applies `*` to names, but not to addresses.
        if exceptions == "*" {
            return Ok(Self::default());
        }
        let matcher = Matcher::builder().http(read_url("HTTP_PROXY")?).https(read_url("HTTPS_PROXY")?);
        Ok(Self(Some(Arc::new(matcher.no(exceptions).build()))))
    }

    fn choose(&self, destination: &Uri) -> Option<Intercept> {
        let proxy = self.0.as_ref()?.intercept(destination)?;
        // A proxy on another machine cannot reach this machine's loopback interface.
        (!is_loopback(destination) || is_loopback(proxy.uri())).then_some(proxy)
    }

    /// Adds the proxy's credentials to a plain HTTP request. For HTTPS, the connector sends them with `CONNECT`, so
    /// that they do not reach the server.
    pub fn authorize<B>(&self, request: &mut Request<B>) {
        if request.uri().scheme_str() == Some("http")
            && let Some(proxy) = self.choose(request.uri())
            && let Some(credentials) = proxy.basic_auth()
        {
            request.headers_mut().insert(header::PROXY_AUTHORIZATION, credentials.clone());
        }
    }
}

/// Returns `true` if the URL's host is `localhost` or a loopback address.
pub(super) fn is_loopback(uri: &Uri) -> bool {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Connects to a server directly or through its proxy.
#[derive(Debug, Clone)]
pub struct ProxyConnector {
    pub(super) tcp: HttpConnector<Resolver>,
    pub proxies: Proxies,
}

impl ProxyConnector {
    async fn connect(self, destination: Uri) -> Result<ProxyStream, BoxError> {
        let Some(proxy) = self.proxies.choose(&destination) else {
            return Ok(ProxyStream { io: self.tcp.oneshot(destination).await?, is_forwarded: false });
        };
        let address = proxy.uri().clone();
        let is_forwarded = destination.scheme_str() == Some("http");
        let connected: Result<_, BoxError> = if address.scheme_str() != Some("http") {
            Err("only http:// proxies are supported".into())
        } else if is_forwarded {
            self.tcp.oneshot(address).await.map_err(Into::into)
        } else {
            let mut tunnel = Tunnel::new(address, self.tcp);
            if let Some(credentials) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            tunnel.oneshot(destination).await.map_err(Into::into)
        };
        match connected {
            Ok(io) => Ok(ProxyStream { io, is_forwarded }),
            Err(error) => {
                Err(format!("proxy {}: {}", proxy.uri(), crate::external::root_cause(&*error)).into())
            }
        }
    }
}

impl Service<Uri> for ProxyConnector {
    type Response = ProxyStream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<ProxyStream, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, destination: Uri) -> Self::Future {
        Box::pin(self.clone().connect(destination))
    }
}

/// A connection that tells hyper whether a proxy forwards its requests, which then need absolute URLs (RFC 9112, 3.2.2).
pub struct ProxyStream {
    io: TokioIo<TcpStream>,
    is_forwarded: bool,
}

impl Connection for ProxyStream {
    fn connected(&self) -> Connected {
        self.io.connected().proxy(self.is_forwarded)
    }
}

impl Read for ProxyStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buffer)
    }
}

impl Write for ProxyStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only evaluates the rules. Nothing is sent.
    fn is_proxied(variables: &[(&str, &str)], url: &str) -> bool {
        let variable =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| value.to_string());
        Proxies::from_variables(&variable).unwrap().choose(&url.parse().unwrap()).is_some()
    }

    #[test]
    fn the_scheme_and_the_exceptions_choose_the_proxy() {
        let remote = [("https_proxy", "proxy.invalid:3128"), ("NO_PROXY", ".internal.invalid")];
        assert!(is_proxied(&remote, "https://store.invalid/"));
        assert!(!is_proxied(&remote, "http://store.invalid/"));
        assert!(!is_proxied(&remote, "https://store.internal.invalid/"));
        assert!(!is_proxied(&remote, "https://127.0.0.1:9000/"));
        assert!(!is_proxied(&remote, "https://[::1]:9000/"));
    }
}
