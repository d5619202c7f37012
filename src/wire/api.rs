//! The public API's messages and views of the state.

#[cfg(feature = "state")]
mod batch;
mod confidential;
#[cfg(feature = "state")]
mod deployment;
mod diff;
#[cfg(feature = "state")]
mod etag;
#[cfg(feature = "state")]
mod job_summary;
pub mod lifecycle;
#[cfg(feature = "state")]
mod network;
pub mod outcome;
#[cfg(feature = "state")]
mod quota;
pub mod removal;
mod size;
mod spec;
pub mod start;
#[cfg(feature = "state")]
mod tally;
mod token;
pub mod verdict;
mod version;
#[cfg(feature = "state")]
mod view;
#[cfg(feature = "state")]
mod volume;

pub use crate::generated::api::*;
#[cfg(feature = "state")]
pub use batch::{run, template_status};
pub use confidential::{HIDDEN, hide_diff_values, hide_values};
#[cfg(feature = "state")]
pub use deployment::deployment;
pub use diff::{merge_spec, spec_diff};
#[cfg(feature = "state")]
pub use etag::{
    SeenJob, etag, image_fingerprint, matches_fingerprint, parse_etag, parse_task_etag, plan_etag, task_etag,
};
#[cfg(feature = "state")]
pub use job_summary::JobSummary;
#[cfg(feature = "state")]
pub use network::{bare_service, network, network_node, service, shown_route};
#[cfg(feature = "state")]
pub use quorate_state::network::merge_settings;
#[cfg(feature = "state")]
pub use quota::{default_caps, namespace_caps, namespace_usage, quota};
pub use size::{ByteBudget, MAX_ITEMS_BYTES, fit_diff, shorten};
pub use spec::{accept_spec, namespace};
#[cfg(feature = "state")]
pub use tally::Tally;
pub use token::{After, MAX_PAGE, Page, fingerprint, parse_session_token, session_token};
pub use version::check_managers_support;
#[cfg(feature = "state")]
pub use view::{
    TaskSetting, counted_job, failure, job, job_status, manager, node, node_status, node_with, raft_id,
    shown_attachment, task, task_in, task_state,
};
#[cfg(feature = "state")]
pub use volume::{IMPORTING, copy_time, volume};
