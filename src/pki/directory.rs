//! A node's TLS directory.

use std::{
    fs::{self, DirBuilder, File},
    io::{self, Read as _},
    os::unix::fs::DirBuilderExt as _,
    path::Path,
    time::Duration,
};

use quorate_base::{Clock, durable};
use zeroize::Zeroizing;

use crate::{
    Authority, Certificate, Credentials, LIFETIMES, ManagerAddresses, PkiError, PrivateKey, Role, Subject,
    Tls, authority::BACKDATE,
};

pub(crate) const KEY: &str = "node-key.pem";
pub(crate) const CERTIFICATE: &str = "node.pem";
pub(crate) const ROOTS: &str = "ca.pem";
const MANAGERS: &str = "managers";
/// The CA key and the first administrator's certificate, until the cluster has stored them.
const BOOTSTRAP: &str = "bootstrap.pem";
/// Large enough for a system's CA bundle.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// What [`init`] left for the first leader to store.
pub struct Bootstrap {
    /// The new CA.
    pub authority: Authority,
    /// The first administrator's certificate.
    pub admin: Certificate,
    /// The lifetime of node certificates.
    pub lifetime: Duration,
}

/// Whether `dir` holds a node's certificate.
pub fn is_enrolled(dir: &Path) -> bool {
    dir.join(CERTIFICATE).exists()
}

/// Creates a CA and the first manager's identity in `dir`, and returns the first administrator's credentials.
///
/// # Errors
/// The directory is in use or cannot be written, or an argument is invalid.
pub fn init(dir: &Path, name: &str, lifetime: Duration) -> Result<Credentials, PkiError> {
    if is_enrolled(dir) {
        return Err(PkiError::invalid(format!(
            "{} already holds a node's certificate; use another directory",
            dir.display()
        )));
    }
    if !LIFETIMES.contains(&lifetime) {
        return Err(PkiError::invalid("the certificate lifetime must be between 1m and 3650d"));
    }
    crate::certificate::check_name(name)?;
    let now = Clock::system().now();
    let authority = Authority::generate(now)?;
    let key = PrivateKey::generate()?;
    let admin = Subject { name: "admin", role: Role::User, key: &key.public(), hosts: &[], revision: None };
    let certificate = authority.issue(admin, now, *LIFETIMES.end())?;
    write(dir, BOOTSTRAP, &Zeroizing::new(format!("{}{certificate}", *authority.key().to_pem())))?;
    enroll_offline(dir, name, &authority, "", lifetime)?;
    Ok(Credentials { ca: authority.root().to_owned(), certificate, key: key.to_pem().to_string() })
}

/// Gives `dir` a manager's certificate without a running cluster. `chain` holds the CA's cross-certificates.
///
/// # Errors
/// The directory cannot be written, or the name is invalid.
pub fn enroll_offline(
    dir: &Path,
    name: &str,
    authority: &Authority,
    chain: &str,
    lifetime: Duration,
) -> Result<(), PkiError> {
    let key = node_key(dir)?.public();
    let subject = Subject { name, role: Role::Manager, key: &key, hosts: &[], revision: None };
    let certificate = authority.issue(subject, Clock::system().now(), lifetime)?;
    write(dir, ROOTS, authority.root())?;
    write(dir, CERTIFICATE, &(certificate + chain))
}

impl Tls {
    /// What [`init`] left in this node's directory, if it is still there.
    ///
    /// # Errors
    /// The files are unreadable or damaged.
    pub fn bootstrap(&self) -> Result<Option<Bootstrap>, PkiError> {
        let Some(dir) = self.dir().filter(|dir| dir.join(BOOTSTRAP).exists()) else { return Ok(None) };
        let pem = Zeroizing::new(read(&dir.join(BOOTSTRAP))?);
        let own = Certificate::from_pem(&read(&dir.join(CERTIFICATE))?)?;
        Ok(Some(Bootstrap {
            authority: Authority::new(&read(&dir.join(ROOTS))?, PrivateKey::from_pem(&pem)?)?,
            admin: Certificate::from_pem(&pem)?,
            lifetime: own.not_after.since(own.not_before).saturating_sub(BACKDATE),
        }))
    }
}

/// Deletes the unencrypted CA key, if there is one.
pub(crate) fn remove_bootstrap(dir: &Path) -> Result<(), PkiError> {
    let path = dir.join(BOOTSTRAP);
    match fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(PkiError::File { path, error }),
        _ => Ok(()),
    }
}

/// The node's key, which is created on first use.
pub(crate) fn node_key(dir: &Path) -> Result<PrivateKey, PkiError> {
    let path = dir.join(KEY);
    if !path.exists() {
        write(dir, KEY, &PrivateKey::generate()?.to_pem())?;
    }
    parse(&path, PrivateKey::from_pem)
}

/// The last known managers. They are only hints, so damage is ignored.
pub(crate) fn managers(dir: &Path) -> Vec<ManagerAddresses> {
    let manager = |line: &str| {
        let fields: Vec<String> = line.split_whitespace().map(str::to_owned).collect();
        let [name, api, agents, raft] = <[String; 4]>::try_from(fields).ok()?;
        Some(ManagerAddresses { name, api, agents, raft })
    };
    read(&dir.join(MANAGERS)).unwrap_or_default().lines().filter_map(manager).collect()
}

/// Stores the managers that a node in `dir` connects to at its next start.
///
/// # Errors
/// The directory cannot be written.
pub fn write_managers(dir: &Path, managers: &[ManagerAddresses]) -> Result<(), PkiError> {
    let lines = managers.iter().map(|m| format!("{} {} {} {}\n", m.name, m.api, m.agents, m.raft));
    write(dir, MANAGERS, &lines.collect::<String>())
}

pub(crate) fn read(path: &Path) -> Result<String, PkiError> {
    let mut bytes = Zeroizing::new(Vec::new());
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    match read {
        Ok(size) if size as u64 > MAX_FILE_BYTES => {
            Err(PkiError::invalid(format!("{} is larger than 4 MiB", path.display())))
        }
        Ok(_) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        Err(error) => Err(PkiError::File { path: path.to_owned(), error }),
    }
}

/// Parses a file, naming it in errors.
pub(crate) fn parse<T>(path: &Path, parser: impl FnOnce(&str) -> Result<T, PkiError>) -> Result<T, PkiError> {
    parser(&Zeroizing::new(read(path)?))
        .map_err(|error| PkiError::invalid(format!("{}: {error}", path.display())))
}

/// Replaces a private file atomically and durably, unless it already has this content.
pub(crate) fn write(dir: &Path, name: &str, text: &str) -> Result<(), PkiError> {
    let path = dir.join(name);
    if read(&path).is_ok_and(|old| old == text) {
        return Ok(());
    }
    let created = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    // A manager and an agent process may share the directory, which `replace_private` allows for.
    let written = created.and_then(|()| durable::replace_private(&path, text.as_bytes()));
    written.map_err(|error| PkiError::File { path, error })
}
