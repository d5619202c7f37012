//! Creates keys and signs certificates.

use std::{ops::RangeInclusive, time::Duration};

use quorate_base::{Rng, Timestamp};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, PublicKeyData as _, SanType, SubjectPublicKeyInfo,
};
use rustls::pki_types::{CertificateSigningRequestDer, pem::PemObject as _};
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer as _, X509CertificationRequest};
use zeroize::Zeroizing;

use crate::{
    Certificate, JoinToken, MANAGER_NAME, PkiError, Role,
    certificate::{OFFLINE, ORGANIZATION, canonical_hosts, check_name, key_id, tidy_pem},
};

const DAY: u64 = 24 * 3600;
/// The default lifetime of a certificate.
pub const DEFAULT_LIFETIME: Duration = Duration::from_secs(90 * DAY);
/// The allowed lifetimes of node certificates.
pub const LIFETIMES: RangeInclusive<Duration> = Duration::from_secs(60)..=Duration::from_secs(3650 * DAY);
const ROOT_LIFETIME: Duration = Duration::from_secs(7300 * DAY);
/// Certificates are valid from this long before they were issued, to tolerate clock skew.
pub(crate) const BACKDATE: Duration = Duration::from_secs(3600);
const MAX_CSR_BYTES: usize = 16 << 10;

/// A private key.
pub struct PrivateKey(KeyPair);

impl PrivateKey {
    /// Generates an ECDSA P-256 key.
    ///
    /// # Errors
    /// The system has no randomness.
    pub fn generate() -> Result<Self, PkiError> {
        Ok(Self(KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?))
    }

    /// Reads a PKCS #8 key.
    ///
    /// # Errors
    /// The text does not start with one.
    pub fn from_pem(pem: &str) -> Result<Self, PkiError> {
        KeyPair::from_pem(pem).map(Self).map_err(|_| PkiError::invalid("expected a PEM private key"))
    }

    /// The key as PKCS #8.
    pub fn to_pem(&self) -> Zeroizing<String> {
        Zeroizing::new(self.0.serialize_pem())
    }

    /// The public half.
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.subject_public_key_info())
    }

    /// A PEM certificate signing request, which proves possession of the key.
    ///
    /// # Errors
    /// Signing failed.
    pub fn csr(&self) -> Result<String, PkiError> {
        Ok(CertificateParams::default().serialize_request(&self.0)?.pem()?)
    }

    /// A request for a public authority's certificate of `host`.
    ///
    /// # Errors
    /// The host is not ASCII, or signing failed.
    pub fn site_csr(&self, host: &str) -> Result<CertificateSigningRequestDer<'static>, PkiError> {
        let mut params = CertificateParams::new([host.to_owned()])?;
        // An authority takes a common name for a further host, and the library's default is none of the order's.
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&self.0)?.into())
    }
}

/// A public key to certify.
#[derive(Clone, Debug)]
pub struct PublicKey(Vec<u8>);

impl PublicKey {
    /// The key of a PEM certificate signing request. The subject and extensions that it asks for are ignored.
    ///
    /// # Errors
    /// The request is malformed, too large or wrongly signed.
    pub fn from_csr(pem: &str) -> Result<Self, PkiError> {
        if pem.len() > MAX_CSR_BYTES {
            return Err(PkiError::invalid("the certificate signing request is larger than 16 KiB"));
        }
        let invalid = |why| PkiError::invalid(format!("invalid certificate signing request: {why}"));
        let der = CertificateSigningRequestDer::from_pem_slice(tidy_pem(pem).as_bytes());
        let der = der.map_err(|_| invalid("expected -----BEGIN CERTIFICATE REQUEST-----"))?;
        // rcgen's parser infers the curve from the signature's hash, which is wrong for P-384 with SHA-256.
        let (_, request) =
            X509CertificationRequest::from_der(&der).map_err(|_| invalid("it is malformed"))?;
        let key = SubjectPublicKeyInfo::from_der(request.certification_request_info.subject_pki.raw).ok();
        let key = key.filter(|_| request.verify_signature().is_ok());
        let key = key.ok_or_else(|| {
            invalid("it must be signed by its RSA (2048 bits or more), P-256, P-384 or Ed25519 key")
        })?;
        Ok(Self(key.subject_public_key_info()))
    }

    /// The key of a certificate.
    pub fn of(certificate: &Certificate) -> Self {
        Self(certificate.public_key.clone())
    }

    /// The ID of its holder.
    pub fn id(&self) -> String {
        key_id(&self.0)
    }
}

/// The contents of a certificate to issue.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The holder's name.
    pub name: &'a str,
    /// The holder's role.
    pub role: Role,
    /// The holder's key.
    pub key: &'a PublicKey,
    /// Host names and IP addresses. Only managers get them.
    pub hosts: &'a [String],
    /// See [`Certificate::revision`].
    pub revision: Option<u64>,
}

/// A root certificate with its private key.
pub struct Authority {
    root: String,
    key: PrivateKey,
}

impl Authority {
    /// Creates a new root.
    ///
    /// # Errors
    /// Key generation or signing failed.
    pub fn generate(now: Timestamp) -> Result<Self, PkiError> {
        let key = PrivateKey::generate()?;
        Ok(Self { root: root_params(&key, now)?.self_signed(&key.0)?.pem(), key })
    }

    /// Combines a PEM root and its key.
    ///
    /// # Errors
    /// They do not belong together.
    pub fn new(root: &str, key: PrivateKey) -> Result<Self, PkiError> {
        if Certificate::from_pem(root)?.public_key != key.public().0 {
            return Err(PkiError::invalid("the CA key does not match the root certificate"));
        }
        Ok(Self { root: root.to_owned(), key })
    }

