//! The word of an administrator. Workers ask db nodes for what users want, and cannot show a user's certificate in its
//! place. So whoever says by certificate who may do what signs with its key that it is there now; the worker hands that
//! on, and the db node sees for itself. Without it a worker could make itself an administrator.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use dml_core::Kind;
use hyper::{
    HeaderMap, Method,
    header::{self, HeaderValue},
};
use tokio_rustls::rustls::{
    SignatureScheme,
    pki_types::{CertificateDer, UnixTime},
};

use super::{Identity, Principal, principal_of, provider};

/// How a worker is given it.
pub(crate) const HEADER: &str = "dml-administrator";

/// How long it is good, and how far clocks may be apart: as in Kerberos (RFC 4120).
const GOOD_FOR: Duration = Duration::from_secs(5 * 60);

/// Whether a request takes the word of an administrator.
pub(crate) fn is_required(method: &Method, path: &str) -> bool {
    method == Method::POST
        && [Kind::Token, Kind::Revocation].map(creation_path).iter().any(|taken| taken == path)
}

/// Where a thing of this kind is made. A word is good for one of them: that of who revokes a worker makes no token for it.
pub(crate) fn creation_path(kind: Kind) -> String {
    format!("/v1/{}", kind.plural())
}

/// What a user has shown to a worker that a db node can see for itself: an administrator's word, or a token.
pub(crate) fn credential(headers: &HeaderMap) -> Option<HeaderValue> {
    headers.get(HEADER).or_else(|| headers.get(header::AUTHORIZATION)).cloned()
}

impl Identity {
    /// The word that its holder asks for this path now.
    pub(crate) fn sign_admin_proof(&self, path: &str, now: Duration) -> Option<HeaderValue> {
        let key = provider().key_provider.load_private_key(self.key()).ok()?;
        let signer = key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256])?;
        let at = now.as_millis() as u64;
        let signature = BASE64_STANDARD.encode(signer.sign(&said(path, at)).ok()?);
        let certificate = BASE64_STANDARD.encode(&self.0.certificate);
        let mut word = HeaderValue::try_from(format!("{at}.{certificate}.{signature}")).ok()?;
        word.set_sensitive(true);
        Some(word)
    }

    /// The administrator of the same cluster who has given this word for this path, if that was just now.
    pub(crate) fn verify_admin_proof(&self, word: &str, path: &str, now: Duration) -> Option<Principal> {
        let (at, signed) = word.split_once('.')?;
        let (certificate, signature) = signed.split_once('.')?;
        let at = at.parse().ok()?;
        if Duration::from_millis(at).abs_diff(now) > GOOD_FOR {
            return None;
        }
        let certificate = CertificateDer::from(BASE64_STANDARD.decode(certificate).ok()?);
        let signature = BASE64_STANDARD.decode(signature).ok()?;
        let known = self.clients().ok()?.build().ok()?;
        known.verify_client_cert(&certificate, &[], UnixTime::since_unix_epoch(now)).ok()?;
        let holder = webpki::EndEntityCert::try_from(&certificate).ok()?;
        holder.verify_signature(webpki::ring::ECDSA_P256_SHA256, &said(path, at), &signature).ok()?;
        principal_of(&certificate).filter(|party| matches!(party, Principal::Admin(_)))
    }
}

/// What is signed: nothing that TLS has signed with the same key.
fn said(path: &str, at: u64) -> Vec<u8> {
    format!("an administrator of the cluster asks for {path}, {at} ms after 1970").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::identity::ClusterKey;

    const PATH: &str = "/v1/tokens";

    #[test]
    fn an_administrator_is_heard_by_its_own_cluster_for_some_minutes() {
        let (key, other) = (ClusterKey::generate().unwrap(), ClusterKey::generate().unwrap());
        let db = key.certify(Principal::db(), &[]).unwrap();
        let now = crate::protocol::clock::now();
        let word = |of: &Identity| of.sign_admin_proof(PATH, now).unwrap().to_str().unwrap().to_string();
        let admin = key.certify(Principal::admin(), &[]).unwrap();
        let good = word(&admin);
        let minutes = |count: u64| Duration::from_secs(60 * count);
        for at in [now - minutes(4), now, now + minutes(4)] {
            assert_eq!(db.verify_admin_proof(&good, PATH, at), Some(admin.principal()));
        }
        assert_eq!(
            [now - minutes(6), now + minutes(6)].map(|at| db.verify_admin_proof(&good, PATH, at)),
            [None; 2]
        );
        assert_eq!(db.verify_admin_proof(&good, "/v1/revocations", now), None);

        let foreign = word(&other.certify(Principal::admin(), &[]).unwrap());
        let (at, signed) = good.split_once('.').unwrap();
        let (certificate, signature) = signed.split_once('.').unwrap();
        let (_, another) = foreign.rsplit_once('.').unwrap();
        let later = at.parse::<u64>().unwrap() + 1;
        for bad in [
            word(&key.certify(Principal::worker(), &[]).unwrap()),
            foreign.clone(),
            format!("{later}.{signed}"),
            format!("{at}.{certificate}.{another}"),
            format!("{at}.{certificate}."),
            format!("{at}..{signature}"),
            format!("{at}.{certificate}"),
            format!("-{good}"),
            String::new(),
        ] {
            assert_eq!(db.verify_admin_proof(&bad, PATH, now), None, "{bad}");
        }
    }
}
