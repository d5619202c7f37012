//! Consensus: the only crate that names openraft.
//!
//! A [`Node`] replicates one [`quorate_state::State`] among the managers. It
//! finds its cluster by itself, proposes, reads linearizably on any member,
//! and publishes what was applied.
//!
//! ```text
//! propose ─→ openraft ─→ log (storage: one flush per group) ─→ quorum ─→ apply ─→ reply
//!               │                                                          ├→ view, applied, updates
//!               └─ network: three connections per peer (append · control · bulk) ─→ service of the peer
//! ```

mod codec;
mod config;
mod core;
mod election;
mod error;
mod membership;
mod monitor;
mod node;
mod read;
mod recovery;
mod rollback;
mod status;
mod store;
mod timing;
mod transport;
mod types;

pub use config::{RaftConfig, TimerError, Timers};
pub use election::watchdog::{StepDown, StepDownReason};
pub use error::{FatalError, MembershipError, ProposeError, ReadError, StartError};
pub use membership::changes::ChangeOptions;
pub use membership::roster::MemberChange;
pub use membership::version::FloorBlockers;
pub use monitor::clocks::ClockOffset;
pub use monitor::digests::{Divergence, StateCheck, StateDigest};
pub use monitor::latency::{Latency, TimerUsage};
pub use monitor::outcomes::Impairment;
pub use monitor::peer_status::{Notice, Topic};
pub use node::{Advertised, Identity, Node, RaftServer, Reply, Setup};
pub use read::confirm::ORDERS_WITHIN;
pub use recovery::backup::Backup;
pub use recovery::new_epoch::{NewEpoch, RecoveryError, RestoreTarget, recover, restore};
pub use recovery::offline::{OfflineStore, Voter};
pub use status::{LeaderInfo, Leadership, MemberStatus, PeerCalls, RaftStatus, Role};
pub use store::entries::{Content, LogEntry, LogPart};
pub use store::state_machine::{Baseline, Update};
pub use transport::link_test::MAX_TRANSFER;
pub use transport::service::{Caller, Service};
