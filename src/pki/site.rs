//! TLS outside the cluster's own CA: the gateway's certificates, and the roots of an ACME directory.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ResolvesServerCert;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use zeroize::Zeroizing;

use crate::certificate::{parse_pem, tidy_pem};
use crate::verify::PROVIDER;
use crate::{Certificate, PkiError};

/// A site's certificate chain with the matching key.
#[derive(Clone, Debug)]
pub struct SiteCertificate {
    /// The site's own certificate.
    pub leaf: Certificate,
    /// The chain and key, for handshakes.
    pub key: Arc<CertifiedKey>,
}

impl SiteCertificate {
    /// Reads a chain and a key, in any order.
    ///
    /// # Errors
    /// One of them is missing or malformed, or they do not belong together.
    pub fn from_pem(pem: &[u8]) -> Result<Self, PkiError> {
        // Concatenated files may each have a byte order mark and lack their last line break.
        let joined =
            String::from_utf8_lossy(pem).replace('\u{feff}', "").replace("-----BEGIN", "\n-----BEGIN");
        let text = Zeroizing::new(tidy_pem(&joined));
        let mut chain = parse_pem(&text)?;
        let key = PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|_| {
            PkiError::invalid("expected an unencrypted PEM private key beside the certificate")
        })?;
        let key = PROVIDER.key_provider.load_private_key(key).map_err(|_| {
            PkiError::invalid(
                "the private key must be unencrypted RSA of 2048 to 4096 bits, P-256, P-384 or Ed25519",
            )
        })?;
        let own = chain
            .iter()
            .position(|one| CertifiedKey::new(vec![one.clone()], key.clone()).keys_match().is_ok());
        let own = own.ok_or_else(|| {
            PkiError::invalid("the private key belongs to none of the X.509 v3 certificates")
        })?;
        chain[..=own].rotate_right(1);
        Ok(Self { leaf: Certificate::from_chain(&chain)?, key: Arc::new(CertifiedKey::new(chain, key)) })
    }

    /// Whether it is valid for a route's host. Any certificate may serve the route without a host.
    pub fn covers(&self, host: &str) -> bool {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}")).unwrap_or_default();
        let matches = |name: &String| name.eq_ignore_ascii_case(host) || name.eq_ignore_ascii_case(&wildcard);
        host.is_empty() || self.leaf.names.iter().any(matches)
    }
}

/// The settings of an HTTPS server.
///
/// # Errors
/// The TLS library rejects them.
pub fn server_config(certificates: Arc<dyn ResolvesServerCert>) -> Result<ServerConfig, PkiError> {
    let builder = ServerConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions();
    let mut config = builder.map_err(rejected)?.with_no_client_auth().with_cert_resolver(certificates);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(config)
}

/// The settings of a client that trusts only the roots in `pem`.
///
/// # Errors
/// The text holds no valid certificate.
pub fn client_config(pem: &str) -> Result<ClientConfig, PkiError> {
    let mut roots = RootCertStore::empty();
    parse_pem(pem)?.into_iter().try_for_each(|root| roots.add(root)).map_err(rejected)?;
    let builder = ClientConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions();
    Ok(builder.map_err(rejected)?.with_root_certificates(roots).with_no_client_auth())
}

/// The certificates in a PEM text.
///
/// # Errors
/// It holds none, or a malformed one.
pub fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    parse_pem(pem)
}

/// The cryptography for a client that trusts the system's roots.
pub fn provider() -> Arc<CryptoProvider> {
    PROVIDER.clone()
}

fn rejected(error: rustls::Error) -> PkiError {
    PkiError::invalid(error.to_string())
}
