//! Transport security and tuning for every server and client.
//!
//! Each process has one [`Security`] mode. All servers use [`Security::listen`] and [`Security::server`], and all
//! clients use [`Security::dialer`], so transport security is implemented only here. A [`Profile`] selects the
//! trust zone and its transport settings.

pub mod access_token;
pub mod age;
mod authority;
mod certificate;
mod checksum;
mod coalesce;
mod connect;
mod connection;
mod credentials;
pub mod dial_back;
mod dialer;
mod directory;
mod enroll;
mod error;
pub mod forge_hook;
mod handover;
mod handshake;
mod join_token;
pub mod keyring;
mod listen;
mod local_routes;
mod mode;
mod preface;
mod profile;
mod proxy;
mod renew;
mod resolver;
mod silence;
#[cfg(quorate_sim)]
mod sim;
pub mod site;
mod tls;
mod verify;
pub mod webhook;

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use thiserror::Error;

pub use authority::{Authority, DEFAULT_LIFETIME, LIFETIMES, PrivateKey, PublicKey, Subject};
pub use certificate::{Certificate, Identity, MANAGER_NAME, Role, check_name};
pub use checksum::Checksum;
pub use connect::{EndpointError, connect, knock, open, resolve};
pub use connection::{Connection, Connections};
pub use credentials::{CredentialFiles, Credentials};
pub use dialer::{Dialer, Io, tls_failure};
pub use directory::{Bootstrap, enroll_offline, init, is_enrolled, write_managers};
pub use enroll::{Contact, Departure, join, rejoin};
pub use error::PkiError;
pub use join_token::JoinToken;
pub use listen::{ListenError, Listener};
pub use local_routes::LocalRoute;
pub use mode::{Mode, UnknownMode};
pub use profile::Profile;
pub use proxy::{LeaderPath, PROXY_CHUNK_BYTES};
pub use quorate_proto::ca::ManagerAddresses;
pub use renew::{Membership, RENEWAL_POLL};
pub use resolver::{LookupProblem, lookup_problems};
pub use tls::Tls;

/// A process's transport security mode.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Security {
    /// Plain text, restricted to loopback addresses.
    #[default]
    PlaintextLoopback,
    /// Plain text on any address, for trusted networks.
    PlaintextAnywhere,
    /// TLS on any address.
    Tls(Tls),
}

impl Security {
    /// The mode's name in configuration.
    pub const fn mode(&self) -> Mode {
        match self {
            Self::PlaintextLoopback => Mode::PlaintextLoopback,
            Self::PlaintextAnywhere => Mode::PlaintextAnywhere,
            Self::Tls(tls) if tls.permissive => Mode::MtlsPermissive,
            Self::Tls(_) => Mode::Mtls,
        }
    }

    /// The TLS credentials, if the mode has any.
    pub const fn tls(&self) -> Option<&Tls> {
        match self {
            Self::Tls(tls) => Some(tls),
            Self::PlaintextLoopback | Self::PlaintextAnywhere => None,
        }
    }

    /// Whether callers without credentials are refused.
    pub const fn requires_authentication(&self) -> bool {
        matches!(self.mode(), Mode::Mtls)
    }

    /// The same credentials, without the permissive mode's fallback to plain text.
    #[must_use]
    pub fn strict(&self) -> Self {
        self.tls().map_or_else(|| self.clone(), |tls| Self::Tls(Tls { permissive: false, ..tls.clone() }))
    }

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
            Self::Tls(tls) if tls.permissive => Some(
                "plain text without authentication is still accepted: anyone who can reach these ports can \
                 control the cluster; set tls.mode to mtls once every node has a certificate",
            ),
            Self::Tls(_) => None,
        }
    }

    /// Whether the mode allows traffic with `ip`.
    const fn allows(&self, ip: IpAddr) -> bool {
        match self {
            Self::PlaintextLoopback => ip.is_loopback(),
            Self::PlaintextAnywhere | Self::Tls(_) => true,
        }
    }
}

impl fmt::Display for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.mode(), f)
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
