//! The replaceable certificate of an identity. Each TLS handshake uses the current one.

use std::sync::{Arc, PoisonError, RwLock};

use tokio_rustls::rustls::{
    SignatureScheme,
    client::ResolvesClientCert,
    pki_types::{CertificateDer, PrivatePkcs8KeyDer},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use super::certificate::CertificateFields;

/// A principal's certificate with its private key.
#[derive(Debug)]
pub(super) struct Leaf {
    pub(super) certificate: CertificateDer<'static>,
    pub(super) key: PrivatePkcs8KeyDer<'static>,
    pub(super) fields: CertificateFields,
    /// The chain and the key in the form that rustls uses.
    pub(super) certified: Arc<CertifiedKey>,
}

#[derive(Debug)]
pub(super) struct CertificateSlot(RwLock<Arc<Leaf>>);

impl CertificateSlot {
    pub(super) fn new(leaf: Leaf) -> Self {
        Self(RwLock::new(Arc::new(leaf)))
    }

    pub(super) fn get(&self) -> Arc<Leaf> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(super) fn set(&self, leaf: Arc<Leaf>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = leaf;
    }
}

impl ResolvesServerCert for CertificateSlot {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.get().certified.clone())
    }
}

impl ResolvesClientCert for CertificateSlot {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get().certified.clone())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
