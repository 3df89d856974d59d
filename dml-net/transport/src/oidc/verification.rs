//! Verifies credentials of the form `JWT[.VERIFIER][~OWNER]`, and maps their groups to an owner and a scope.

use std::collections::BTreeSet;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use dml_core::{ErrorCode, Scope, ledger::check_owner};
use dml_net_protocol::{clock::now, compile_once, problem::Problem, secret::Secret, view::UserView};
use jsonwebtoken::{
    AlgorithmFamily, Header, Validation, decode, decode_header,
    errors::{self, ErrorKind},
};
use serde_json::Value;

use super::{
    IdentityProvider,
    discovery::Published,
    login::nonce,
    settings::{GroupRule, Settings},
};

/// The tolerated difference between the clocks of the provider and a node, in seconds.
const LEEWAY: u64 = 60;

const MAX_NAME_BYTES: usize = 200;

/// The claims in which providers name the application that obtained a token.
const CLIENT_CLAIMS: [&str; 4] = ["azp", "client_id", "appid", "cid"];

/// A user whom the provider has authenticated.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct Account {
    /// The provider's permanent ID of the user.
    pub subject: String,
    pub name: String,
    pub expires_ms: u64,
    /// What the user's groups grant, or the reason why they grant nothing.
    pub access: Result<UserView, String>,
}

#[compile_once]
impl IdentityProvider {
    /// Verifies a JWT or a session.
    #[doc(hidden)]
    pub async fn verify(&self, credential: &Secret) -> Result<Account, Problem> {
        let (token, owner) = split_owner(credential);
        let (claims, expires) = match token.match_indices('.').nth(2) {
            Some((dot, _)) => self.verify_session(&token[..dot], &token[dot + 1..]).await?,
            None => {
                let claims = self.decode(token, &self.settings.audiences, true).await?;
                self.check_bearer(&claims)?;
                let expires = seconds(&claims["exp"]);
                (claims, expires)
            }
        };
        let text = |name: &str| claim(&claims, name).as_str().filter(|text| !text.is_empty()).map(printable);
        let subject = text("sub").ok_or_else(|| invalid("its claim 'sub' is empty"))?;
        let mut names =
            self.settings.name_claim.as_deref().into_iter().chain(["preferred_username", "email"]);
        let name = names.find_map(text).unwrap_or_else(|| subject.clone());
        let access = self.access(&name, &claims, owner);
        if let Err(reason) = &access {
            let groups = printable(&claim(&claims, &self.settings.groups_claim).to_string());
            tracing::info!(reason, groups, "refused a user of the identity provider");
        }
        Ok(Account { subject, name, expires_ms: expires.saturating_mul(1000), access })
    }

    /// Fails unless a token was obtained for use with the cluster. The client ID in its audience does not show that,
    /// because Keycloak lists there every client in which the user has a role.
    fn check_bearer(&self, claims: &Value) -> Result<(), Problem> {
        let Settings { client_id, clients, .. } = &*self.settings;
        // Some providers copy the nonce into their access tokens, which then have a type or scopes.
        let is_access = claims["typ"] == "Bearer" || !claims["scp"].is_null() || !claims["scope"].is_null();
        let is_id_token =
            claims["typ"] == "ID" || claims["token_use"] == "id" || !claims["nonce"].is_null() && !is_access;
        if is_id_token {
            return Err(invalid("it is the ID token of a sign-in, and not an access token"));
        }
        let client = CLIENT_CLAIMS.iter().find_map(|name| claims[*name].as_str());
        let is_open = |audience: &Value| self.settings.open_audiences().any(|open| audience == open);
        match client {
            Some(client) if client == client_id || clients.iter().any(|listed| listed == client) => Ok(()),
            Some(_) if as_list(&claims["aud"]).iter().any(is_open) => Ok(()),
            Some(client) => Err(invalid(&format!(
                "it was issued to the application '{}', which the setting `clients` does not list",
                printable(client)
            ))),
            None if as_list(&claims["aud"]).iter().any(Value::is_string) => Ok(()),
            None => Err(invalid("it lacks a required claim: aud")),
        }
    }