    /// The PEM root certificate.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// The private key.
    pub const fn key(&self) -> &PrivateKey {
        &self.key
    }

    /// Signs `next`, so that clients that trust only this root accept the certificates of the next.
    ///
    /// # Errors
    /// Signing failed.
    pub fn cross_sign(&self, next: &Self, now: Timestamp) -> Result<String, PkiError> {
        Ok(root_params(&next.key, now)?.signed_by(&next.key.0, &self.issuer()?)?.pem())
    }

    /// Issues a PEM certificate. Only a manager's is valid for a server.
    ///
    /// # Errors
    /// A name or the key is not valid.
    pub fn issue(
        &self,
        subject: Subject<'_>,
        now: Timestamp,
        lifetime: Duration,
    ) -> Result<String, PkiError> {
        let Subject { name, role, key, hosts, revision } = subject;
        check_name(name)?;
        let mut params = params(&role.to_string(), name, now, lifetime)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if role == Role::Manager {
            let mut hosts = canonical_hosts(hosts)?;
            hosts.insert(MANAGER_NAME.to_owned());
            params.subject_alt_names = CertificateParams::new(Vec::from_iter(hosts))?.subject_alt_names;
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let revision = revision.map_or_else(|| OFFLINE.to_owned(), |revision| revision.to_string());
        params
            .subject_alt_names
            .push(SanType::URI(format!("quorate:{role}/{}/{revision}", key.id()).try_into()?));
        Ok(params.signed_by(&SubjectPublicKeyInfo::from_der(&key.0)?, &self.issuer()?)?.pem())
    }

    /// The join token with this ID. Its secret is derived from the CA key, so that a retried request gets the same
    /// token although only a hash is stored.
    ///
    /// # Errors
    /// The root is malformed.
    pub fn join_token(&self, role: Role, id: &str) -> Result<JoinToken, PkiError> {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, self.key.0.serialized_der());
        let secret = ring::hmac::sign(&key, format!("join token {role} {id}").as_bytes());
        Ok(JoinToken::new(role, id, &Certificate::from_pem(&self.root)?, secret.as_ref()))
    }

    fn issuer(&self) -> Result<Issuer<'static, &KeyPair>, PkiError> {
        Ok(Issuer::from_ca_cert_pem(&self.root, &self.key.0)?)
    }
}

fn root_params(key: &PrivateKey, now: Timestamp) -> Result<CertificateParams, PkiError> {
    let mut params = params("ca", &format!("Quorate CA {}", key.public().id()), now, ROOT_LIFETIME)?;
    // Nothing renews a root, so one from a clock that was ahead must be valid once that is corrected.
    params.not_before = OffsetDateTime::UNIX_EPOCH;
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    Ok(params)
}

fn params(unit: &str, name: &str, now: Timestamp, lifetime: Duration) -> Result<CertificateParams, PkiError> {
    let date = |at: Timestamp| {
        OffsetDateTime::from_unix_timestamp((at.as_millis() / 1000).cast_signed())
            .map_err(|_| PkiError::invalid("the certificate's validity is out of range"))
    };
    let mut params = CertificateParams::default();
    params.not_before = date(now.saturating_sub(BACKDATE))?;
    params.not_after = date(now.saturating_add(lifetime))?;
    // The default is derived from the key, which a renewal keeps.
    params.serial_number = Some(Rng::from_entropy().bytes::<16>().to_vec().into());
    params.use_authority_key_identifier_extension = true;
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::OrganizationName, ORGANIZATION);
    params.distinguished_name.push(DnType::OrganizationalUnitName, unit);
    params.distinguished_name.push(DnType::CommonName, name);
    Ok(params)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rotation_under_a_clock_that_was_ahead_leaves_a_valid_chain() {
        let now = Timestamp::from_millis(1_800_000_000_000);
        let ahead = now.saturating_add(Duration::from_secs(365 * DAY));
        let old = Authority::generate(now).unwrap();
        let new = Authority::generate(ahead).unwrap();
        let key = PrivateKey::generate().unwrap().public();
        let subject = Subject { name: "n1", role: Role::Agent, key: &key, hosts: &[], revision: None };
        let chain =
            new.issue(subject, now, DEFAULT_LIFETIME).unwrap() + &old.cross_sign(&new, ahead).unwrap();
        let roots = crate::verify::Roots::parse(old.root()).unwrap();
        assert_eq!(roots.verify_client(&Certificate::from_pem(&chain).unwrap(), now), Ok(()));
    }

    #[test]
    fn the_request_for_a_site_names_only_its_host() {
        use x509_parser::extensions::{GeneralName, ParsedExtension};

        let der = PrivateKey::generate().unwrap().site_csr("*.example.org").unwrap();
        let (_, request) = X509CertificationRequest::from_der(&der).unwrap();
        request.verify_signature().unwrap();
        assert_eq!(request.certification_request_info.subject.iter().count(), 0);
        let extensions: Vec<_> = request.requested_extensions().unwrap().collect();
        let [ParsedExtension::SubjectAlternativeName(names)] = extensions[..] else {
            panic!("{extensions:?}")
        };
        assert_eq!(names.general_names, [GeneralName::DNSName("*.example.org")]);
    }

    #[test]
    fn handshakes_use_the_curves_that_ring_accelerates() {
        assert_eq!(PrivateKey::generate().unwrap().0.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        assert_eq!(crate::verify::PROVIDER.kx_groups[0].name(), rustls::NamedGroup::X25519);
    }
}
