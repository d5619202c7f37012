//! Decides whether a backend's certificate is accepted.

use std::{
    io,
    sync::{Arc, LazyLock},
};

use quorate_pki::site::{certificates, provider};
use rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::ParsedCertificate,
};

use super::Trust;

static SYSTEM_ROOTS: LazyLock<Arc<RootCertStore>> =
    LazyLock::new(|| root_store(rustls_native_certs::load_native_certs().certs));

fn root_store(certificates: Vec<CertificateDer<'static>>) -> Arc<RootCertStore> {
    let mut store = RootCertStore::empty();
    store.add_parsable_certificates(certificates);
    Arc::new(store)
}

#[derive(Debug)]
pub(super) enum Verifier {
    /// Signatures go unchecked too: that of an unknown key proves nothing, and an X.509 v1 certificate would not parse.
    Skip,
    Verify {
        chains: Arc<WebPkiServerVerifier>,
        /// The certificates that the route gives.
        listed: Vec<CertificateDer<'static>>,
    },
}

impl Verifier {
    pub(super) fn new(trust: &Trust) -> io::Result<Self> {
        if trust.skip_verify {
            return Ok(Self::Skip);
        }
        let listed = if trust.ca.is_empty() {
            Vec::new()
        } else {
            certificates(&trust.ca).map_err(io::Error::other)?
        };
        let roots = if listed.is_empty() { Arc::clone(&SYSTEM_ROOTS) } else { root_store(listed.clone()) };
        let chains = WebPkiServerVerifier::builder_with_provider(roots, provider()).build();
        Ok(Self::Verify { chains: chains.map_err(io::Error::other)?, listed })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Self::Verify { chains, listed } = self else { return Ok(ServerCertVerified::assertion()) };
        let is_listed = listed.iter().any(|one| one[..] == leaf[..]);
        match chains.verify_server_cert(leaf, intermediates, name, ocsp, now) {
            // A listed certificate needs no issuer, and may be marked as a CA, as `openssl req -x509` does. Its dates
            // are checked before either.
            Err(Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::Other(_)))
                if is_listed =>
            {
                verify_server_name(&ParsedCertificate::try_from(leaf)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self {
            Self::Skip => Ok(HandshakeSignatureValid::assertion()),
            Self::Verify { chains, .. } => chains.verify_tls12_signature(message, certificate, signature),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self {
            Self::Skip => Ok(HandshakeSignatureValid::assertion()),
            Self::Verify { chains, .. } => chains.verify_tls13_signature(message, certificate, signature),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}
