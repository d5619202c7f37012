//! Transport security and tuning for every server and client.
//!
//! Each process has one [`Security`] mode. All servers use [`Security::listen`] and [`Security::server`], and all
//! clients use [`Security::endpoint`], so transport security is implemented only here. A [`Profile`] selects the
//! trust zone and its transport settings.

mod coalesce;
mod connect;
mod listen;
mod preface;
mod profile;
#[cfg(quorate_sim)]
mod sim;

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use thiserror::Error;

pub use connect::{EndpointError, connect, knock, open};
pub use listen::{ListenError, Listener};
pub use profile::Profile;

/// A process's transport security mode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Security {
    /// Plain text, restricted to loopback addresses.
    #[default]
    PlaintextLoopback,
    /// Plain text on any address, for trusted networks.
    PlaintextAnywhere,
}

impl Security {
    /// The warning to log at startup if traffic is unprotected.
    pub const fn warning(&self) -> Option<&'static str> {
        match self {
            Self::PlaintextLoopback => Some(
                "traffic is plain text without authentication: every user of this machine can control the cluster; only \
                 loopback addresses are allowed",
            ),
            Self::PlaintextAnywhere => Some(
                "traffic is plain text without authentication on every address: anyone who can reach these \
                 ports can read it and control the cluster",
            ),
        }
    }

    /// Whether traffic with `ip` may go unprotected.
    const fn allows(&self, ip: IpAddr) -> bool {
        match self {
            Self::PlaintextLoopback => ip.is_loopback(),
            Self::PlaintextAnywhere => true,
        }
    }
}

impl fmt::Display for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::PlaintextLoopback => "plaintext-loopback",
            Self::PlaintextAnywhere => "plaintext-anywhere",
        })
    }
}

/// An unrecognized security mode.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
#[error("unknown security mode {text:?}; use plaintext-loopback or plaintext-anywhere")]
pub struct UnknownSecurity {
    /// As given.
    pub text: String,
}

impl FromStr for Security {
    type Err = UnknownSecurity;

    fn from_str(text: &str) -> Result<Self, UnknownSecurity> {
        [Self::PlaintextLoopback, Self::PlaintextAnywhere]
            .into_iter()
            .find(|security| security.to_string() == text)
            .ok_or_else(|| UnknownSecurity { text: text.to_owned() })
    }
}
