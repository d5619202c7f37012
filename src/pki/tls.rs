//! A process's TLS credentials. Every handshake uses the current ones, so they can change while it runs.

use std::{
    collections::BTreeSet,
    fmt, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use quorate_base::{Timestamp, sync::lock};
use rustls::{
    ClientConfig, ServerConfig,
    client::{Resumption, danger::ServerCertVerifier},
    pki_types::{PrivateKeyDer, ServerName, pem::PemObject as _},
    server::NoServerSessionStorage,
    sign::{CertifiedKey, SigningKey, SingleCertAndKey},
};
use tokio::sync::watch;
use zeroize::Zeroizing;

use crate::{
    Certificate, Identity, LocalRoute, MANAGER_NAME, Membership, PkiError, Profile, Role,
    certificate::{canonical_hosts, parse_pem, tidy_pem},
    directory,
    verify::{Demand, PROVIDER, Roots},
};

/// Where Linux distributions and macOS keep their CA bundles.
const SYSTEM_ROOTS: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Trusted roots and an optional identity. Clones share them, and only clones are equal.
#[derive(Clone)]
pub struct Tls {
    pub(crate) shared: Arc<Shared>,
    /// Whether plain text is allowed too.
    pub(crate) permissive: bool,
}

pub(crate) struct Shared {
    dir: Option<PathBuf>,
    pub(crate) material: Mutex<Material>,
    pub(crate) membership: watch::Sender<Membership>,
    pub(crate) local: watch::Sender<LocalManager>,
}

/// What renewal and the dialer need to know about the manager on this machine.
#[derive(Clone, Default)]
pub(crate) struct LocalManager {
    pub(crate) names: BTreeSet<String>,
    /// The cluster's floating addresses, which are names too.
    pub(crate) floating: BTreeSet<String>,
    pub(crate) address: Option<String>,
    /// The agent port of a leader that has called it, and that it may have forgotten.
    pub(crate) leader: Option<String>,
    pub(crate) routes: Vec<LocalRoute>,
}

#[derive(Clone, Default)]
pub(crate) struct Material {
    /// `None` only while a joining node downloads the root.
    pub(crate) roots: Option<Arc<Roots>>,
    pub(crate) own: Option<Arc<KeyedCertificate>>,
    /// The operator's API certificate, and the paths of it and its key.
    pub(crate) api: Option<Arc<(KeyedCertificate, PathBuf, PathBuf)>>,
}

pub(crate) struct KeyedCertificate {
    pub(crate) certificate: Certificate,
    pub(crate) keyed: Arc<CertifiedKey>,
}

impl KeyedCertificate {
    pub(crate) fn new(pem: &str, key: Arc<dyn SigningKey>) -> Result<Self, PkiError> {
        let keyed = CertifiedKey::new(parse_pem(pem)?, key);
        let certificate = Certificate::from_chain(&keyed.cert)?;
        keyed.keys_match().map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => {
                PkiError::invalid("the certificate does not match the private key")
            }
            other => PkiError::invalid(format!("unusable certificate: {other}")),
        })?;
        Ok(Self { certificate, keyed: Arc::new(keyed) })
    }

    fn load(certificate: &Path, key: &Path) -> Result<Self, PkiError> {
        let key = directory::parse(key, signing_key)?;
        directory::parse(certificate, |pem| Self::new(pem, key))
    }
}

fn signing_key(pem: &str) -> Result<Arc<dyn SigningKey>, PkiError> {
    let key = PrivateKeyDer::from_pem_slice(Zeroizing::new(tidy_pem(pem)).as_bytes()).ok();
    let key = key.and_then(|key| PROVIDER.key_provider.load_private_key(key).ok());
    key.ok_or_else(|| PkiError::invalid("expected an unencrypted PEM private key (RSA, ECDSA or Ed25519)"))
}

impl Tls {
    /// Credentials for an API client: PEM roots (by default the system's), and optionally a certificate and its key.
    ///
    /// # Errors
    /// One of them is malformed, or the key does not match.
    pub fn client(ca: Option<&str>, identity: Option<(&str, &str)>) -> Result<Self, PkiError> {
        let roots = match ca {
            Some(pem) => {
                Roots::parse(pem).map_err(|error| PkiError::invalid(format!("invalid CA: {error}")))?
            }
            None => system_roots()?,
        };
        let own = identity.map(|(pem, key)| KeyedCertificate::new(pem, signing_key(key)?)).transpose();
        let own = own.map_err(|error| PkiError::invalid(format!("invalid client certificate: {error}")))?;
        Ok(Self::new(None, false, Material { roots: Some(roots), own: own.map(Arc::new), api: None }))
    }

