//! Trust zones and their transport settings.

use std::fmt;
use std::time::Duration;

/// A trust zone, with its own listener and transport settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Profile {
    /// Users, scripts and the web interface to a manager.
    Api,
    /// Agents to a manager.
    Agent,
    /// Managers to each other.
    Peer,
    /// Metrics and health checks, plain HTTP.
    Admin,
}

/// Transport settings. Idle connections are pinged too; otherwise one whose packets are dropped stays open and
/// later calls hang.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    /// Time limit for connecting.
    pub(crate) connect_timeout: Duration,
    /// How long a connection may be silent before it is pinged.
    pub(crate) ping_interval: Duration,
    /// How long a ping may go unanswered before the connection is given up.
    pub(crate) ping_timeout: Duration,
    /// How long no bytes may move before the connection is given up, if that decides instead of the ping.
    pub(crate) silence_limit: Option<Duration>,
    /// Maximum concurrent streams per connection.
    pub(crate) max_streams: u32,
    /// The HTTP/2 stream window in bytes.
    pub(crate) stream_window: u32,
    /// The HTTP/2 connection window in bytes.
    pub(crate) connection_window: u32,
}

const KIB: u32 = 1024;

impl Profile {
    /// All zones.
    pub const ALL: [Self; 4] = [Self::Api, Self::Agent, Self::Peer, Self::Admin];

    /// The maximum number of open connections to one listener.
    pub(crate) const fn max_connections(self) -> usize {
        match self {
            Self::Api => 16_384,
            Self::Agent => 65_536,
            Self::Peer | Self::Admin => 1_024,
        }
    }

    pub(crate) const fn tuning(self) -> Tuning {
        let lan = Tuning {
            connect_timeout: Duration::from_secs(2),
            ping_interval: Duration::from_secs(20),
            ping_timeout: Duration::from_secs(5),
            silence_limit: None,
            max_streams: 200,
            stream_window: 256 * KIB,
            connection_window: 1024 * KIB,
        };
        match self {
            // Proxies limit the ping rate.
            Self::Api | Self::Admin => lan,
            // Pings only clean up dead connections, since sessions have their own heartbeats. Every agent connects
            // to every manager, and frequent pings would be the first thing to time out on an overloaded one.
            Self::Agent => Tuning {
                ping_interval: Duration::from_secs(60),
                ping_timeout: Duration::from_secs(20),
                ..lan
            },
            // A peer behind a healed partition must catch up at once; snapshots must not starve appends.
            Self::Peer => Tuning {
                // TCP and TLS take a round trip each.
                connect_timeout: Duration::from_secs(2),
                // Longer than the second between two greetings, so that a connection that carries them needs no pings.
                ping_interval: Duration::from_millis(1250),
                // A ping waits behind the entries or the snapshot that a narrow link is carrying.
                ping_timeout: Duration::from_secs(120),
                silence_limit: Some(Duration::from_secs(3)),
                max_streams: 1_024,
                stream_window: 2 * 1024 * KIB,
                connection_window: 16 * 1024 * KIB,
            },
        }
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Api => "API",
            Self::Agent => "agent",
            Self::Peer => "peer",
            Self::Admin => "admin",
        })
    }
}
