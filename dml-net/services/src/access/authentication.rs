//! Checks tokens and certificates against the cluster's records.

use std::sync::Arc;

use dml_core::{Body, Digest, ErrorCode, Record, Revocation, Scope, Token};
use dml_net_protocol::{clock::now, problem::Problem, secret::Secret};
use dml_net_transport::identity::Principal;

use crate::{
    Requester, Services,
    lookup::{fetch_family, is_disconnected},
};

/// The age that the record of a credential may have.
#[derive(Clone, Copy)]
pub enum Freshness {
    /// A few seconds.
    Recent,
    /// Some minutes, if the db nodes do not respond.
    StaleInOutage,
}

impl Services {
    /// Authenticates the token in the value of an `Authorization` header, and returns its user.
    pub async fn authenticate(
        &self,
        credential: Option<&str>,
        freshness: Freshness,
    ) -> Result<Requester, Problem> {
        let credential = credential.ok_or_else(|| {
            let detail = "authentication required: provide a token (--token or DML_TOKEN; `Authorization: \
                          Bearer dml_…`) or an administrator's certificate (--identity admin.pem)";
            Problem::of(ErrorCode::NoToken, detail)
        })?;
        let secret = Secret::from_authorization(credential);
        let record = match &secret {
            Some(secret) => self.credential_record(Token::id_of(secret.reveal()), freshness).await?,
            None => None,
        };
        let user = record.zip(secret).and_then(|(record, secret)| {
            let token = record.body.as_ref()?.as_token()?;
            let label = record.names.latest().unwrap_or("token");
            let is_valid = token.accepts(secret.reveal(), now().as_millis() as u64);
            is_valid.then(|| Requester::new(record.names.metadata().owner(), label, token.scope))
        });
        user.ok_or_else(|| {
            Problem::of(
                ErrorCode::UnknownToken,
                "this token is unknown, revoked or expired: ask an administrator for another one",
            )
        })
    }

    /// Returns `true` if the principal's certificate is revoked.
    pub async fn is_revoked(&self, principal: Principal, freshness: Freshness) -> Result<bool, Problem> {
        let revocation = Revocation { holder: principal.name() };
        let record = self.credential_record(revocation.id(), freshness).await?;
        Ok(record.is_some_and(|record| matches!(record.body, Some(Body::Revocation(_)))))
    }

    /// Returns the record of a token or a revocation.
    async fn credential_record(
        &self,
        id: Digest,
        freshness: Freshness,
    ) -> Result<Option<Arc<Record>>, Problem> {
        let cx = &self.authorize(&Requester::anonymous(Scope::Read), Scope::Read)?;
        let fetch = async {
            match fetch_family(cx, id).await {
                Ok(entries) => Ok(entries.into_iter().next().map(|entry| Arc::new(entry.record))),
                Err(problem) if problem.status == 404 => Ok(None),
                Err(problem) => Err(problem),
            }
        };
        match freshness {
            Freshness::Recent => cx.credentials.get_or_fetch(id, fetch).await,
            Freshness::StaleInOutage => cx.credentials.get_or_stale(id, || is_disconnected(cx), fetch).await,
        }
    }
}
