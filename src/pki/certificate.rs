//! Reads the cluster's certificates.

use std::{collections::BTreeSet, fmt, net::IpAddr, str::FromStr};

use quorate_base::Timestamp;
use ring::digest::{SHA256, digest};
use rustls::pki_types::{CertificateDer, ServerName, pem::PemObject as _};
use x509_parser::{certificate::X509Certificate, extensions::GeneralName, time::ASN1Time};

use crate::PkiError;

/// The DNS name that every manager's certificate has, and no other.
pub const MANAGER_NAME: &str = "manager.quorate.internal";
/// The organization in all subjects.
pub(crate) const ORGANIZATION: &str = "Quorate";
/// The revision of a certificate that was issued without a running cluster.
pub(crate) const OFFLINE: &str = "offline";
/// The maximum number of host names in a manager's certificate.
const MAX_NAMES: usize = 64;

/// The role of a certificate's holder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A node in the control plane. It may also run tasks.
    Manager,
    /// A node that only runs tasks.
    Agent,
    /// An API client.
    User,
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Manager => "manager",
            Self::Agent => "agent",
            Self::User => "user",
        })
    }
}

impl FromStr for Role {
    type Err = PkiError;

    fn from_str(text: &str) -> Result<Self, PkiError> {
        let role = [Self::Manager, Self::Agent, Self::User].into_iter().find(|role| role.to_string() == text);
        role.ok_or_else(|| PkiError::invalid(format!("unknown role {text:?}; use manager, agent or user")))
    }
}

/// A node or a user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// Its name.
    pub name: String,
    /// Its role.
    pub role: Role,
    /// A hash of its public key.
    pub id: String,
}

/// A parsed certificate and its chain. Parsing verifies nothing.
#[derive(Clone, Debug)]
pub struct Certificate {
    /// Whom it claims to belong to, if it is a node's or a user's. The ID is computed from the key.
    pub identity: Option<Identity>,
    /// The revision of the state that it was issued from, unless it was issued offline.
    pub revision: Option<u64>,
    /// The start of its validity.
    pub not_before: Timestamp,
    /// The end of its validity.
    pub not_after: Timestamp,
    /// Its DNS names and IP addresses.
    pub names: BTreeSet<String>,
    pub(crate) leaf: CertificateDer<'static>,
    pub(crate) intermediates: Vec<CertificateDer<'static>>,
    pub(crate) public_key: Vec<u8>,
    pub(crate) from_quorate: bool,
    subject: Vec<u8>,
    issuer: Vec<u8>,
}

impl Certificate {
    /// Parses a PEM chain.
    ///
    /// # Errors
    /// The text holds no valid certificate.
    pub fn from_pem(pem: &str) -> Result<Self, PkiError> {
        Self::from_chain(&parse_pem(pem)?)
    }

    /// When a cluster's CA issued it, by that manager's clock.
    #[must_use]
    pub fn issued_at(&self) -> Timestamp {
        self.not_before.saturating_add(crate::authority::BACKDATE)
    }

    pub(crate) fn from_chain(chain: &[CertificateDer<'_>]) -> Result<Self, PkiError> {
        let invalid = || PkiError::invalid("not a valid X.509 certificate");
        let (leaf, intermediates) = chain.split_first().ok_or_else(invalid)?;
        let (_, x509) = x509_parser::parse_x509_certificate(leaf).map_err(|_| invalid())?;
        let names = x509.subject_alternative_name().map_err(|_| invalid())?;
        let names = names.map_or(&[][..], |names| &names.value.general_names);
        let (identity, revision) = names.iter().find_map(|name| claim(&x509, name)).unzip();
        let from_quorate = x509.subject().iter_organization().any(|o| o.as_str().ok() == Some(ORGANIZATION));
        Ok(Self {
            identity,
            revision: revision.flatten(),
            not_before: timestamp(x509.validity().not_before),
            not_after: timestamp(x509.validity().not_after),
            names: names.iter().filter_map(host).collect(),
            leaf: leaf.clone().into_owned(),
            intermediates: intermediates.iter().map(|one| one.clone().into_owned()).collect(),
            public_key: x509.public_key().raw.to_vec(),
            from_quorate,
            subject: x509.subject().as_raw().to_vec(),
            issuer: x509.issuer().as_raw().to_vec(),
        })
    }

    /// The certificate without its chain.
    pub const fn der(&self) -> &CertificateDer<'static> {
        &self.leaf
    }

