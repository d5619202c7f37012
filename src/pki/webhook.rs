//! Signs webhook messages as the Standard Webhooks specification does, so that its libraries can verify them.

use std::str::FromStr;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::{
    hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use zeroize::Zeroizing;

const PREFIX: &str = "whsec_";
const GENERATED_BYTES: usize = 32;
const LENGTHS: std::ops::RangeInclusive<usize> = 24..=64;

/// A secret that cannot be created or read. Messages never quote it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretError {
    /// The text is not a signing secret.
    #[error(
        "must be whsec_ followed by the base64 of 24 to 64 bytes, such as the output of openssl rand -base64 32"
    )]
    Malformed,
    /// The operating system's random source failed.
    #[error("cannot generate a signing secret: the system's random source failed")]
    NoEntropy,
}

/// The key that a webhook's receiver shares.
pub struct SigningSecret(Zeroizing<Vec<u8>>);

impl SigningSecret {
    /// Generates a random secret.
    ///
    /// # Errors
    /// [`SecretError::NoEntropy`]
    pub fn generate() -> Result<Self, SecretError> {
        let mut bytes = Zeroizing::new(vec![0; GENERATED_BYTES]);
        SystemRandom::new().fill(&mut bytes).map_err(|_| SecretError::NoEntropy)?;
        Ok(Self(bytes))
    }

    /// The text that the receiver is configured with.
    #[must_use]
    pub fn expose(&self) -> String {
        format!("{PREFIX}{}", STANDARD.encode(self.0.as_slice()))
    }

    /// The value of the header `webhook-signature`.
    #[must_use]
    pub fn sign(&self, message_id: &str, unix_seconds: u64, body: &str) -> String {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &self.0);
        let signed = format!("{message_id}.{unix_seconds}.{body}");
        format!("v1,{}", STANDARD.encode(hmac::sign(&key, signed.as_bytes())))
    }
}

impl FromStr for SigningSecret {
    type Err = SecretError;

    /// The prefix is optional, and so are line breaks, which `openssl rand` inserts.
    fn from_str(text: &str) -> Result<Self, SecretError> {
        let joined = Zeroizing::new(text.split_whitespace().collect::<String>());
        let encoded = joined.strip_prefix(PREFIX).unwrap_or(&joined);
        let bytes = Zeroizing::new(STANDARD.decode(encoded).map_err(|_| SecretError::Malformed)?);
        if LENGTHS.contains(&bytes.len()) { Ok(Self(bytes)) } else { Err(SecretError::Malformed) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_is_what_openssl_computes() {
        // printf 'm1.1700000000.{}' | openssl dgst -sha256 -hmac abcdefghijklmnopqrstuvwx -binary | base64
        let secret: SigningSecret = "whsec_YWJjZGVmZ2hpamtsbW5vcHFyc3R1dnd4\n".parse().unwrap();
        assert_eq!(secret.sign("m1", 1_700_000_000, "{}"), "v1,C0ZeapFAMyLqgVLv5piM1VMOxsBMlpho2UKsFM6jnd8=");
    }

    #[test]
    fn a_generated_secret_reads_back_and_a_short_one_is_refused() {
        let text = SigningSecret::generate().unwrap().expose();
        assert_eq!(text.parse::<SigningSecret>().unwrap().expose(), text);
        for bad in ["", "whsec_", "whsec_c2hvcnQ=", "not base64 at all, but long enough to be one!"] {
            assert_eq!(bad.parse::<SigningSecret>().err(), Some(SecretError::Malformed));
        }
    }
}
