//! The services of the agent port, and what the leader knows about its agents.

pub(crate) mod absences;
mod disks;
pub(crate) mod dispatcher;
pub(crate) mod enrollment;
pub(crate) mod image_copies;
pub(crate) mod leading;
pub(crate) mod liveness;
pub(crate) mod network_map;
pub(crate) mod proxy;
mod shutdown;
pub(crate) mod volumes;
