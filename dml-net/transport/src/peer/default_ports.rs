//! The choice of the port for a URL that has none.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use axum::body::{Body, to_bytes};
use hyper::Request;
use hyper_util::client::legacy::connect::Connect;
use tower::{Service, ServiceExt};

use super::{CONNECT_TIMEOUT, HttpService, PeerError, PeerResult, connector};

/// The two ports that a URL without a port can mean: 7300, and the standard port of its scheme.
pub(super) struct DefaultPorts<C> {
    native: HttpService<C>,
    standard: HttpService<C>,
    /// The choice is final, so that a worker's restart never diverts requests to another server on its machine.
    chosen: OnceLock<HttpService<C>>,
}

impl<C: Connect + Clone + Send + Sync + 'static> DefaultPorts<C> {
    /// Time for port 7300 to accept a connection. It allows for one retransmission.
    const NATIVE_TIMEOUT: Duration = Duration::from_millis(1500);

    pub(super) fn new(native: HttpService<C>, standard: HttpService<C>) -> Self {
        Self { native, standard, chosen: OnceLock::new() }
    }

    pub(super) async fn call(self: Arc<Self>, request: Request<Body>) -> PeerResult {
        let standard_error = match self.choose().await {
            Ok(mut service) => return service.call(request).await,
            Err(error) => error,
        };
        // Port 7300 may only have been slow, so it gets the request with the usual timeout.
        self.native.clone().call(request).await.map_err(|error| {
            let address = self.native.base.authority.to_string();
            let standard = &self.standard.base.authority;
            match error {
                _ if matches!(standard_error, PeerError::Untrusted(_)) => standard_error,
                PeerError::Refused { .. } if standard_error.is_refused() => {
                    PeerError::Refused { address: format!("{address} or {standard}") }
                }
                PeerError::Silent { why, .. } => {
                    PeerError::Silent { address, why: format!("{why}; {standard_error}") }
                }
                PeerError::Refused { .. } => PeerError::Silent {
                    address,
                    why: format!("the connection was refused; {standard_error}"),
                },
                PeerError::Address(_) | PeerError::Untrusted(_) | PeerError::Open(_) => error,
            }
        })
    }

    /// Returns the service for the port to use, or the reason why the standard port cannot be used either.
    async fn choose(&self) -> Result<HttpService<C>, PeerError> {
        if let Some(chosen) = self.chosen.get() {
            return Ok(chosen.clone());
        }
        let service = if connector(Self::NATIVE_TIMEOUT).oneshot(self.native.base.origin()).await.is_ok() {
            &self.native
        } else {
            self.check_standard_port().await?;
            &self.standard
        };
        Ok(self.chosen.get_or_init(|| service.clone()).clone())
    }

    /// Checks that the standard port leads to DML and not to another web server. The request carries no token.
    async fn check_standard_port(&self) -> Result<(), PeerError> {
        let failure = |why| PeerError::Silent { address: self.standard.base.authority.to_string(), why };
        let probe = async {
            let request = Request::get("/healthz").body(Body::empty()).expect("valid request");
            let response = self.standard.clone().call(request).await?;
            let status = response.status();
            match to_bytes(response.into_body(), 64).await {
                Ok(body) if status.is_success() && body == "alive\n" => Ok(()),
                Ok(_) | Err(_) => {
                    Err(failure(format!("the response to /healthz ({status}) is not from DML")))
                }
            }
        };
        let outcome = tokio::time::timeout(2 * CONNECT_TIMEOUT, probe).await;
        outcome.unwrap_or_else(|_| Err(failure("no response to /healthz".into())))
    }
}
