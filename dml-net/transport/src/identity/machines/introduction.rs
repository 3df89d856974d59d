//! A member's signed statement that it has admitted another.
//!
//! A machine with a closed list refuses a member that joined while it slept, and so cannot get a newer list from that one.
//! If no running member has that list, it fetches that member's introduction instead.

use std::{net::SocketAddr, time::Duration};

use base64::prelude::{BASE64_STANDARD, Engine};
use dml_core::Digest;
use dml_net_protocol::{routes::INTRODUCTION, view::Role};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;
use tokio_rustls::rustls::SignatureScheme;

use super::{MachineList, key::is_signed};
use crate::{
    handshake::ClusterId,
    identity::{Identity, Trust, join::post},
    peer,
};

const FETCH_TIMEOUT: Duration = Duration::from_secs(1);

/// The record of a new member, which has no secrets.
#[derive(Serialize, Deserialize)]
pub struct Introduction {
    /// The list with only that member, in its stored form, which has a version and the cluster's ID.
    excerpt: String,
    /// The signer's public key, and its signature, in Base64.
    signer: String,
    signature: String,
}

impl Introduction {
    /// Signs a list with the key of a member's db node.
    pub fn sign(db: &Identity, excerpt: &MachineList) -> Option<Self> {
        let leaf = db.leaf();
        let excerpt = String::from_utf8(excerpt.to_stored(db.cluster())).ok()?;
        let key = leaf.certified.key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256])?;
        let signature = BASE64_STANDARD.encode(key.sign(excerpt.as_bytes()).ok()?);
        Some(Self { excerpt, signer: BASE64_STANDARD.encode(&leaf.fields.public_key), signature })
    }

    /// Returns the signed list if `known` has the signer as a current member.
    pub(super) fn verify(&self, known: &MachineList, cluster: ClusterId) -> Option<MachineList> {
        let key = BASE64_STANDARD.decode(&self.signer).ok()?;
        let signer = known.machines.get(&Digest::of(&key))?;
        let is_valid = signer.is_member()
            && !signer.is_removed()
            && is_signed(&key, self.excerpt.as_bytes(), &self.signature);
        MachineList::from_stored(self.excerpt.as_bytes(), cluster).ok().filter(|_| is_valid)
    }

    /// Returns the record of the member at `db`, if a known one has signed it. Sends no credential.
    pub async fn fetch(db: SocketAddr, known: &MachineList, cluster: ClusterId) -> Option<MachineList> {
        if !known.is_closed() {
            return None;
        }
        let peer = peer::https(&Trust::pinned(cluster).ok()?, Role::Db).of(cluster).peer(db);
        let introduction: Self = timeout(FETCH_TIMEOUT, post(&peer, INTRODUCTION, &())).await.ok()?.ok()?;
        introduction.verify(known, cluster)
    }
}
