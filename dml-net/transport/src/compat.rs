//! Deprecated names, which forward to their replacements.
//!
//! Each submodule holds the old items of the public module that it is named after, which re-exports them.

use std::net::SocketAddr;

use axum::Router;
use hyper::header::{HeaderValue, IntoHeaderName};
use tokio::net::TcpListener;

use crate::{
    discovery::Discovery,
    identity::{CertificateOptions, ClusterKey, Identity, IdentityError, Principal},
    peer::Peer,
    server::{ProxyOptions, Server},
};

pub(crate) mod address_cache {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `MAX_ENTRIES`")]
    pub const MOST: usize = crate::discovery::address_cache::MAX_ENTRIES;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `AddressCache`")]
    pub type Addresses = crate::discovery::address_cache::AddressCache;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `AddressCacheError`")]
    pub use crate::discovery::address_cache::AddressCacheError as NotAddresses;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `is_valid_node_address`")]
    pub fn plausible(address: std::net::SocketAddr) -> bool {
        crate::discovery::address_cache::is_valid_node_address(address)
    }
}

pub(crate) mod discovery {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ParseSeedAddressError`")]
    pub use crate::discovery::ParseSeedAddressError as NotAPlace;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `SeedAddress`")]
    pub use crate::discovery::SeedAddress as Place;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `StaticAddresses`")]
    pub use crate::discovery::StaticAddresses as Fixed;
}

pub(crate) mod handshake {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `HandshakeOutcome`")]
    pub use crate::handshake::HandshakeOutcome as Greeting;
}

pub(crate) mod identity {
    use crate::identity::{CertificateOptions, Identity, JoinError, JoinToken};

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `JoinToken::redeem`")]
    pub async fn join_with(
        token: &JoinToken,
        at: &str,
        options: &CertificateOptions,
    ) -> Result<Identity, JoinError> {
        token.redeem(at, options).await
    }

    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ParseJoinTokenError`")]
    pub use crate::identity::ParseJoinTokenError as NotAJoinToken;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ParseSecretError`")]
    pub use crate::identity::ParseSecretError as NotASecret;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Principal`")]
    pub use crate::identity::Principal as Party;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `PrincipalId`")]
    pub use crate::identity::PrincipalId as Name;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `RevocationList`")]
    pub use crate::identity::RevocationList as Revoked;
}

pub(crate) mod peer {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `Dialer`")]
    pub type Dial = crate::peer::Dialer;
}

pub(crate) mod server {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `ParseOriginError`")]
    pub use crate::server::ParseOriginError as NotAnOrigin;
}

pub(crate) mod logs {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LogLine`")]
    pub type Line = crate::telemetry::logs::LogLine;
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `LogBuffer`")]
    pub use crate::telemetry::logs::LogBuffer as Logs;
}

impl Discovery {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `mark_self`")]
    pub fn itself(&self, address: SocketAddr) {
        self.mark_self(address)
    }
}

impl Identity {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `principal`")]
    pub fn party(&self) -> Principal {
        self.principal()
    }
}

impl Principal {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `from_name`")]
    pub fn named(name: &str) -> Result<Self, IdentityError> {
        Self::from_name(name)
    }
}

impl Peer {
    #[doc(hidden)]
    #[deprecated(since = "0.2.0", note = "renamed to `with_header`")]
    pub fn telling(self, name: impl IntoHeaderName, value: HeaderValue) -> Self {
        self.with_header(name, value)
    }
}

impl ClusterKey {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `issue`")]
    pub fn certify_with(
        &self,
        principal: Principal,
        options: &CertificateOptions,
    ) -> Result<Identity, IdentityError> {
        self.issue(principal, options)
    }
}

impl Server {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "use `behind(proxy).serve(…)`")]
    pub async fn serve_with(
        self,
        proxy: ProxyOptions,
        listener: TcpListener,
        router: Router,
        end: impl Future<Output = ()>,
    ) {
        self.behind(proxy).serve(listener, router, end).await;
    }
}
