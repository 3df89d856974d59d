//! `dml token`: creates, lists and removes access tokens.

use comfy_table::Cell;
use dml_core::{RecordKind, Scope, ledger::DEFAULT_OWNER};
use dml_net::{client::ClientError, view::TokenRequest};

use crate::{
    args::{ScopeArg, TokenCommand},
    connect::Session,
    console::{ago, until},
    error::CliError,
    listing,
};

pub(crate) async fn run(session: &Session<'_>, command: TokenCommand) -> Result<(), CliError> {
    match command {
        TokenCommand::Add { label, scope, expires, owner } => {
            let scope = match scope {
                ScopeArg::Read => Scope::Read,
                ScopeArg::Write => Scope::Write,
                ScopeArg::Admin => Scope::Admin,
            };
            let mut request = TokenRequest::new(label, scope);
            request.expires_in = expires;
            // A worker of an earlier version rejects the field, so it is sent only if it matters.
            request.owner = (owner != DEFAULT_OWNER).then(|| owner.clone());
            let mut token = session.client.issue_token(&request).await?;
            token.owner = Some(owner);
            session.console.show(&token, || {
                let secret = token.secret.as_ref().map(|secret| secret.reveal()).unwrap_or_default();
                session.console.eprint(
                    "this token will not be shown again; set it as DML_TOKEN or pass it with --token",
                );
                secret.into()
            })
        }
        TokenCommand::Ls(list_args) => {
            let page = session.client.list_tokens(&list_args.paging()).await?;
            let headings = ["label", "scope", "owner", "created", "expires", "id"];
            listing::show(session.console, &list_args, &page, &headings, "no tokens yet", |token| {
                let expires = token.expires_ms.map_or_else(|| "never".into(), until);
                vec![
                    Cell::new(token.label.as_deref().unwrap_or_default()),
                    Cell::new(token.scope.name()),
                    Cell::new(token.owner.as_deref().unwrap_or(DEFAULT_OWNER)),
                    Cell::new(ago(token.created_ms)),
                    Cell::new(expires),
                    Cell::new(token.id.short()),
                ]
            })
        }
        TokenCommand::Rm { label_or_id } => remove(session, &label_or_id).await,
    }
}

/// Removes a token by ID, or every token with the given label: after a leak, none of them should stay valid.
async fn remove(session: &Session<'_>, label_or_id: &str) -> Result<(), CliError> {
    let all = listing::fetch_all(async |paging| session.client.tokens(&paging).await).await?;
    let matching: Vec<_> = all.iter().filter(|token| token.label.as_deref() == Some(label_or_id)).collect();
    if matching.len() < 2 {
        return listing::remove(session, RecordKind::Token, label_or_id).await;
    }
    for token in &matching {
        match session.client.delete(RecordKind::Token, &token.id.to_string()).await {
            // Already deleted, by a first attempt whose response was lost or by another client.
            Err(ClientError::Problem(problem)) if problem.status == 404 => {}
            deleted => drop(deleted?),
        }
    }
    let document = serde_json::json!({ "removed": label_or_id, "tokens": matching.len() });
    session.console.show(&document, || format!("removed {} tokens labeled {label_or_id}", matching.len()))
}
