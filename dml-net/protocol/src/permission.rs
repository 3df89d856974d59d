//! Who may call a route.

/// What a route requires of its caller, in a cluster with authentication.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Permission {
    /// Nothing.
    Public,
    /// The scope `read`.
    Read,
    /// The scope `read`, or a deployment token. A credential that was valid some minutes ago is accepted while
    /// no db node responds.
    Online,
    /// The scope `write`.
    Write,
    /// The scope `admin`.
    Admin,
    /// The scope `read` for `GET` and `HEAD`, and otherwise `write`. For the console's pages and for unknown routes.
    ByMethod,
    /// The certificate of a db node.
    DbNode,
    /// The certificate of a worker.
    Worker,
}
