//! Encryption at rest, with ring's AES-256-GCM, HKDF and HMAC.
//!
//! A cluster has one [`DataKey`], which seals secrets and the CA key. The replicated state holds it only wrapped by the
//! [`UnlockKey`]. Managers keep it in the private file [`KEY_FILE`] or, with autolock, only in memory.

use std::{
    fmt,
    fs::{self, DirBuilder},
    io::{self, Write as _},
    os::unix::fs::{DirBuilderExt as _, MetadataExt as _, fchown},
    path::Path,
    str::FromStr,
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use quorate_base::durable;
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf, hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use thiserror::Error;
pub use zeroize::Zeroizing;

/// The name of the data key's file in a manager's data directory.
pub const KEY_FILE: &str = "keyring";

const KEY_LEN: usize = 32;
const ID_LEN: usize = 8;
/// The first byte of a sealed value. The nonce, the ciphertext and the tag follow.
const FORMAT: u8 = 1;
const UNLOCK_PREFIX: &str = "QKEY-1-";
const WRAP_CONTEXT: &str = "data-key";

type Material = Zeroizing<[u8; KEY_LEN]>;

/// A failed key operation. No message contains key material.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum KeyError {
    /// Authentication failed.
    #[error("cannot decrypt: the value is damaged, or was encrypted with another key")]
    Undecryptable,
    /// The text does not have the form of an unlock key.
    #[error("invalid unlock key: expected {UNLOCK_PREFIX} followed by 43 characters")]
    MalformedUnlockKey,
    /// The unlock key does not open the data key.
    #[error("wrong unlock key: it is mistyped, was rotated, or belongs to another cluster")]
    WrongUnlockKey,
    /// A data key has the wrong length.
    #[error("the data key is damaged")]
    MalformedDataKey,
    /// The operating system provided no entropy, or ring refused an input.
    #[error("the cryptographic library failed")]
    Library,
}

impl From<ring::error::Unspecified> for KeyError {
    fn from(_: ring::error::Unspecified) -> Self {
        Self::Library
    }
}

/// The key that encrypts a cluster's confidential state. Clones share it.
#[derive(Clone)]
pub struct DataKey(Arc<Subkeys>);

struct Subkeys {
    root: Material,
    cipher: Material,
    mac: Material,
    id: String,
}

impl DataKey {
    /// A new random key.
    ///
    /// # Errors
    /// [`KeyError::Library`]
    pub fn generate() -> Result<Self, KeyError> {
        let mut root = Material::default();
        SystemRandom::new().fill(root.as_mut_slice())?;
        Self::from_bytes(root.as_slice())
    }

    /// Reads what [`Self::expose`] returned.
    ///
    /// # Errors
    /// [`KeyError::MalformedDataKey`]
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, KeyError> {
        let root = Material::new(bytes.try_into().map_err(|_| KeyError::MalformedDataKey)?);
        let id = hex::encode(&derive(&root, "id")?[..ID_LEN]);
        Ok(Self(Arc::new(Subkeys { cipher: derive(&root, "cipher")?, mac: derive(&root, "mac")?, id, root })))
    }

