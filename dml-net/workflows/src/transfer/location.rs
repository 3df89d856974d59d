//! The arguments `connection`, `path` and `url`, which name an object in a bucket or a resource of a service.

use crate::{
    connection::{Bucket, ConnectionsError, Service, Target, check_path},
    context::StepContext,
    step::{PLACEHOLDER, StepCheck, StepError},
};

impl From<ConnectionsError> for StepError {
    fn from(error: ConnectionsError) -> Self {
        Self::permanent(error)
    }
}

/// The arguments as a step gives them.
#[derive(Clone, Copy)]
pub(super) struct Address<'a> {
    pub(super) connection: Option<&'a str>,
    pub(super) path: Option<&'a str>,
    pub(super) url: Option<&'a str>,
}

/// A percent-encoded path below a connection.
pub(super) struct Location<'a, T> {
    /// The connection's name.
    pub(super) name: &'a str,
    pub(super) target: &'a T,
    pub(super) path: String,
}

/// A location of either kind.
pub(super) enum Remote<'a> {
    Object(Location<'a, Bucket>),
    Resource(Location<'a, Service>),
}

impl Address<'_> {
    pub(super) fn is_given(&self) -> bool {
        self.connection.is_some() || self.path.is_some() || self.url.is_some()
    }

    pub(super) fn check(&self, check: &mut StepCheck) {
        if let Some(name) = self.connection {
            check.require_connection(name);
        }
        match (self.path, self.url) {
            (Some(_), Some(_)) => check.error("url", "set either path or url, not both"),
            (Some(_), None) if self.connection.is_none() => check.error("path", "path needs a connection"),
            (Some(path), None) => check_path(path).unwrap_or_else(|why| check.error("path", why)),
            (None, Some(url)) if !url.starts_with(PLACEHOLDER) => check_url(url, check),
            (None, _) => {}
        }
    }

    pub(super) fn resolve<'a>(&self, context: &'a StepContext) -> Result<Remote<'a>, StepError> {
        let connections = &context.options().connections;
        let (connection, path) = match (self.connection, self.url) {
            (None, url) => connections.find(url.unwrap_or_default(), context.owner()).ok_or_else(|| {
                // A retry may run on another worker.
                StepError::new(
                    "the URL is not below any connection that this worker offers to the workflow's owner: add \
                     one to the file that --connections names, or set `connection` to choose a worker that has it",
                )
            })?,
            (Some(name), None) => {
                (connections.get(name, context.owner())?, self.path.unwrap_or_default().into())
            }
            (Some(name), Some(url)) => {
                let connection = connections.get(name, context.owner())?;
                let outside =
                    || StepError::permanent(format!("the URL is not below the connection '{name}'"));
                (connection, connection.relative_path(url).ok_or_else(outside)?)
            }
        };
        let name = &connection.name;
        match &connection.target {
            Target::Bucket(target) => Ok(Remote::Object(Location { name, target, path })),
            Target::Service(target) => Ok(Remote::Resource(Location { name, target, path })),
            Target::Database(_) => Err(connection
                .wrong_kind("a step without a query or a table", "a bucket or an HTTP service")
                .into()),
        }
    }
}

fn check_url(url: &str, check: &mut StepCheck) {
    match url.split_once("://") {
        Some(("s3" | "http" | "https", rest)) => {
            if rest.split('/').next().is_some_and(|authority| authority.contains('@')) {
                check.error(
                    "url",
                    "a URL must not contain a user or a password: put them into the connection",
                );
            }
        }
        _ => {
            check.error("url", "expected s3://BUCKET/KEY or https://HOST/PATH; a database needs `connection`")
        }
    }
}

impl<T> Location<'_, T> {
    /// Returns the last segment of the path.
    pub(super) fn file_name(&self) -> &str {
        let path = self.path.split('?').next().unwrap_or_default();
        path.rsplit('/').next().unwrap_or_default()
    }

    /// Returns `true` if the path names a directory of objects.
    pub(super) fn is_prefix(&self) -> bool {
        self.path.is_empty() || self.path.ends_with('/')
    }
}

/// Reports the arguments that are set although they have no effect `here`, which is such as "with a query".
pub(super) fn reject_unused(check: &mut StepCheck, here: &str, arguments: &[(&str, bool)]) {
    for (name, _) in arguments.iter().filter(|(_, is_set)| *is_set) {
        check.error(name, format!("{name} cannot be used {here}"));
    }
}

/// Fails the attempt if one of these arguments is set. The kind of a connection is unknown until a step runs.
pub(super) fn require_unset(here: &str, arguments: &[(&str, bool)]) -> Result<(), StepError> {
    match arguments.iter().find(|(_, is_set)| *is_set) {
        Some((name, _)) => Err(StepError::permanent(format!("{name} cannot be used {here}: remove it"))),
        None => Ok(()),
    }
}
