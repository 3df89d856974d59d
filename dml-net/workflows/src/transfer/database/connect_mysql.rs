//! Connects to MySQL or MariaDB.

use mysql_async::{Conn, Opts, OptsBuilder, SslOpts};

use super::{KEEPALIVE, Source, mysql::failed};
use crate::step::StepError;

/// The number of prepared statements that a session keeps. An export's statements are large.
const STATEMENT_CACHE: usize = 4;

pub(super) async fn connect(source: Source<'_>) -> Result<Conn, StepError> {
    let database = source.database;
    let certificates = database.tls.as_ref().map(|roots| roots.certificates()).transpose();
    let tls = certificates.map_err(|error| source.transport_error(error))?.map(|certificates| {
        let roots = certificates.iter().map(|certificate| certificate.to_vec().into()).collect();
        SslOpts::default().with_disable_built_in_roots(true).with_root_certs(roots)
    });
    let options: Opts = OptsBuilder::default()
        .ip_or_hostname(&database.host)
        .tcp_port(database.port)
        .db_name(Some(&database.database))
        .user(Some(&database.user))
        .pass(database.password.as_ref())
        .ssl_opts(tls)
        // By default, the driver moves to any Unix socket that the server names.
        .prefer_socket(false)
        .tcp_keepalive(Some(KEEPALIVE))
        .stmt_cache_size(STATEMENT_CACHE)
        .init(vec!["SET NAMES utf8mb4", "SET time_zone = '+00:00'"])
        .into();
    let connected = source.connecting(Conn::new(options)).await?;
    connected.map_err(|error| failed(source, &error))
}