    /// The key itself, for transfer to another manager.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        self.0.root.as_slice()
    }

    /// A public identifier.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.0.id
    }

    /// Encrypts a value so that it opens only under the same `context`, such as its name.
    ///
    /// # Errors
    /// [`KeyError::Library`]
    pub fn seal(&self, context: &str, value: &[u8]) -> Result<Vec<u8>, KeyError> {
        seal(&self.0.cipher, context, value)
    }

    /// Decrypts what [`Self::seal`] returned.
    ///
    /// # Errors
    /// [`KeyError::Undecryptable`]
    pub fn open(&self, context: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyError> {
        open(&self.0.cipher, context, sealed)
    }

    /// A keyed hash: it identifies equal values, but cannot confirm a guess without the key.
    #[must_use]
    pub fn fingerprint(&self, context: &str, value: &[u8]) -> Vec<u8> {
        let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, self.0.mac.as_slice()));
        mac.update(&(context.len() as u64).to_le_bytes());
        mac.update(context.as_bytes());
        mac.update(value);
        mac.sign().as_ref().to_vec()
    }

    /// The unlock key after `generation` rotations.
    ///
    /// # Errors
    /// [`KeyError::Library`]
    pub fn unlock_key(&self, generation: u64) -> Result<UnlockKey, KeyError> {
        derive(&self.0.root, &format!("unlock/{generation}")).map(UnlockKey)
    }

    /// This key, encrypted with the unlock key of `generation`.
    ///
    /// # Errors
    /// [`KeyError::Library`]
    pub fn wrap(&self, generation: u64) -> Result<Vec<u8>, KeyError> {
        seal(&self.unlock_key(generation)?.0, WRAP_CONTEXT, self.expose())
    }

    /// Reads the key file of a data directory, if there is one.
    ///
    /// # Errors
    /// The file is unreadable or damaged.
    pub fn load(data_dir: &Path) -> io::Result<Option<Self>> {
        match fs::read(data_dir.join(KEY_FILE)).map(Zeroizing::new) {
            Ok(bytes) => Self::from_bytes(&bytes).map(Some).map_err(io::Error::other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes the key file atomically and durably, readable only by the directory's owner. Creates the directory.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn store(&self, data_dir: &Path) -> io::Result<()> {
        DirBuilder::new().recursive(true).mode(0o700).create(data_dir)?;
        let path = data_dir.join(KEY_FILE);
        // The temporary file has a fixed name, so that `erase` finds a copy of the key that a crash left.
        durable::replace_private_via(&path, &path.with_extension("new"), |file| {
            // Root may restore a directory for the manager's user.
            if file.metadata()?.uid() == 0 {
                fchown(&*file, Some(fs::metadata(data_dir)?.uid()), None)?;
            }
            file.write_all(self.expose())
        })
    }

    /// Deletes the key file, if there is one.
    ///
    /// # Errors
    /// The operating system's error.
    pub fn erase(data_dir: &Path) -> io::Result<()> {
        let path = data_dir.join(KEY_FILE);
        if remove_if_present(&path.with_extension("new"))? | remove_if_present(&path)? {
            durable::sync_directory(data_dir)?;
        }
        Ok(())
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "DataKey({})", self.id())
    }
}

/// The operator's key, which unlocks managers and restores backups.
#[derive(Clone)]
pub struct UnlockKey(Material);

impl UnlockKey {
    /// The text that the operator keeps.
    #[must_use]
    pub fn expose(&self) -> String {
        format!("{UNLOCK_PREFIX}{}", URL_SAFE_NO_PAD.encode(self.0.as_slice()))
    }

    /// Decrypts what [`DataKey::wrap`] returned.
    ///
    /// # Errors
    /// [`KeyError::WrongUnlockKey`]
    pub fn open(&self, wrapped: &[u8]) -> Result<DataKey, KeyError> {
        DataKey::from_bytes(&open(&self.0, WRAP_CONTEXT, wrapped).map_err(|_| KeyError::WrongUnlockKey)?)
    }
}

impl FromStr for UnlockKey {
    type Err = KeyError;

    /// Ignores surrounding white space and a byte order mark.
    fn from_str(text: &str) -> Result<Self, KeyError> {
        let encoded = text.trim_start_matches('\u{feff}').trim().strip_prefix(UNLOCK_PREFIX);
        let bytes = encoded.and_then(|encoded| URL_SAFE_NO_PAD.decode(encoded).ok()).map(Zeroizing::new);
        let key = bytes.and_then(|bytes| <[u8; KEY_LEN]>::try_from(bytes.as_slice()).ok());
        key.map(|key| Self(Material::new(key))).ok_or(KeyError::MalformedUnlockKey)
    }
}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnlockKey(..)")
    }
}

fn remove_if_present(path: &Path) -> io::Result<bool> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        removed => removed.map(|()| true),
    }
}

