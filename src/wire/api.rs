//! The public API's messages and views of the state.

mod batch;
mod confidential;
mod deployment;
mod diff;
mod etag;
mod job_summary;
pub mod lifecycle;
mod network;
pub mod outcome;
mod quota;
pub mod removal;
mod size;
mod spec;
pub mod start;
mod tally;
mod token;
mod version;
mod view;
mod volume;

pub use crate::generated::api::*;
pub use batch::{run, template_status};
pub use confidential::{HIDDEN, hide_diff_values, hide_values};
pub use deployment::deployment;
pub use diff::{merge_spec, spec_diff};
pub use etag::{
    SeenJob, etag, image_fingerprint, matches_fingerprint, parse_etag, parse_task_etag, plan_etag, task_etag,
};
pub use job_summary::JobSummary;
pub use network::{bare_service, network, network_node, service, shown_route};
pub use quorate_state::network::merge_settings;
pub use quota::{default_caps, namespace_caps, namespace_usage, quota};
pub use size::{ByteBudget, MAX_ITEMS_BYTES, fit_diff, shorten};
pub use spec::{accept_spec, namespace};
pub use tally::Tally;
pub use token::{After, MAX_PAGE, Page, fingerprint, parse_session_token, session_token};
pub use version::check_managers_support;
pub use view::{
    TaskSetting, counted_job, failure, job, job_status, manager, node, node_status, node_with, raft_id,
    shown_attachment, task, task_in, task_state,
};
pub use volume::{IMPORTING, copy_time, volume};
