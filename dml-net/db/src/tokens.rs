//! Looks up the tokens that a db node verifies itself.

use dml_core::{
    Digest, Token,
    node::{Request, Response},
};
use dml_net_protocol::{clock::now, problem::Problem, secret::Secret};

use crate::{Db, dispatch::dispatch};

/// Returns the token with this secret, if it is currently valid.
pub(super) async fn valid_token(db: &Db, secret: &Secret) -> Result<Option<Token>, Problem> {
    let token = find_token(db, Token::id_of(secret.reveal())).await?;
    Ok(token.filter(|token| token.accepts(secret.reveal(), now().as_millis() as u64)))
}

/// Returns a stored token, which may have expired.
pub(super) async fn find_token(db: &Db, id: Digest) -> Result<Option<Token>, Problem> {
    if db.state.machines.list.get().has_token_ended(&id) {
        return Ok(None);
    }
    let found = dispatch(db, Request::Watch { id, seen: 0, wait_ms: 0 }).await?;
    let found = if let Response::Family { entries, .. } = found { entries.into_iter().next() } else { None };
    Ok(found.and_then(|entry| entry.record.body?.into_token()))
}
