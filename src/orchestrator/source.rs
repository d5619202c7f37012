//! Sources: what users are shown of one, and what the leader does next for it.

mod drift;
pub mod plan;
mod shortfall;
mod status;

pub(crate) use self::status::describe_approval;
pub use self::status::{Detail, describe};