    /// The SHA-256 hash of the certificate, in hexadecimal.
    pub fn fingerprint(&self) -> String {
        hex::encode(digest(&SHA256, &self.leaf))
    }

    /// Whether it names the PEM `root` as its issuer. The signature is not checked.
    pub fn names_issuer(&self, root: &str) -> bool {
        Self::from_pem(root).is_ok_and(|root| root.subject == self.issuer)
    }

    /// The role that it claims.
    pub fn role(&self) -> Option<Role> {
        self.identity.as_ref().map(|identity| identity.role)
    }
}

/// Reads the URI `quorate:ROLE/ID/REVISION` and the common name.
fn claim(x509: &X509Certificate<'_>, name: &GeneralName<'_>) -> Option<(Identity, Option<u64>)> {
    let GeneralName::URI(uri) = name else { return None };
    let (role, rest) = uri.strip_prefix("quorate:")?.split_once('/')?;
    let (id, revision) = rest.split_once('/')?;
    let revision = if revision == OFFLINE { None } else { Some(revision.parse().ok()?) };
    let name = x509.subject().iter_common_name().next()?.as_str().ok()?;
    let identity =
        Identity { name: name.to_owned(), role: role.parse().ok()?, id: key_id(x509.public_key().raw) };
    (identity.id == id && check_name(name).is_ok()).then_some((identity, revision))
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}

fn timestamp(time: ASN1Time) -> Timestamp {
    Timestamp::from_millis(u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1000))
}

/// Checks the name of a certificate's holder.
///
/// # Errors
/// It is empty, too long or has an illegal character.
pub fn check_name(name: &str) -> Result<(), PkiError> {
    let legal = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    if (1..=64).contains(&name.len()) && name.chars().all(legal) {
        return Ok(());
    }
    Err(PkiError::invalid("a name must have 1 to 64 letters, digits and -_.@"))
}

/// Validates host names and IP addresses, and spells them as a parsed certificate does.
pub(crate) fn canonical_hosts(names: &[String]) -> Result<BTreeSet<String>, PkiError> {
    if names.len() > MAX_NAMES {
        return Err(PkiError::invalid(format!("a certificate can have at most {MAX_NAMES} names")));
    }
    let canonical = |name: &String| {
        let bare = name.trim().trim_matches(['[', ']']).trim_end_matches('.');
        match bare.parse::<IpAddr>() {
            Ok(ip) => Ok(ip.to_string()),
            Err(_) if ServerName::try_from(bare.strip_prefix("*.").unwrap_or(bare)).is_ok() => {
                Ok(bare.to_ascii_lowercase())
            }
            Err(_) => Err(PkiError::invalid(format!(
                "invalid API name {name:?}: use a host name or an IP address, without a port"
            ))),
        }
    };
    names.iter().map(canonical).collect()
}

/// Removes what editors and copying add to PEM: a byte order mark, indentation and carriage returns.
pub(crate) fn tidy_pem(pem: &str) -> String {
    pem.trim_start_matches('\u{feff}').lines().flat_map(|line| [line.trim(), "\n"]).collect()
}

/// The certificates in a PEM text; at least one.
pub(crate) fn parse_pem(pem: &str) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(tidy_pem(pem).as_bytes()).collect();
    let all = all.ok().filter(|all| !all.is_empty());
    all.ok_or_else(|| PkiError::invalid("expected a PEM certificate (-----BEGIN CERTIFICATE-----)"))
}

/// The first 160 bits of the SHA-256 hash of a `SubjectPublicKeyInfo`.
pub(crate) fn key_id(public_key: &[u8]) -> String {
    hex::encode(&digest(&SHA256, public_key).as_ref()[..20])
}