    /// Returns the claims and the end of a session. It outlasts its ID token, which many providers limit to minutes.
    async fn verify_session(&self, id_token: &str, verifier: &str) -> Result<(Value, u64), Problem> {
        let claims = self.decode(id_token, &[], false).await?;
        let is_for_client = claims["azp"].as_str().is_none_or(|client| client == self.settings.client_id);
        let has_audience =
            as_list(&claims["aud"]).iter().any(|audience| *audience == self.settings.client_id);
        if !is_for_client || !has_audience || claims["nonce"] != nonce(verifier) {
            return Err(invalid("it belongs to another sign-in"));
        }
        let issued = seconds(&claims["iat"]);
        if issued > now().as_secs() + LEEWAY {
            return Err(invalid("it was issued in the future; check the clocks"));
        }
        let expires = issued + self.settings.session_lifetime.as_secs();
        if expires <= now().as_secs() {
            let detail = "the session has expired: sign in again (`dml login`)";
            return Err(Problem::of(ErrorCode::UnknownToken, detail));
        }
        Ok((claims, expires))
    }

    /// Returns the claims of a JWT that the provider signed for this client, for one of `audiences`, or, as Cognito
    /// does, without an audience.
    pub(super) async fn decode(
        &self,
        jwt: &str,
        audiences: &[String],
        checks_expiry: bool,
    ) -> Result<Value, Problem> {
        let header = decode_header(jwt).ok().filter(|header| header.alg.family() != AlgorithmFamily::Hmac);
        let header = header
            .ok_or_else(|| invalid("it is not a JWT that is signed with RSA, ES256, ES384 or EdDSA"))?;
        let mut validation = Validation::new(header.alg);
        validation.set_required_spec_claims(&["iss", "sub", "exp"]);
        validation.set_issuer(&[&self.settings.issuer]);
        validation.aud = Some(audiences.iter().chain([&self.settings.client_id]).cloned().collect());
        validation.validate_exp = checks_expiry;
        validation.validate_nbf = true;
        validation.leeway = LEEWAY;

        let cached = self.remote.published().await?;
        let mut decoded = try_keys(&cached, &header, jwt, &validation);
        if decoded.is_none() {
            // The provider may have rotated its keys.
            let current = self.remote.refresh().await?;
            decoded = try_keys(&current, &header, jwt, &validation);
        }
        let issuer = &self.settings.issuer;
        let decoded = decoded.ok_or_else(|| invalid(&format!("no current key of {issuer} has signed it")))?;
        decoded.map_err(|error| self.explain(&error, jwt))
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the library's own message serves for the rare errors"
    )]
    fn explain(&self, error: &errors::Error, jwt: &str) -> Problem {
        match error.kind() {
            ErrorKind::ExpiredSignature => invalid("it has expired"),
            ErrorKind::ImmatureSignature => invalid("it is not valid yet; check the clocks"),
            ErrorKind::InvalidIssuer => {
                let issuer = stated_claim(jwt, "iss").unwrap_or_default();
                let remedy = match issuer.starts_with("https://sts.windows.net/") {
                    true => "; in the application's manifest, set requestedAccessTokenVersion to 2",
                    false => "",
                };
                invalid(&format!("its issuer is '{issuer}', not {}{remedy}", self.settings.issuer))
            }
            ErrorKind::InvalidAudience => {
                let audience = stated_claim(jwt, "aud").unwrap_or_default();
                invalid(&format!(
                    "its audience is '{audience}', not '{}'; have the provider add that one (in Keycloak, with an \
                     Audience mapper), or set both `audiences` and `clients`",
                    self.settings.client_id
                ))
            }
            _ => invalid(&error.to_string()),
        }
    }

    fn access(&self, name: &str, claims: &Value, owner: Option<&str>) -> Result<UserView, String> {
        let groups_claim = &self.settings.groups_claim;
        let groups = claim(claims, groups_claim);
        if groups.is_null() && !claims["_claim_names"][groups_claim].is_null() {
            return Err(format!(
                "{name} is in more groups than the identity provider puts into a token: ask an administrator to use \
                 application roles, or to send only the groups that are assigned to the application"
            ));
        }
        if groups.is_null() {
            return Err(format!(
                "the token of {name} has no claim '{groups_claim}': ask an administrator to add you to a group, and to \
                 make the identity provider include the groups"
            ));
        }
        let groups = as_list(groups);
        let is_member = |rule: &&GroupRule| groups.iter().any(|group| *group == rule.name);
        let rules: Vec<&GroupRule> = self.settings.groups.iter().filter(is_member).collect();
        let first = rules.first().ok_or_else(|| {
            format!("{name} is in no group that may use this cluster: ask an administrator to add you to one")
        })?;
        let owner = owner.unwrap_or(&first.owner);
        let mut owners: BTreeSet<&str> = rules.iter().map(|rule| rule.owner.as_str()).collect();
        if !owners.remove(owner) {
            return Err(format!(
                "{name} may act only for these owners: {}",
                Vec::from_iter(owners).join(", ")
            ));
        }
        // A scope for one owner says nothing about another, except that administrators have all owners' rights.
        let applicable = rules.iter().filter(|rule| rule.owner == owner || rule.scope == Scope::Admin);
        Ok(UserView {
            name: name.into(),
            owner: owner.into(),
            scope: applicable.map(|rule| rule.scope).fold(Scope::Read, Ord::max),
            other_owners: owners.into_iter().map(String::from).collect(),
        })
    }
}

