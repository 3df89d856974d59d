//! Certificates that are no longer trusted.
//!
//! Revocation is permanent. A principal that was revoked by mistake needs a new certificate under a new name.

use dml_core::{
    Body, ErrorCode, RecordKind, Revocation, Scope,
    node::{RecordEntry, Request},
};
use dml_net_protocol::{
    compile_once,
    problem::Problem,
    view::{NewRevocation, Page, Paging, RevocationView, Role},
};
use dml_net_transport::identity::{Principal, admin_proof::Credential};

use super::{Credentials, tokens::require_authentication};
use crate::{Requester, lookup::db_request_as, pagination::fetch_page};

#[compile_once]
impl Credentials<'_> {
    /// Revokes a certificate. The db node verifies the user's `credential` itself.
    pub async fn revoke(
        &self,
        user: &Requester,
        credential: Option<Credential>,
        new: NewRevocation,
    ) -> Result<NewRevocation, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        require_authentication(&cx)?;
        let principal = Principal::from_name(&new.node).map_err(|_| {
            let detail = format!(
                "'{}' is not a certificate name: expected db-, worker- or admin- followed by twelve \
                 hexadecimal digits, as shown by `dml cluster`",
                new.node
            );
            Problem::of(ErrorCode::BadName, detail)
        })?;
        if let Principal::Db(_) = principal {
            let nodes = cx.worker.link.cluster().await?;
            let mut others = nodes.iter().filter(|node| node.role == Role::Db && node.id != principal.name());
            if !others.any(|node| node.active) {
                let detail = "no other db node responds, so revoking this one would take down the cluster: \
                              start another db node first";
                return Err(Problem::of(ErrorCode::LastDbNode, detail));
            }
        }
        let name = Some(principal.name());
        let revocation = Revocation { holder: principal.name() };
        let create = Request::create(Body::Revocation(revocation), name);
        db_request_as(&cx, create, credential).await?;
        Ok(new)
    }

    /// Returns a page of revocations, newest first.
    pub async fn revocations(
        &self,
        user: &Requester,
        paging: &Paging,
    ) -> Result<Page<RevocationView>, Problem> {
        let cx = self.0.authorize(user, Scope::Admin)?;
        require_authentication(&cx)?;
        let (entries, end) = fetch_page(&cx, RecordKind::Revocation, paging).await?;
        let items = entries.into_iter().filter_map(view).collect();
        Ok(Page { items, next_cursor: end.next_cursor })
    }
}

fn view(entry: RecordEntry) -> Option<RevocationView> {
    let revocation = entry.record.body?.into_revocation().filter(|revocation| !revocation.is_isolation())?;
    Some(RevocationView { node: revocation.holder, created_ms: entry.created_ms })
}
