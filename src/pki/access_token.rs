//! Bearer tokens for the API. Managers store only their hashes.

use std::{fmt, str::FromStr};

use ring::{
    digest::{SHA256, digest},
    rand::{SecureRandom as _, SystemRandom},
};
use subtle::ConstantTimeEq as _;

/// Makes tokens recognizable to people and to secret scanners.
const PREFIX: &str = "qrt_";
const SECRET_BYTES: usize = 32;
const ID_BYTES: usize = 8;

/// A token that cannot be created or used. Messages never quote the token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TokenError {
    /// The text is not a token.
    #[error(
        "invalid access token: expected qrt_ followed by 64 hex digits, as printed by quorate auth token create"
    )]
    Malformed,
    /// The connection would expose it.
    #[error("refusing to send an access token in plain text: connect with TLS")]
    Plaintext,
    /// The operating system's random source failed.
    #[error("cannot generate a token: the system's random source failed")]
    NoEntropy,
}

/// A well-formed token.
#[derive(Clone)]
pub struct AccessToken(String);

impl AccessToken {
    /// Generates a random token.
    ///
    /// # Errors
    /// [`TokenError::NoEntropy`].
    pub fn generate() -> Result<Self, TokenError> {
        let mut secret = [0; SECRET_BYTES];
        SystemRandom::new().fill(&mut secret).map_err(|_| TokenError::NoEntropy)?;
        Ok(Self(format!("{PREFIX}{}", hex::encode(secret))))
    }

    /// The secret text.
    pub fn expose(&self) -> &str {
        &self.0
    }

    /// What managers store. A token has 256 random bits, so it needs no salt or slow hash.
    pub fn hash(&self) -> TokenHash {
        let mut hash = [0; 32];
        hash.copy_from_slice(digest(&SHA256, self.0.as_bytes()).as_ref());
        TokenHash(hash)
    }
}

impl FromStr for AccessToken {
    type Err = TokenError;

    /// Ignores surrounding white space and a byte order mark.
    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim_start_matches('\u{feff}').trim();
        let digits = text.strip_prefix(PREFIX).ok_or(TokenError::Malformed)?;
        if digits.len() != 2 * SECRET_BYTES || !digits.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
        {
            return Err(TokenError::Malformed);
        }
        Ok(Self(text.to_owned()))
    }
}

impl fmt::Debug for AccessToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "AccessToken({})", self.hash().id())
    }
}

/// The SHA-256 hash of a token.
#[derive(Clone, Copy, Debug)]
pub struct TokenHash(pub [u8; 32]);

impl TokenHash {
    /// The token's public ID: the start of the hash.
    pub fn id(&self) -> String {
        hex::encode(&self.0[..ID_BYTES])
    }

    /// Compares in constant time.
    pub fn matches(&self, stored: &[u8]) -> bool {
        self.0[..].ct_eq(stored).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pasted_token_has_the_same_hash_and_is_never_printed() {
        let token = AccessToken::generate().unwrap();
        let pasted: AccessToken = format!("\u{feff} {}\r\n", token.expose()).parse().unwrap();
        assert!(pasted.hash().matches(&token.hash().0));
        assert!(!AccessToken::generate().unwrap().hash().matches(&token.hash().0));
        assert!(!token.hash().matches(&token.hash().0[..ID_BYTES]));
        assert!(!format!("{token:?}").contains(&token.expose()[4..20]));
    }
}
