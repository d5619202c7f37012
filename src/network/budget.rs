//! Divides the process's file descriptors, so that no use of the data plane can starve another.

use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// The limit of the shipped systemd units.
pub(crate) const USUAL_LIMIT: u64 = 65_536;
/// Beyond this, memory runs out before descriptors do.
const MAX_LIMIT: u64 = 262_144;

/// Numbers of descriptors. A sixteenth of the limit is left for files, commands and the agent's connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    /// The gateway's client connections, and as many again for its backend connections.
    pub(crate) gateway: usize,
    /// The sockets that reserve published ports.
    pub(crate) listeners: usize,
    /// The connections and UDP flows that published ports proxy.
    pub(crate) proxied: usize,
    /// The name server's connections and forwarded queries.
    pub(crate) dns: usize,
}

impl Budget {
    pub(crate) fn of_process() -> Self {
        let limit = getrlimit(Resource::RLIMIT_NOFILE).map_or(USUAL_LIMIT, |(soft, _)| soft);
        let sixteenth = usize::try_from(limit.min(MAX_LIMIT) / 16).unwrap_or_default();
        Self { gateway: 4 * sixteenth, listeners: 3 * sixteenth, proxied: 3 * sixteenth, dns: sixteenth }
    }
}

/// Raises the process's limit to `wanted`, as far as it may.
pub(crate) fn raise_limit(wanted: u64) {
    let _best_effort = getrlimit(Resource::RLIMIT_NOFILE)
        .and_then(|(soft, hard)| setrlimit(Resource::RLIMIT_NOFILE, wanted.min(hard).max(soft), hard));
}
