//! Connections: the databases, buckets and HTTP services that a worker's operator lets steps reach.
//!
//! A definition holds only a connection's name. Addresses and secrets stay on the worker.

mod bucket;
mod database;
mod database_url;
mod encryption;
mod fields;
mod parse;
mod password_file;
mod redact;
mod relative_path;
mod service;

use std::{collections::BTreeMap, fmt, path::Path, sync::Arc};

use self::redact::Redactor;
pub(super) use self::{
    bucket::Bucket,
    database::{Database, Dialect},
    relative_path::check_path,
    service::Service,
};

/// Maximum size of a connections file, and of a file that it refers to.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The connections of a worker, by name. Cloning it is cheap.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # use dml_net_workflows::Connections;
/// let connections = Connections::parse(
///     r#"
///     [warehouse]
///     url = "postgres://dml@127.0.0.1:5432/sales"
///     password = "correct horse"
///
///     [chat]
///     url = "http://127.0.0.1:8065/hooks/ml"
///     "#,
/// )?;
/// assert_eq!(connections.names().collect::<Vec<_>>(), ["chat", "warehouse"]);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
pub struct Connections {
    by_name: Arc<BTreeMap<String, Connection>>,
    redactor: Arc<Redactor>,
}

/// An invalid connections file, or a use of a connection that it does not allow. The message never contains a secret.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{0}")]
pub struct ConnectionsError(String);

/// One table of the connections file.
pub(super) struct Connection {
    pub(super) name: String,
    pub(super) target: Target,
    /// The owners whose workflows may use it, or `None` for all.
    owners: Option<Vec<String>>,
}

/// The system behind a connection.
pub(super) enum Target {
    Database(Database),
    Bucket(Bucket),
    Service(Service),
}

impl Connections {
    /// Parses a connections file. Reads the environment variables and the files that it refers to.
    pub fn parse(toml: &str) -> Result<Self, ConnectionsError> {
        parse::parse(toml, Path::new("")).map_err(ConnectionsError)
    }

    /// Reads a connections file. Relative paths in it start at its directory.
    pub fn load(path: &Path) -> Result<Self, ConnectionsError> {
        let directory = path.parent().unwrap_or(Path::new(""));
        let toml = fields::read_file(path).map_err(ConnectionsError)?;
        parse::parse(&toml, directory).map_err(|why| ConnectionsError(format!("{}: {why}", path.display())))
    }

    /// Returns the names in alphabetical order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.by_name.keys().map(String::as_str)
    }

    /// Replaces every secret with `***`, including its percent-encoded, escaped, Base64 and hexadecimal forms.
    pub(crate) fn redact(&self, text: &str) -> String {
        let files = self.by_name.values().filter_map(|connection| match &connection.target {
            Target::Database(database) => database.password_file.as_ref(),
            Target::Bucket(_) | Target::Service(_) => None,
        });
        files.fold(self.redactor.redact(text), |text, file| file.redact(&text))
    }

    /// Returns a connection for a workflow of `owner`.
    pub(super) fn get(&self, name: &str, owner: &str) -> Result<&Connection, ConnectionsError> {
        let Some(connection) = self.by_name.get(name) else {
            return Err(ConnectionsError(format!(
                "the connection '{name}' is not configured: add it to the file that --connections names"
            )));
        };
        if !connection.allows(owner) {
            return Err(ConnectionsError(format!(
                "the workflows of '{owner}' may not use the connection '{name}': ask the operator to add \
                 '{owner}' to its owners"
            )));
        }
        Ok(connection)
    }

    /// Returns the most specific connection of `owner` that covers a URL, and the URL's path relative to it.
    pub(super) fn find(&self, url: &str, owner: &str) -> Option<(&Connection, String)> {
        let allowed = self.by_name.values().filter(|connection| connection.allows(owner));
        let covering = allowed.filter_map(|connection| Some((connection, connection.relative_path(url)?)));
        covering.min_by_key(|(_, path)| path.len())
    }
}

impl Connection {
    fn allows(&self, owner: &str) -> bool {
        self.owners.as_ref().is_none_or(|owners| owners.iter().any(|allowed| allowed == owner))
    }

    /// Returns the rest of a URL that starts with the connection's.
    pub(super) fn relative_path(&self, url: &str) -> Option<String> {
        match &self.target {
            Target::Database(_) => None,
            Target::Bucket(bucket) => bucket.relative_path(url),
            Target::Service(service) => service.relative_path(url),
        }
    }

    /// Returns the error for a step that needs another kind of connection. `needed` is such as "a database".
    pub(super) fn wrong_kind(&self, argument: &str, needed: &str) -> ConnectionsError {
        let actual = match self.target {
            Target::Database(_) => "a database",
            Target::Bucket(_) => "an S3 bucket",
            Target::Service(_) => "an HTTP service",
        };
        ConnectionsError(format!("{argument} needs {needed}, but the connection '{}' is {actual}", self.name))
    }
}

impl fmt::Debug for Connections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.names()).finish()
    }
}