    pub(crate) fn load(dir: &Path, permissive: bool) -> Result<Self, PkiError> {
        let path = dir.join(directory::CERTIFICATE);
        if matches!(path.try_exists(), Ok(false)) {
            return Err(PkiError::invalid(format!(
                "{} holds no node certificate; get one with `quorate cluster join` or `quorate ca enroll`",
                dir.display()
            )));
        }
        let own = KeyedCertificate::load(&path, &dir.join(directory::KEY))?;
        if !matches!(own.certificate.role(), Some(Role::Manager | Role::Agent)) {
            return Err(PkiError::invalid(format!("{} is not a node's certificate", path.display())));
        }
        let roots = directory::parse(&dir.join(directory::ROOTS), Roots::parse)?;
        Ok(Self::new(
            Some(dir),
            permissive,
            Material { roots: Some(roots), own: Some(Arc::new(own)), api: None },
        ))
    }

    pub(crate) fn new(dir: Option<&Path>, permissive: bool, material: Material) -> Self {
        let role = material.own.as_ref().and_then(|own| own.certificate.role()).unwrap_or(Role::User);
        let managers = dir.map(directory::managers).unwrap_or_default();
        let shared = Arc::new(Shared {
            dir: dir.map(Path::to_owned),
            material: Mutex::new(material),
            membership: watch::Sender::new(Membership { role, removed: false, managers }),
            local: watch::Sender::default(),
        });
        Self { shared, permissive }
    }

    pub(crate) fn material(&self) -> Material {
        lock(&self.shared.material).clone()
    }

    /// A node's TLS directory.
    pub fn dir(&self) -> Option<&Path> {
        self.shared.dir.as_deref()
    }

    /// The current certificate.
    pub fn certificate(&self) -> Option<Certificate> {
        Some(self.material().own?.certificate.clone())
    }

    /// The holder of the current certificate.
    pub fn identity(&self) -> Option<Identity> {
        self.material().own?.certificate.identity.clone()
    }

    /// The trusted PEM roots.
    pub fn roots(&self) -> String {
        self.material().roots.map(|roots| roots.pem.clone()).unwrap_or_default()
    }

    /// When the `node`, `ca` and `api` certificates expire.
    pub fn expiries(&self) -> Vec<(&'static str, Timestamp)> {
        self.validities().into_iter().map(|(name, _, end)| (name, end)).collect()
    }

    /// From when and until when those certificates are valid.
    pub fn validities(&self) -> Vec<(&'static str, Timestamp, Timestamp)> {
        let Material { own, api, .. } = self.material();
        let validity =
            |name, certificate: &Certificate| (name, certificate.not_before, certificate.not_after);
        let node = own.map(|own| validity("node", &own.certificate));
        let ca = Certificate::from_pem(&self.roots()).ok().map(|root| validity("ca", &root));
        [node, ca, api.map(|api| validity("api", &api.0.certificate))].into_iter().flatten().collect()
    }

    /// The node's role and the managers, which [`Self::renew`] keeps current.
    pub fn membership(&self) -> watch::Receiver<Membership> {
        self.shared.membership.subscribe()
    }

    /// Adds host names or IP addresses to the certificate that this node gets as a manager.
    ///
    /// # Errors
    /// A name is invalid, or there are too many.
    pub fn add_names(&self, names: &[String]) -> Result<(), PkiError> {
        let mut all = canonical_hosts(names)?;
        all.extend(self.shared.local.borrow().names.iter().cloned());
        let all = canonical_hosts(&Vec::from_iter(all))?;
        self.shared.local.send_modify(|local| local.names.extend(all));
        Ok(())
    }

    /// Like [`Self::add_names`] for the floating addresses, but replaces those of the last call.
    ///
    /// # Errors
    /// The certificate would have too many names.
    pub fn set_floating_names(&self, addresses: &[String]) -> Result<(), PkiError> {
        let floating = canonical_hosts(addresses)?;
        canonical_hosts(&Vec::from_iter(&self.shared.local.borrow().names | &floating))?;
        self.shared.local.send_modify(|local| local.floating = floating);
        Ok(())
    }

    /// Lets [`Self::renew`] use the manager in this process, at its agent port.
    pub fn set_local_manager(&self, address: String) {
        self.shared.local.send_modify(|local| local.address = Some(address));
    }