/// Returns a credential that asks to act for `owner`. Verification decides whether it may.
#[doc(hidden)]
pub fn with_owner(credential: &Secret, owner: &str) -> Result<Secret, Problem> {
    check_owner(owner).map_err(|error| Problem::of(ErrorCode::BadName, error.to_string()))?;
    let (token, _) = split_owner(credential);
    format!("{token}~{owner}")
        .parse()
        .map_err(|_| invalid("it is too long, or not from the identity provider"))
}

fn split_owner(credential: &Secret) -> (&str, Option<&str>) {
    let text = credential.reveal();
    text.split_once('~').map_or((text, None), |(token, owner)| (token, Some(owner)))
}

/// Returns `None` if none of the keys has signed the token.
fn try_keys(
    published: &Published,
    header: &Header,
    jwt: &str,
    validation: &Validation,
) -> Option<errors::Result<Value>> {
    published.keys_for(header).into_iter().find_map(|key| match decode::<Value>(jwt, key, validation) {
        Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => None,
        decoded => Some(decoded.map(|token| token.claims)),
    })
}

/// Returns a claim by its name, or by a path such as `realm_access.roles`. It is null if there is none.
fn claim<'a>(claims: &'a Value, name: &str) -> &'a Value {
    // Many providers let users enter any address.
    if name == "email" && claims["email_verified"].as_bool() != Some(true) {
        return &Value::Null;
    }
    claims.get(name).unwrap_or_else(|| name.split('.').fold(claims, |parent, field| &parent[field]))
}

/// Returns the items of a claim that is either one value or a list.
fn as_list(claim: &Value) -> &[Value] {
    claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice)
}

/// Returns the values of a claim for a message.
fn stated_claim(jwt: &str, name: &str) -> Option<String> {
    let payload = BASE64_URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?;
    let claims: Value = serde_json::from_slice(&payload).ok()?;
    let values = Vec::from_iter(as_list(&claims[name]).iter().filter_map(Value::as_str));
    Some(printable(&values.join(", ")))
}

/// Reads a time, which may have a fraction. A missing one is long past.
fn seconds(time: &Value) -> u64 {
    time.as_f64().unwrap_or_default() as u64
}

pub(super) fn printable(text: &str) -> String {
    text[..text.floor_char_boundary(MAX_NAME_BYTES)].replace(char::is_control, " ")
}

fn invalid(why: &str) -> Problem {
    Problem::of(
        ErrorCode::UnknownToken,
        format!("this token is not valid: {why}. Sign in again, or get another one"),
    )
}
