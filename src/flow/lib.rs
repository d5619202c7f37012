//! End-to-end flow control between a client and an agent, for attached containers and forwarded connections.
//!
//! HTTP/2 has flow control too, but a stream that is not read fills the window that it shares with all others on its
//! connection. Here the sender waits instead, so every stream is always read (ADR 0048).

mod backlog;
pub mod tunnel;

pub use backlog::Backlog;

/// The most bytes that a sender leaves unacknowledged, give or take one message.
pub const WINDOW_BYTES: u64 = 512 << 10;
