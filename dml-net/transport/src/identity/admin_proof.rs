//! Signed proofs that a request comes from an administrator.
//!
//! Workers forward users' requests to db nodes, but cannot present a user's certificate. An administrator who
//! creates a token or a revocation, searches the logs or changes the cluster therefore signs the path and the
//! current time with the certificate's key. The worker forwards this proof, and the db node verifies it. Without it, a worker could make
//! itself an administrator.

use std::time::{Duration, UNIX_EPOCH};

use base64::prelude::{BASE64_STANDARD, Engine};
use dml_core::RecordKind;
use dml_net_protocol::{
    backup::RECORDS,
    routes::{ISOLATION, LOG_SEARCH, REBALANCE, REMOVE_NODE},
};
use hyper::{
    HeaderMap, Method,
    header::{self, HeaderValue},
};
use tokio_rustls::rustls::{SignatureScheme, pki_types::CertificateDer};

use super::{Identity, Principal, machines::CertificateId, principal_of, verify};

/// The token or proof that a user presented, which a worker forwards to the db nodes.
pub type Credential = HeaderValue;

/// The header in which a client sends the proof to a worker.
pub(crate) const HEADER: &str = "dml-administrator";

/// Validity period of a proof, and the tolerated clock skew. The value is that of Kerberos (RFC 4120).
const VALIDITY: Duration = Duration::from_secs(5 * 60);

/// Returns true if a request needs an administrator's proof.
pub(crate) fn is_required(method: &Method, path: &str) -> bool {
    let creation_paths = || [RecordKind::Token, RecordKind::Revocation].map(creation_path);
    method == Method::POST
        && ([ISOLATION, LOG_SEARCH, REMOVE_NODE, REBALANCE, RECORDS].contains(&path)
            || creation_paths().iter().any(|protected| protected == path))
}

/// Returns the path at which records of this kind are created. A proof is valid for one path, so a worker
/// cannot use the proof for its revocation to create a token.
pub fn creation_path(kind: RecordKind) -> String {
    format!("/v1/{}", kind.plural())
}

/// Returns the user's credential that a db node can verify itself: an administrator's proof or a token.
pub fn credential(headers: &HeaderMap) -> Option<HeaderValue> {
    headers.get(HEADER).or_else(|| headers.get(header::AUTHORIZATION)).cloned()
}

impl Identity {
    /// Signs a proof that the holder of this identity requests `path` at time `now`.
    pub(crate) fn sign_admin_proof(&self, path: &str, now: Duration) -> Option<HeaderValue> {
        let leaf = self.leaf();
        let signer = leaf.certified.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256])?;
        let at = now.as_millis() as u64;
        let signature = BASE64_STANDARD.encode(signer.sign(&signed_message(path, at)).ok()?);
        let certificate = BASE64_STANDARD.encode(&leaf.certificate);
        let mut proof = HeaderValue::try_from(format!("{at}.{certificate}.{signature}")).ok()?;
        proof.set_sensitive(true);
        Some(proof)
    }

    /// Returns the signer of `proof` if it is an administrator of this cluster, and the proof is recent and
    /// for `path`.
    #[doc(hidden)]
    pub fn admin_proof_signer(&self, proof: &str, path: &str, now: Duration) -> Option<CertificateId> {
        let (at, signed) = proof.split_once('.')?;
        let (certificate, signature) = signed.split_once('.')?;
        let at = at.parse().ok()?;
        if Duration::from_millis(at).abs_diff(now) > VALIDITY {
            return None;
        }
        let certificate = CertificateDer::from(BASE64_STANDARD.decode(certificate).ok()?);
        let signature = BASE64_STANDARD.decode(signature).ok()?;
        verify(&self.0.ca, &certificate, UNIX_EPOCH + now).ok()?;
        let holder = webpki::EndEntityCert::try_from(&certificate).ok()?;
        holder
            .verify_signature(webpki::ring::ECDSA_P256_SHA256, &signed_message(path, at), &signature)
            .ok()?;
        matches!(principal_of(&certificate), Some(Principal::Admin(_)))
            .then(|| CertificateId::of(&certificate))
    }
}

/// Returns the message to sign. It cannot be confused with anything that TLS signs with the same key. The
/// wording is part of the protocol and must not change.
fn signed_message(path: &str, at: u64) -> Vec<u8> {
    format!("an administrator of the cluster asks for {path}, {at} ms after 1970").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::ClusterKey;

    const PATH: &str = "/v1/tokens";

    #[test]
    fn a_proof_is_valid_for_minutes_and_only_in_its_own_cluster() {
        let key = ClusterKey::generate().unwrap();
        let other = ClusterKey::generate().unwrap();
        let db = key.certify(Principal::db(), &[]).unwrap();
        let now = dml_net_protocol::clock::now();
        let proof = |of: &Identity| of.sign_admin_proof(PATH, now).unwrap().to_str().unwrap().to_string();
        let admin = key.certify(Principal::admin(), &[]).unwrap();
        let good = proof(&admin);
        let signer = |proof: &str, path: &str, at| {
            db.admin_proof_signer(proof, path, at).map(|signer| Principal::from_name(&signer.name).unwrap())
        };
        let minutes = |count: u64| Duration::from_secs(60 * count);
        for at in [now - minutes(4), now, now + minutes(4)] {
            assert_eq!(signer(&good, PATH, at), Some(admin.principal()));
        }
        assert_eq!([now - minutes(6), now + minutes(6)].map(|at| signer(&good, PATH, at)), [None; 2]);
        assert_eq!(signer(&good, "/v1/revocations", now), None);

        let foreign = proof(&other.certify(Principal::admin(), &[]).unwrap());
        let (at, signed) = good.split_once('.').unwrap();
        let (certificate, signature) = signed.split_once('.').unwrap();
        let (_, another) = foreign.rsplit_once('.').unwrap();
        let later = at.parse::<u64>().unwrap() + 1;
        for bad in [
            proof(&key.certify(Principal::worker(), &[]).unwrap()),
            foreign.clone(),
            format!("{later}.{signed}"),
            format!("{at}.{certificate}.{another}"),
            format!("{at}.{certificate}."),
            format!("{at}..{signature}"),
            format!("{at}.{certificate}"),
            format!("-{good}"),
            String::new(),
        ] {
            assert_eq!(signer(&bad, PATH, now), None, "{bad}");
        }
    }
}
