//! Connects to MySQL or MariaDB.

#[cfg(unix)]
mod relay;

use dml_net_transport::database_tls::Verification;
use mysql_async::{Conn, DriverError, Error, SslOpts};

use super::{KEEPALIVE, Source, mysql::failed};
use crate::{connection::Database, step::StepError};

/// The number of prepared statements that a session keeps. An export's statements are large.
const STATEMENT_CACHE: usize = 4;

pub(super) async fn connect(source: Source<'_>) -> Result<Conn, StepError> {
    let connected = source.connecting(Box::pin(open(source.database.clone()))).await?;
    connected.map_err(|error| failed(source, &error))
}

/// Connects without a time limit. The options of the result may not be good for a second connection.
pub(super) async fn open(database: Database) -> Result<Conn, Error> {
    let options = database.mysql_options(KEEPALIVE)?.stmt_cache_size(STATEMENT_CACHE);
    let options = options.init(vec!["SET NAMES utf8mb4", "SET time_zone = '+00:00'"]);
    let Some(tls) = &database.tls else { return Conn::new(options).await };
    let verifies = tls.verification != Verification::None;
    let roots = tls.certificates()?.iter().map(|certificate| certificate.to_vec().into()).collect();
    // The driver needs some roots even if it verifies nothing.
    let driver_tls = SslOpts::default()
        .with_root_certs(roots)
        .with_disable_built_in_roots(verifies)
        .with_danger_accept_invalid_certs(!verifies);
    match Conn::new(options.clone().ssl_opts(driver_tls)).await {
        Err(Error::Driver(DriverError::NoClientSslFlagFromServer)) if tls.is_optional => {
            Conn::new(options).await
        }
        // The driver applies the rules of the web. The relay verifies the certificate by the connection's own.
        #[cfg(unix)]
        Err(Error::Io(error))
            if (tls.roots.is_some() || !verifies)
                && error.to_string().contains("invalid peer certificate") =>
        {
            relay::connect(options, &database, tls).await
        }
        connected => connected,
    }
}
