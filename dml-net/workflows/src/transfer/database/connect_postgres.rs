//! Connects to PostgreSQL.

use std::{sync::Arc, time::Duration};

use dml_net_transport::{database_tls::DatabaseTls, external::tls_config};
use tokio::sync::watch;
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

/// Maximum time to cancel a statement. A pooler may have no session for that until the cancelled one is closed.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the server.
pub(super) struct Session {
    pub(super) client: Arc<Client>,
    /// The open transaction.
    transaction: watch::Sender<Option<String>>,
    /// Stops the running statement and closes the socket, unless the session ends with [`Self::end`].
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
        let client = Arc::new(client);
        let held_client = Arc::clone(&client);
        let (transaction, current) = watch::channel(None::<String>);
        let guard = CleanupGuard::new(async move {
            // The server would notice the closed socket only when it next writes to it.
            let transaction = current.borrow().clone();
            if let Some(transaction) = transaction {
                let _ = tokio::time::timeout(CANCEL_TIMEOUT, cancel(config, tls, &transaction)).await;
            }
            // Disconnect last: while the transaction is open, a pooler cannot give its process to another client.
            socket.abort();
            drop(held_client);
        });
        Ok(Self { client, transaction, guard })
    }

    /// Runs the statements that begin the session's transaction, and records it so that it can be cancelled.
    pub(super) async fn begin(&mut self, statements: &str) -> Result<(), Error> {
        self.client.batch_execute(statements).await?;
        let row = self.client.query_typed_one(TRANSACTION, &[]).await?;
        self.transaction.send_replace(Some(row.try_get(0)?));
        Ok(())
    }

    /// Runs `COMMIT` or `ROLLBACK`. It is never cancelled, because it releases the process to a pooler's other clients.
    pub(super) async fn end(mut self, statement: &str) -> Result<(), Error> {
        self.transaction.send_replace(None);
        self.client.batch_execute(statement).await?;
        self.guard.disarm();
        Ok(())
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
