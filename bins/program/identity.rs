//! Loads a program's TLS identity from the `--identity` file.

use std::{net::SocketAddr, path::Path};

use dml_net::{
    transport::{
        handshake::ClusterId,
        identity::{Credentials, Identity, IdentityError, Principal, Trust},
        peer::{self, Dialer},
    },
    view::Role,
};

/// An error from loading the `--identity` file.
#[derive(Debug)]
pub enum IdentityFileError {
    /// The file cannot be read.
    Unreadable(std::io::Error),
    /// The file does not contain valid credentials.
    Invalid(IdentityError),
    /// The certificate was issued to another principal.
    WrongPrincipal {
        /// The principal in the certificate.
        actual: Principal,
        /// The principal that this program runs as.
        expected: Principal,
    },
}

impl std::error::Error for IdentityFileError {}

impl std::fmt::Display for IdentityFileError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("cannot use the --identity file: ")?;
        match self {
            Self::Unreadable(error) => error.fmt(f),
            Self::Invalid(error) => error.fmt(f),
            Self::WrongPrincipal { actual, expected } => {
                let expected = expected.name();
                write!(
                    f,
                    "it belongs to {actual}, but this node is {expected}; pass the cluster key (cluster.pem from `dml cluster \
                     init`) or this node's own certificate (from `dml cluster join`); a db node with its own \
                     certificate must start with an empty data directory"
                )
            }
        }
    }
}

impl From<IdentityError> for IdentityFileError {
    fn from(error: IdentityError) -> Self {
        Self::Invalid(error)
    }
}

/// Reads credentials from a PEM file.
pub fn read(file: &Path) -> Result<Credentials, IdentityFileError> {
    Ok(Credentials::from_pem(&std::fs::read(file).map_err(IdentityFileError::Unreadable)?)?)
}

/// Returns this node's identity. With the cluster key, the node issues itself a new certificate at each
/// start. Otherwise the certificate must already match `party`; any worker certificate suits a worker.
pub fn for_node(
    credentials: &Credentials,
    party: Principal,
    address: SocketAddr,
) -> Result<Identity, IdentityFileError> {
    match credentials {
        Credentials::Key(key) => Ok(key.certify(party, &[address.ip()])?),
        Credentials::Own(own) => match (own.principal(), party) {
            (Principal::Worker(_), Principal::Worker(_)) => Ok(own.clone()),
            (theirs, ours) if theirs == ours => Ok(own.clone()),
            (theirs, _) => Err(IdentityFileError::WrongPrincipal { actual: theirs, expected: party }),
        },
    }
}

/// Returns a factory of dialers for connecting to db nodes, each with its own connections. They use TLS with
/// `identity`, or plain HTTP and `cluster_name` without one.
pub fn dials(
    identity: Option<&Identity>,
    cluster_name: &str,
) -> Result<Box<dyn Fn() -> Dialer + Send + Sync>, IdentityFileError> {
    let Some(identity) = identity else {
        let cluster = ClusterId::named(cluster_name);
        return Ok(Box::new(move || peer::http().of(cluster)));
    };
    let trust = Trust::identified(identity)?;
    let cluster = identity.cluster();
    Ok(Box::new(move || peer::https(&trust, Role::Db).of(cluster)))
}
