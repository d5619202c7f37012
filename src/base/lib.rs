//! Clock, seeded randomness, ids, backoff, supervised task groups, a coalescing queue and durable files.
//!
//! This is the lowest layer. Only this crate reads a clock ([`time`]), obtains entropy ([`rand`]) or spawns
//! work ([`tasks`]), so tests and the simulation can replace all three and replay a run from its seed.

pub mod backoff;
pub mod coalesce;
pub mod durable;
pub mod id;
mod opaque;
pub mod pipe;
pub mod rand;
pub mod rate;
pub mod rounds;
pub mod sync;
pub mod tasks;
#[cfg(feature = "test-util")]
pub mod test_util;
pub mod threads;
pub mod time;

pub use backoff::{Backoff, Delays};
pub use coalesce::{CoalescingQueue, QueueFull};
pub use id::{ClusterId, InvalidId, RequestId, RequestIds, next_incarnation};
pub use opaque::Opaque;
pub use rand::Rng;
pub use rounds::Rounds;
pub use tasks::{OnCancel, OnError, ShutdownReport, TaskFailure, TaskGroup, TaskKind};
pub use threads::Lane;
pub use time::{Clock, Mono, Timestamp, format_duration, parse_duration};
