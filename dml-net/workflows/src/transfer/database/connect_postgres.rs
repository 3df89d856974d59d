//! Connects to PostgreSQL.

use dml_net_transport::{database_tls::DatabaseTls, external::tls_config};
use tokio_postgres::{
    Client,
    config::{SslMode, SslNegotiation},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{CleanupGuard, KEEPALIVE, Source, postgres::failed};
use crate::step::StepError;

/// A connection to the server.
pub(super) struct Session {
    pub(super) client: Client,
    /// Stops the running statement and closes the socket, unless the session ends with [`Self::close`].
    guard: CleanupGuard,
}

impl Session {
    pub(super) async fn open(source: Source<'_>) -> Result<Self, StepError> {
        let database = source.database;
        let mut config = database.postgres_options(KEEPALIVE).map_err(|error| failed(source, &error))?;
        config.connect_timeout(source.connect_timeout());
        config.ssl_mode(match &database.tls {
            None => SslMode::Disable,
            Some(tls) if tls.is_optional => SslMode::Prefer,
            Some(_) => SslMode::Require,
        });
        let tls = database.tls.as_ref().map_or_else(|| tls_config(None), DatabaseTls::config);
        let mut tls = tls.map_err(|error| source.transport_error(error))?;
        if config.get_ssl_negotiation() == SslNegotiation::Direct {
            tls.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        let tls = MakeRustlsConnect::new(tls);
        let connected = source.connecting(config.connect(tls.clone())).await?;
        let (client, connection) = connected.map_err(|error| failed(source, &error))?;
        let socket = tokio::spawn(connection);
        let token = client.cancel_token();
        let guard = CleanupGuard::new(async move {
            socket.abort();
            // The server would notice the closed socket only when it next writes to it.
            let _ = token.cancel_query(tls).await;
        });
        Ok(Self { client, guard })
    }

    pub(super) fn close(mut self) {
        self.guard.disarm();
    }
}
