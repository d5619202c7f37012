//! Generates and reads X25519 keys in the format of age. The `sops` program decrypts with them.

use bech32::{Bech32, Hrp};
use ring::rand::{SecureRandom as _, SystemRandom};
use x25519_dalek::{X25519_BASEPOINT_BYTES, x25519};
use zeroize::Zeroizing;

use crate::keyring::KeyError;

const IDENTITY_PREFIX: Hrp = Hrp::parse_unchecked("age-secret-key-");
const RECIPIENT_PREFIX: Hrp = Hrp::parse_unchecked("age");

/// Both halves of an age key.
pub struct AgeKey {
    /// The private half, `AGE-SECRET-KEY-1...`.
    pub identity: Zeroizing<String>,
    /// The public half, `age1...`.
    pub recipient: String,
}

impl AgeKey {
    /// Generates a random key.
    ///
    /// # Errors
    /// [`KeyError::Library`]
    pub fn generate() -> Result<Self, KeyError> {
        let mut scalar = Zeroizing::new([0_u8; 32]);
        SystemRandom::new().fill(scalar.as_mut_slice())?;
        Self::from_scalar(&scalar).map_err(|_| KeyError::Library)
    }

    /// The keys in a file that `age-keygen` has written.
    ///
    /// # Errors
    /// The number of a line that is neither a key nor a comment.
    pub fn parse_file(text: &str) -> Result<Vec<Self>, usize> {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).enumerate();
        let keys = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        keys.map(|(index, line)| Self::parse(line).ok_or(index + 1)).collect()
    }

    fn parse(line: &str) -> Option<Self> {
        let (prefix, bytes) = bech32::decode(line).ok()?;
        let bytes = Zeroizing::new(bytes);
        let scalar = bytes.as_slice().try_into().ok().filter(|_| prefix == IDENTITY_PREFIX)?;
        Self::from_scalar(scalar).ok()
    }

    fn from_scalar(scalar: &[u8; 32]) -> Result<Self, bech32::EncodeError> {
        let public = x25519(*scalar, X25519_BASEPOINT_BYTES);
        Ok(Self {
            identity: Zeroizing::new(bech32::encode_upper::<Bech32>(IDENTITY_PREFIX, scalar)?),
            recipient: bech32::encode_lower::<Bech32>(RECIPIENT_PREFIX, &public)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_halves_are_what_age_keygen_prints() {
        let identity = "AGE-SECRET-KEY-16KD73KCEDX62F33CDZ3N85Y6SZ8LL0EDSJC6VXANDNTXKZ9QP6CSJUVDH3";
        let scalar: [u8; 32] = bech32::decode(identity).unwrap().1.try_into().unwrap();
        let key = AgeKey::from_scalar(&scalar).unwrap();
        assert_eq!(key.identity.as_str(), identity);
        assert_eq!(key.recipient, "age1vuwkxx9u0rx786hp6l3g62e4am9xf04k2q6qud8kfugyuhpu84zsvgw6q9");
    }

    #[test]
    fn a_key_file_may_have_comments_and_windows_line_ends_but_no_public_key() {
        let key = AgeKey::generate().unwrap();
        let file = format!("\u{feff}# created: today\r\n\r\n {}\r\n", key.identity.as_str());
        assert_eq!(AgeKey::parse_file(&file).ok().unwrap()[0].recipient, key.recipient);
        assert_eq!(AgeKey::parse_file(&format!("{file}{}", key.recipient)).err(), Some(4));
    }

    #[test]
    fn each_key_is_new() {
        assert_ne!(AgeKey::generate().unwrap().recipient, AgeKey::generate().unwrap().recipient);
    }
}
