//! Security modes as configuration names them.

use std::{fmt, path::Path, str::FromStr};

use crate::{PkiError, Security, Tls};

/// A [`Security`] mode without its credentials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// Plain text, restricted to loopback addresses.
    #[default]
    PlaintextLoopback,
    /// Plain text on any address.
    PlaintextAnywhere,
    /// Mutual TLS.
    Mtls,
    /// TLS where the other side supports it, otherwise plain text. For migrations.
    MtlsPermissive,
}

impl Mode {
    /// Loads a node's credentials from its TLS directory, if the mode needs any.
    ///
    /// # Errors
    /// A file is missing or malformed.
    pub fn load(self, dir: &Path) -> Result<Security, PkiError> {
        Ok(match self {
            Self::PlaintextLoopback => Security::PlaintextLoopback,
            Self::PlaintextAnywhere => Security::PlaintextAnywhere,
            Self::Mtls | Self::MtlsPermissive => Security::Tls(Tls::load(dir, self == Self::MtlsPermissive)?),
        })
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::PlaintextLoopback => "plaintext-loopback",
            Self::PlaintextAnywhere => "plaintext-anywhere",
            Self::Mtls => "mtls",
            Self::MtlsPermissive => "mtls-permissive",
        })
    }
}

/// An unrecognized [`Mode`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "unknown security mode {text:?}; use mtls, mtls-permissive, plaintext-loopback or plaintext-anywhere"
)]
pub struct UnknownMode {
    /// As given.
    pub text: String,
}

impl FromStr for Mode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        [Self::PlaintextLoopback, Self::PlaintextAnywhere, Self::Mtls, Self::MtlsPermissive]
            .into_iter()
            .find(|mode| mode.to_string() == text)
            .ok_or_else(|| UnknownMode { text: text.to_owned() })
    }
}
