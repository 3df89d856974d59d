//! The [`Client`] call for the audit trail.

use dml_net_protocol::{
    compile_once,
    view::{AuditEvent, AuditQuery, Page},
};

use crate::{Client, ClientError};

#[compile_once]
impl Client {
    /// Returns a page of changes and refused requests, newest first. With authentication, this needs an administrator.
    pub async fn audit(&self, query: &AuditQuery) -> Result<Page<AuditEvent>, ClientError> {
        self.get(&format!("/v1/audit{query}")).await
    }
}
