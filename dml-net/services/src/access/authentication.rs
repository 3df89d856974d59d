//! Checks tokens and certificates against the cluster's records.

use std::sync::Arc;

use dml_core::{Body, Digest, ErrorCode, Record, Revocation, Scope, Token};
use dml_net_protocol::{clock::now, problem::Problem, secret::Secret};
use dml_net_transport::identity::{Principal, machines::CertificateId};

use super::requester::Rights;
use crate::{
    Context, Requester, Services,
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
            let login = if self.identity_provider().is_some() { ", or sign in with `dml login`" } else { "" };
            Problem::of(ErrorCode::NoToken, format!("{detail}{login}"))
        })?;
        let user = match (Secret::from_authorization(credential), self.identity_provider()) {
            (Some(secret), _) if !secret.is_external() => self.token_holder(&secret, freshness).await?,
            (Some(secret), Some(provider)) => Some(Requester::for_account(provider.verify(&secret).await?)),
            (Some(_), None) => {
                let detail =
                    "this worker has no identity provider (--oidc): use a token from `dml token add`";
                return Err(Problem::of(ErrorCode::UnknownToken, detail));
            }
            (None, _) => None,
        };
        user.ok_or_else(|| {
            Problem::of(
                ErrorCode::UnknownToken,
                "this token is unknown, revoked or expired: ask an administrator for another one",
            )
        })
    }

    /// Returns the user of one of the cluster's own tokens, if it is valid.
    async fn token_holder(
        &self,
        secret: &Secret,
        freshness: Freshness,
    ) -> Result<Option<Requester>, Problem> {
        let deployment_key = secret.deployment_key();
        let key = deployment_key.as_deref().unwrap_or(secret.reveal());
        let id = Token::id_of(key);
        let link = self.context_for_credentials()?.worker.link.clone();
        link.check_token(&id)?;
        let Some(record) = self.credential_record(id, freshness).await? else { return Ok(None) };
        let token = record.body.as_ref().and_then(Body::as_token);
        let Some(token) = token.filter(|token| token.accepts(key, now().as_millis() as u64)) else {
            return Ok(None);
        };
        let label = record.names.latest().unwrap_or("token");
        if link.is_revoked_worker(label) {
            return Ok(None);
        }
        let metadata = record.names.metadata();
        let mut user = Requester::new(metadata.owner(), label, token.scope);
        user.credential = Some(format!("token:{}", id.short()));
        // The secret decides, and not the record, so that a replica that lacks the list allows nothing.
        if deployment_key.is_some() {
            user.rights = Rights::Deployments(metadata.deployments());
        }
        Ok(Some(user))
    }

    /// Returns `true` if the principal's certificate is revoked.
    pub async fn is_revoked(&self, principal: Principal, freshness: Freshness) -> Result<bool, Problem> {
        let revocation = Revocation { holder: principal.name() };
        let record = self.credential_record(revocation.id(), freshness).await?;
        Ok(record.is_some_and(|record| matches!(record.body, Some(Body::Revocation(_)))))
    }

    /// Fails unless the list of machines admits a certificate.
    pub async fn check_certificate(&self, certificate: &CertificateId) -> Result<(), Problem> {
        self.context_for_credentials()?.worker.link.check_certificate(certificate).await
    }

    fn context_for_credentials(&self) -> Result<Context, Problem> {
        self.authorize(&Requester::anonymous(Scope::Read), Scope::Read)
    }

    /// Returns the record of a token or a revocation.
    async fn credential_record(
        &self,
        id: Digest,
        freshness: Freshness,
    ) -> Result<Option<Arc<Record>>, Problem> {
        let cx = &self.context_for_credentials()?;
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