    /// Lets [`Self::renew`] use the agent port of a leader that this node does not know.
    pub fn learn_leader(&self, address: &str) {
        let address = Some(address.to_owned());
        self.shared
            .local
            .send_if_modified(|local| std::mem::replace(&mut local.leader, address) != local.leader);
    }

    /// The same certificate, for connections that accept any server.
    pub(crate) fn trusting_anyone(&self) -> Self {
        Self::new(None, false, Material { roots: None, ..self.material() })
    }

    /// Serves this certificate to API clients that do not ask for [`MANAGER_NAME`]. [`Self::renew`] reloads it.
    ///
    /// # Errors
    /// A file is unreadable or malformed, or the key does not match. The previous certificate stays in use.
    pub fn set_api_certificate(&self, certificate: &Path, key: &Path) -> Result<(), PkiError> {
        let loaded = KeyedCertificate::load(certificate, key)?;
        lock(&self.shared.material).api = Some(Arc::new((loaded, certificate.to_owned(), key.to_owned())));
        Ok(())
    }

    /// Whether a trusted root signed this client certificate, and it is valid at `now`.
    pub fn trusts(&self, certificate: &Certificate, now: Timestamp) -> bool {
        self.material().roots.is_some_and(|roots| roots.verify_client(certificate, now).is_ok())
    }

    /// Whether a trusted root signed this certificate for a manager. It may have expired.
    pub fn trusts_manager(&self, certificate: &Certificate) -> bool {
        self.material()
            .roots
            .is_some_and(|roots| roots.verify_manager(&certificate.leaf, &certificate.intermediates).is_ok())
    }

    /// The configuration and server name for one connection to `host`. A cluster's own CA vouches for the manager
    /// role instead of an address, so managers can move and sit behind load balancers.
    pub(crate) fn client_config(&self, host: &str) -> io::Result<(ClientConfig, ServerName<'static>)> {
        let Material { roots, own, .. } = self.material();
        let is_manager = own.as_ref().is_some_and(|own| own.certificate.role() == Some(Role::Manager));
        let (verifier, name): (Arc<dyn ServerCertVerifier>, &str) = match roots {
            None => (Arc::new(Demand::KeyPossession), MANAGER_NAME),
            Some(roots) if !roots.of_cluster => (roots.servers.clone(), host),
            Some(roots) if is_manager => (Arc::new(Demand::Manager(roots)), MANAGER_NAME),
            Some(roots) => (Arc::new(Demand::UnexpiredManager(roots)), MANAGER_NAME),
        };
        let builder =
            ClientConfig::builder_with_provider(PROVIDER.clone()).with_safe_default_protocol_versions();
        let builder =
            builder.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(verifier);
        let mut config = match own {
            Some(own) => {
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own.keyed.clone())))
            }
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![b"h2".to_vec()];
        Ok((config, ServerName::try_from(name.to_owned()).map_err(io::Error::other)?))
    }

    /// The configuration for one client that asked for `server_name`.
    pub(crate) fn server_config(
        &self,
        profile: Profile,
        server_name: Option<&str>,
    ) -> io::Result<ServerConfig> {
        let Material { roots: Some(roots), own: Some(own), api } = self.material() else {
            return Err(io::Error::other("this process has no certificate"));
        };
        let api = api.filter(|_| profile == Profile::Api && server_name != Some(MANAGER_NAME));
        let keyed = api.map_or_else(|| own.keyed.clone(), |api| api.0.keyed.clone());
        let demand = if profile == Profile::Peer { Demand::Manager(roots) } else { Demand::KeyPossession };
        let mut config = ServerConfig::builder_with_provider(PROVIDER.clone())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .with_client_cert_verifier(Arc::new(demand))
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(keyed)));
        // A resumed session would keep an old certificate.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        Ok(config)
    }
}

fn system_roots() -> Result<Arc<Roots>, PkiError> {
    let chosen = std::env::var_os("SSL_CERT_FILE").map(PathBuf::from);
    let path = chosen.or_else(|| SYSTEM_ROOTS.into_iter().map(PathBuf::from).find(|path| path.exists()));
    let path =
        path.ok_or_else(|| PkiError::invalid("this system has no CA bundle; specify the CA certificate"))?;
    directory::parse(&path, Roots::parse)
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.identity()).finish()
    }
}

impl PartialEq for Tls {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared) && self.permissive == other.permissive
    }
}

impl Eq for Tls {}
