//! The Quorate API client, with leader discovery, failover and safe retries.
//!
//! A [`Client`] sends writes to the leader and reads to the nearest manager. If that manager is down, frozen or has
//! no leader, it tries another, all within one deadline. Every attempt of a write uses the same request ID, so the
//! write is applied at most once.

mod attach;
mod attempt;
mod calls;
mod client;
mod error;
mod exec;
mod floor;
mod logs;
mod open;
mod port;
mod response;
mod set;
mod snapshot;
mod status;
mod takeover;
#[cfg(test)]
mod tests;
mod transfer;
mod watch;

pub use attach::{Attach, AttachControl, AttachEnd, AttachEvent};
pub use client::{Client, Options};
pub use error::{ClientError, Try};
pub use exec::{Exec, Input};
pub use logs::{LogEvent, Logs};
pub use port::PortConnection;
pub use quorate_pki::access_token::TokenError;
pub use snapshot::Saving;
pub use status::{ManagerAnswer, ManagerResponse};
pub use takeover::TakeoverReports;
pub use transfer::{Download, Downloaded, Upload};
pub use watch::{Watch, WatchEvent};
