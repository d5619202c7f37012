//! A user's credentials and their files.

use std::path::{Path, PathBuf};

use crate::{PkiError, check_name, directory};

/// A user's credentials, as PEM.
#[derive(Clone)]
pub struct Credentials {
    /// The roots to trust.
    pub ca: String,
    /// The client certificate.
    pub certificate: String,
    /// Its private key.
    pub key: String,
}

/// The files `NAME-ca.pem`, `NAME.pem` and `NAME-key.pem`.
pub struct CredentialFiles {
    dir: PathBuf,
    names: [String; 3],
}

impl CredentialFiles {
    /// Checks the destination before anything is issued.
    ///
    /// # Errors
    /// The name is invalid, or one of the files exists. An existing key is allowed unless `with_key` is set.
    pub fn new(dir: &Path, name: &str, with_key: bool) -> Result<Self, PkiError> {
        check_name(name)?;
        let names = ["-ca", "", "-key"].map(|suffix| format!("{name}{suffix}.pem"));
        for path in names.iter().take(2 + usize::from(with_key)).map(|name| dir.join(name)) {
            if path.try_exists().map_err(|error| PkiError::File { path: path.clone(), error })? {
                return Err(PkiError::invalid(format!(
                    "{} already exists; move it or choose another directory",
                    path.display()
                )));
            }
        }
        Ok(Self { dir: dir.to_owned(), names })
    }

    /// Writes the files, readable only by their owner, and returns their paths.
    ///
    /// # Errors
    /// A file cannot be written.
    pub fn write(&self, ca: &str, certificate: &str, key: Option<&str>) -> Result<Vec<PathBuf>, PkiError> {
        let files = self.names.iter().zip([ca, certificate].into_iter().chain(key));
        files
            .map(|(name, pem)| directory::write(&self.dir, name, pem).map(|()| self.dir.join(name)))
            .collect()
    }
}
