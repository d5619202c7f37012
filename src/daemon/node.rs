//! A node: an agent and, depending on its role, a manager, in one process with one identity.

#[cfg(feature = "server")]
pub(crate) mod address;
pub(crate) mod args;
#[cfg(feature = "server")]
pub(crate) mod checks;
#[cfg(feature = "server")]
pub(crate) mod daemon;
#[cfg(feature = "server")]
pub(crate) mod detect;
#[cfg(feature = "server")]
pub(crate) mod dir;
#[cfg(feature = "server")]
pub(crate) mod kept_volumes;
#[cfg(feature = "server")]
pub(crate) mod leftovers;
#[cfg(feature = "server")]
pub(crate) mod local;
#[cfg(feature = "server")]
pub(crate) mod options;
#[cfg(feature = "server")]
pub(crate) mod readdress;
#[cfg(feature = "server")]
pub(crate) mod setup;
#[cfg(feature = "server")]
pub(crate) mod systemd;
