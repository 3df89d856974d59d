//! The operations on access tokens and revocations.

use dml_net_protocol::view::{NewRevocation, NewToken, RevocationView, TokenView, WithOwner};

use crate::api::operations::Operations;

pub(super) fn declare(api: &mut Operations) {
    let new = api.json_body::<WithOwner<NewToken>>();
    // `WithOwner` also wraps the response, which may gain fields, so it cannot declare this itself.
    api.close_schema("NewToken");
    let created = api.json_body::<WithOwner<TokenView>>();
    api.operation("post", "/v1/tokens", "Creates an access token")
        .idempotency_key()
        .request_body([new])
        .response("201", "The token and its secret, which is shown only once.", [created]);
    api.list::<WithOwner<TokenView>>("/v1/tokens", "tokens");
    api.operation("delete", "/v1/tokens/{id}", "Deletes a token, which revokes it").response(
        "204",
        "The resource was deleted.",
        [],
    );
    let new = api.json_body::<NewRevocation>();
    let created = api.json_body::<NewRevocation>();
    api.operation(
        "post",
        "/v1/revocations",
        "Permanently revokes the certificate of a node or an administrator",
    )
    .request_body([new])
    .response(
        "201",
        "The revocation. Each node rejects the certificate once it learns of the revocation.",
        [created],
    );
    api.list::<RevocationView>("/v1/revocations", "revoked certificates");
}
