//! Messages that the API and the agent protocol share.

pub use quorate_model::proto::{duration, moment, timestamp};
pub use quorate_proto::common::*;
