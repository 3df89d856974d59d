//! Loads and saves a program's TLS identity in the `--identity` file.

pub mod renewal;

use std::{
    fs::{self, File},
    io::{self, Write},
    net::SocketAddr,
    path::Path,
};

use dml_net::{
    transport::{
        handshake::ClusterId,
        identity::{CertificateOptions, Credentials, Identity, IdentityError, Principal, SubjectName, Trust},
        peer::{self, Dialer},
    },
    view::Role,
};

/// An error from loading the `--identity` file.
#[derive(Debug)]
pub enum IdentityFileError {
    /// The file cannot be read.
    Unreadable(io::Error),
    /// The file does not contain valid credentials.
    Invalid(IdentityError),
    /// The certificate was issued to another principal.
    WrongPrincipal {
        /// The principal in the certificate.
        actual: Principal,
        /// The principal that this program runs as.
        expected: Principal,
    },
    /// The node's own certificate lacks a name from `--tls-name`.
    MissingName(SubjectName),
}

impl std::error::Error for IdentityFileError {}

impl std::fmt::Display for IdentityFileError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if !matches!(self, Self::Invalid(IdentityError::NameNotPermitted { .. })) {
            f.write_str("cannot use the --identity file: ")?;
        }
        match self {
            Self::Unreadable(error) => error.fmt(f),
            Self::Invalid(error) => error.fmt(f),
            Self::MissingName(name) => write!(
                f,
                "its certificate is not valid for {name}: run `dml cluster renew FILE` with a --name for this and for \
                 each of its other names"
            ),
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
    Ok(Credentials::from_pem(&fs::read(file).map_err(IdentityFileError::Unreadable)?)?)
}

/// Creates a file that only its owner can read. Fails if it exists.
#[cfg(unix)]
pub fn create_private(path: &Path) -> io::Result<File> {
    use std::os::unix::fs::OpenOptionsExt;
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

/// Creates a file that only its owner can read. Fails if it exists.
#[cfg(windows)]
pub fn create_private(path: &Path) -> io::Result<File> {
    let file = File::create_new(path)?;
    restrict_to_owner(path).inspect_err(|_| drop(fs::remove_file(path)))?;
    Ok(file)
}

/// Denies other users the access to a file, or to a directory and all that is created in it.
#[cfg(windows)]
pub fn restrict_to_owner(path: &Path) -> io::Result<()> {
    // S-1-3-4 stands for a file's owner, which in an elevated prompt is the group of administrators.
    let account = ["USERDOMAIN", "USERNAME"].map(|name| std::env::var(name).ok());
    let user =
        if let [Some(domain), Some(name)] = account { Some(format!(r"{domain}\{name}")) } else { None };
    let rights = if path.is_dir() { "(OI)(CI)F" } else { "F" };
    // The canonical form of a path may have any length, but some drives have none.
    let path = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let grant = |trustee: &str| {
        let mut icacls = std::process::Command::new("icacls");
        icacls.arg(&path).args(["/inheritance:r", "/grant:r", &format!("{trustee}:{rights}")]);
        icacls.output().is_ok_and(|output| output.status.success())
    };
    if user.is_some_and(|user| grant(&user)) || grant("*S-1-3-4") {
        return Ok(());
    }
    Err(io::Error::other(
        "icacls cannot restrict the file to its owner: choose a directory on an NTFS volume",
    ))
}

/// Replaces the content of an identity file atomically, keeping its permissions and its owner.
pub fn save(file: &Path, identity: &Identity) -> io::Result<()> {
    // Resolve symlinks so that the rename replaces the target and not the link.
    let file = fs::canonicalize(file)?;
    let original = fs::metadata(&file)?;
    let temporary = file.with_added_extension(format!("{}.part", std::process::id()));
    let mut output = create_private(&temporary)?;
    let mut replace = || {
        // Root may renew the file of a node that runs as another user.
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt, fchown};
            fchown(&output, Some(original.uid()), Some(original.gid()))?;
        }
        output.write_all(identity.to_pem().as_bytes())?;
        output.set_permissions(original.permissions())?;
        output.sync_all()?;
        fs::rename(&temporary, &file)
    };
    replace().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

/// Returns this node's identity. With the cluster key, the node issues itself a new certificate at each
/// start. Otherwise the certificate must already match `principal` and have the names in `options`; any worker
/// certificate suits a worker.
pub fn for_node(
    credentials: &Credentials,
    principal: Principal,
    address: SocketAddr,
    mut options: CertificateOptions,
) -> Result<Identity, IdentityFileError> {
    let own = match credentials {
        Credentials::Key(key) => {
            options.names.push(address.ip().into());
            return Ok(key.issue(principal, &options)?);
        }
        Credentials::Own(own) => own,
    };
    let actual = own.principal();
    if actual != principal && !matches!((actual, principal), (Principal::Worker(_), Principal::Worker(_))) {
        return Err(IdentityFileError::WrongPrincipal { actual, expected: principal });
    }
    let names = own.options().names;
    match options.names.into_iter().find(|wanted| !names.iter().any(|name| name.covers(wanted))) {
        Some(missing) => Err(IdentityFileError::MissingName(missing)),
        None => Ok(own.clone()),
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
