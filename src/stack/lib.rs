//! Turns a Compose project into the requests that deploy it. See this crate's README.

mod danger;
mod dropped_routes;
mod edit;
mod fingerprint;
mod form;
mod mounted;
mod moved_data;
mod request;
mod review;
mod selection;

pub use danger::{Before, ImageVolume, RemovedFiles, dangers};
pub use dropped_routes::dropped_routes;
pub use edit::{Baseline, keep_deployed};
pub use fingerprint::{fingerprint, salted};
pub use form::choose_form;
pub use mounted::{single_files, with_mounts};
pub use moved_data::moved_data;
pub use request::{locate_violations, oversized_data, service_of, stack_spec, with_sources};
pub use review::{
    SWAP_REMEDY, dropped_volumes, host_port_clashes, is_surveyed, missing_volume, missing_volume_reason,
    one_shots_due, unencrypted_network,
};
pub use selection::{Selection, select};
