//! Certificate revocations, keyed by the name of the certificate's holder. A revocation is permanent.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use crate::{id::Digest, ledger::EVERYONE};

/// A record that revokes a holder's certificate. Every db node stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revocation {
    /// The holder's name, as it appears in the certificate.
    pub holder: String,
}

impl Revocation {
    /// Returns the record that isolates a cluster: it revokes everyone's access to the new resources of others.
    #[doc(hidden)]
    pub fn isolation() -> Self {
        Self { holder: EVERYONE.into() }
    }

    #[doc(hidden)]
    pub fn is_isolation(&self) -> bool {
        self.holder == EVERYONE
    }

    /// Returns the ID under which the revocation is stored.
    pub fn id(&self) -> Digest {
        Digest::of(self.holder.as_bytes()).child("revocation")
    }
}
