//! Connects to PostgreSQL.

use std::sync::{Arc, OnceLock};

use dml_net_transport::{database_tls::DatabaseTls, external::tls_config};
use tokio_postgres::{
    Client, Config, Error,
    config::{SslMode, SslNegotiation},
    types::Type,
};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::{CleanupGuard, KEEPALIVE, Source, postgres::failed};
use crate::step::StepError;

/// Identifies the current transaction by its process and its start.
const TRANSACTION: &str = "SELECT pg_backend_pid() || '@' || extract(epoch FROM now())";

const CANCEL: &str = "SELECT pg_cancel_backend(pid) FROM pg_stat_activity \
                      WHERE state = 'active' AND pid || '@' || extract(epoch FROM xact_start) = $1";

/// A connection to the server.
pub(super) struct Session {
    pub(super) client: Client,
    transaction: Arc<OnceLock<String>>,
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
        let transaction = Arc::new(OnceLock::<String>::new());
        let started = Arc::clone(&transaction);
        let guard = CleanupGuard::new(async move {
            socket.abort();
            // The server would notice the closed socket only when it next writes to it.
            if let Some(transaction) = started.get() {
                let _ = cancel(config, tls, transaction).await;
            }
        });
        Ok(Self { client, transaction, guard })
    }

    /// Runs the statements that begin the session's transaction, and records it so that it can be cancelled.
    pub(super) async fn begin(&self, statements: &str) -> Result<(), Error> {
        self.client.batch_execute(statements).await?;
        let row = self.client.query_typed_one(TRANSACTION, &[]).await?;
        let _ = self.transaction.set(row.try_get(0)?);
        Ok(())
    }

    pub(super) fn close(mut self) {
        self.guard.disarm();
    }
}

/// Stops the running statement of a transaction from another connection.
///
/// The driver's own cancel request disconnects without waiting for the server, which can crash PgBouncer 1.18.
async fn cancel(config: Config, tls: MakeRustlsConnect, transaction: &str) -> Result<(), Error> {
    let (client, connection) = config.connect(tls).await?;
    // Dropping the client ends the connection.
    let request = async move { client.execute_typed(CANCEL, &[(&transaction, Type::TEXT)]).await };
    let (cancelled, closed) = tokio::join!(request, connection);
    cancelled.and(closed)
}
