//! Invariants, one per file. Each checks a stream of observations and is tested against a history that
//! violates it. R = replicas, C = clients, O = orders to agents.

mod c1_order;
mod c1_register;
mod c1_replay;
mod c2_session;
mod c3_once;
mod c4_watch;
mod c5_refused;
mod o2_fence;
mod r1_leader;
mod r2_entry;
mod r3_durable;
mod r4_kept;
mod r5_watermarks;
mod r6_state;
mod r7_identity;

pub use c1_order::Order;
pub use c1_register::{Act, Call, linearizable};
pub use c1_replay::Replay;
pub use c2_session::{Session, within_bound};
pub use c3_once::Effects;
pub use c4_watch::Watched;
pub use c5_refused::refused;
pub use o2_fence::{Obeyed, ordered, planned};
pub use r1_leader::Leaders;
pub use r2_entry::Entries;
pub use r3_durable::{Durable, Memory};
pub use r4_kept::kept;
pub use r5_watermarks::Watermarks;
pub use r6_state::States;
pub use r7_identity::Identities;

/// Whether a rule holds; the error says how it was broken.
pub type Verdict = Result<(), String>;
