//! Raises the limit on open file descriptors. The default soft limit is often 1,024, which is below the
//! number of connections that a server accepts.

use rustix::process::{Resource, getrlimit, setrlimit};

/// Raises the soft limit to the hard limit.
pub(crate) fn raise_open_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = rustix::process::Rlimit { current: limit.maximum, ..limit };
    if raised != limit && setrlimit(Resource::Nofile, raised).is_err() {
        tracing::debug!(?limit, "cannot raise the open file limit");
    }
}