fn derive(root: &Material, purpose: &str) -> Result<Material, KeyError> {
    let mut key = Material::default();
    let secret = hkdf::Salt::new(hkdf::HKDF_SHA256, b"quorate keyring").extract(root.as_slice());
    secret.expand(&[purpose.as_bytes()], hkdf::HKDF_SHA256)?.fill(key.as_mut_slice())?;
    Ok(key)
}

fn cipher(key: &Material) -> Result<LessSafeKey, KeyError> {
    Ok(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_slice())?))
}

fn seal(key: &Material, context: &str, value: &[u8]) -> Result<Vec<u8>, KeyError> {
    // Random nonces are safe for 2^32 values per key.
    let mut nonce = [0; NONCE_LEN];
    SystemRandom::new().fill(&mut nonce)?;
    let mut body = value.to_vec();
    cipher(key)?.seal_in_place_append_tag(
        Nonce::assume_unique_for_key(nonce),
        Aad::from(context),
        &mut body,
    )?;
    Ok([[FORMAT].as_slice(), nonce.as_slice(), body.as_slice()].concat())
}

fn open(key: &Material, context: &str, sealed: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyError> {
    let parts = sealed.strip_prefix(&[FORMAT]).and_then(|rest| rest.split_first_chunk::<NONCE_LEN>());
    let (nonce, body) = parts.ok_or(KeyError::Undecryptable)?;
    let mut body = Zeroizing::new(body.to_vec());
    let opened =
        cipher(key)?.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(context), &mut body);
    let length = opened.map_err(|_| KeyError::Undecryptable)?.len();
    body.truncate(length);
    Ok(body)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(byte: u8) -> DataKey {
        DataKey::from_bytes(&[byte; KEY_LEN]).unwrap()
    }

    #[test]
    fn a_value_opens_only_intact_with_its_key_and_context() {
        let sealed = key(1).seal("a", b"value").unwrap();
        assert_ne!(sealed, key(1).seal("a", b"value").unwrap());
        assert_eq!(key(1).open("a", &sealed).unwrap().as_slice(), b"value");
        assert!(key(1).open("b", &sealed).is_err() && key(2).open("a", &sealed).is_err());
        for at in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[at] ^= 1;
            assert!(key(1).open("a", &damaged).is_err() && key(1).open("a", &sealed[..at]).is_err());
        }
    }

    #[test]
    fn only_the_matching_unlock_key_opens_the_data_key() {
        let wrapped = key(1).wrap(1).unwrap();
        let text = key(1).unlock_key(1).unwrap().expose();
        let typed: UnlockKey = format!("\u{feff} {text}\r\n").parse().unwrap();
        assert_eq!(typed.open(&wrapped).unwrap().id(), key(1).id());
        for other in [key(1).unlock_key(0), key(2).unlock_key(1)] {
            assert_eq!(other.unwrap().open(&wrapped).unwrap_err(), KeyError::WrongUnlockKey);
        }
        for end in 0..text.len() {
            assert_eq!(text[..end].parse::<UnlockKey>().unwrap_err(), KeyError::MalformedUnlockKey);
        }
    }

    /// Stored data and operators' unlock keys depend on these values, which Python's `hmac` module confirms.
    #[test]
    fn derived_keys_never_change() {
        assert_eq!(key(1).id(), "1eca51ce3fdd4c80");
        assert_eq!(
            URL_SAFE_NO_PAD.encode(key(1).0.cipher.as_slice()),
            "01erK5r_I6_saSNb1rlqp_5EJybu5eAIwhaM723kXDs"
        );
        assert_eq!(
            key(1).unlock_key(0).unwrap().expose(),
            "QKEY-1-6zOKqCfaCkVtQbKwv8HnqSnmgIZDfwJ0uNb5M4oBXWU"
        );
    }

    #[test]
    fn a_fingerprint_depends_on_key_context_and_value() {
        let print = key(1).fingerprint("a", b"bc");
        assert_eq!(print, key(1).fingerprint("a", b"bc"));
        for (byte, context, value) in [(2, "a", "bc"), (1, "ab", "c"), (1, "a", "bd")] {
            assert_ne!(print, key(byte).fingerprint(context, value.as_bytes()));
        }
    }
}
