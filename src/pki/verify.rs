//! Certificate verification policies. All checks of signatures and chains are rustls's.

use std::{
    sync::{Arc, LazyLock},
    time::Duration,
};

use quorate_base::Timestamp;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    },
    crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use crate::{Certificate, MANAGER_NAME, PkiError, certificate::parse_pem};

#[allow(
    deprecated,
    reason = "ring lacks post-quantum key exchange, a limit that docs/operate/security.md states"
)]
pub(crate) static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
    use rustls::crypto::ring::{default_provider, kx_group};
    // The default prefers P-384, which ring computes slowly enough to delay a failover.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(CryptoProvider { kx_groups, ..default_provider() })
});

/// A set of trusted roots.
#[derive(Debug)]
pub(crate) struct Roots {
    pub(crate) pem: String,
    /// Whether they are a cluster's own, rather than a public or corporate CA's.
    pub(crate) of_cluster: bool,
    pub(crate) servers: Arc<WebPkiServerVerifier>,
    clients: Arc<dyn ClientCertVerifier>,
}

impl Roots {
    pub(crate) fn parse(pem: &str) -> Result<Arc<Self>, PkiError> {
        let all = parse_pem(pem)?;
        let of_cluster =
            all.chunks(1).all(|root| Certificate::from_chain(root).is_ok_and(|root| root.from_quorate));
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(all);
        let store = Arc::new(store);
        let invalid = |_| PkiError::invalid("not a valid CA certificate");
        let servers = WebPkiServerVerifier::builder_with_provider(store.clone(), PROVIDER.clone())
            .build()
            .map_err(invalid)?;
        let clients =
            WebPkiClientVerifier::builder_with_provider(store, PROVIDER.clone()).build().map_err(invalid)?;
        Ok(Arc::new(Self { pem: pem.to_owned(), of_cluster, servers, clients }))
    }

    pub(crate) fn verify_client(&self, certificate: &Certificate, now: Timestamp) -> Result<(), Error> {
        self.clients.verify_client_cert(&certificate.leaf, &certificate.intermediates, unix(now)).map(drop)
    }

    /// Verifies a manager's certificate as of the time it was issued. Managers must be able to form a quorum after
    /// all their certificates have expired.
    pub(crate) fn verify_manager(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<ServerCertVerified, Error> {
        self.verify_manager_from(leaf, intermediates, unix(Timestamp::EPOCH))
    }

    /// Verifies a manager's certificate as of `earliest`, or of the time it was issued if that is later.
    fn verify_manager_from(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        earliest: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let parsed =
            Certificate::from_chain(std::slice::from_ref(leaf)).map_err(|_| CertificateError::BadEncoding)?;
        let time = earliest.max(unix(parsed.issued_at()));
        let name = ServerName::try_from(MANAGER_NAME).map_err(|_| CertificateError::NotValidForName)?;
        self.servers.verify_server_cert(leaf, intermediates, &name, &[], time)
    }
}

fn unix(time: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_millis(time.as_millis()))
}

/// What a handshake demands of the other side, which always has to prove that it holds its certificate's key.
#[derive(Debug)]
pub(crate) enum Demand {
    /// A manager's certificate, even if it has expired.
    Manager(Arc<Roots>),
    /// A manager's certificate that has not expired. It may date from the future: a manager whose clock is ahead issues
    /// itself such a one, and would otherwise lose its agents and mark them down.
    UnexpiredManager(Arc<Roots>),
    /// Nothing more. A server then looks the key up in the cluster state for each request. A client only downloads
    /// the root, to compare it with its join token.
    KeyPossession,
}

impl Demand {
    fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match self {
            Self::Manager(roots) => roots.verify_manager(leaf, intermediates),
            Self::UnexpiredManager(roots) => roots.verify_manager_from(leaf, intermediates, now),
            Self::KeyPossession => Ok(ServerCertVerified::assertion()),
        }
    }
}

macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, certificate, signed, &PROVIDER.signature_verification_algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, certificate, signed, &PROVIDER.signature_verification_algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Demand {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, intermediates, now)
    }

    verify_signatures!();
}

impl ClientCertVerifier for Demand {
    fn client_auth_mandatory(&self) -> bool {
        !matches!(self, Self::KeyPossession)
    }

    /// Empty, because clients withhold a certificate from an unlisted issuer, such as a root that was rotated out.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify(leaf, intermediates, now).map(|_| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
