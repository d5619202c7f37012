//! The limits of the gateway that a node's configuration can change.

use std::time::Duration;

use quorate_gateway::Limits;
use serde::{Deserialize, Serialize};

/// `None` means the gateway's default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GatewayLimits {
    /// How long a task may take to begin its response, unless its route says.
    pub response_timeout: Option<Duration>,
    /// How long a client may pause an upload.
    pub upload_pause: Option<Duration>,
    /// How long a client may pause a download.
    pub download_pause: Option<Duration>,
    /// How long a connection without a request stays open, at least.
    pub idle_timeout: Option<Duration>,
    /// The bytes of a request's headers.
    pub max_header_size: Option<u32>,
    /// The header fields of an HTTP/1 request.
    pub max_header_fields: Option<u32>,
}

impl GatewayLimits {
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }

    pub(crate) fn resolve(&self, max_connections: usize) -> Limits {
        let defaults = Limits::default();
        Limits {
            connections: u32::try_from(max_connections).unwrap_or(u32::MAX),
            requests: max_connections,
            response: self.response_timeout,
            upload: self.upload_pause.unwrap_or(defaults.upload),
            stall: self.download_pause.unwrap_or(defaults.stall),
            idle: self.idle_timeout.unwrap_or(defaults.idle),
            header_bytes: self.max_header_size.unwrap_or(defaults.header_bytes),
            header_fields: self.max_header_fields.map(|fields| fields as usize).or(defaults.header_fields),
            ..defaults
        }
    }
}
