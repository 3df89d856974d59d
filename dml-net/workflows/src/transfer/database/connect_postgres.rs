//! Connects to PostgreSQL.

use dml_net_transport::external::tls_config;
use tokio_postgres::{Client, Config, config::SslMode};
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
        let mut config = Config::new();
        config.host(&database.host).port(database.port).dbname(&database.database).user(&database.user);
        config.application_name("dml").keepalives_idle(KEEPALIVE);
        config.ssl_mode(if database.tls.is_some() { SslMode::Require } else { SslMode::Disable });
        if let Some(password) = &database.password {
            config.password(password);
        }
        let tls = tls_config(database.tls.as_ref()).map_err(|error| source.transport_error(error))?;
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
