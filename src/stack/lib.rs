//! Turns a Compose project into the requests that deploy it. See this crate's README.

mod dropped_routes;
mod form;
mod request;
mod review;

pub use dropped_routes::dropped_routes;
pub use form::{choose_form, is_previous, is_released, keep_released};
pub use request::{locate_violations, oversized_data, service_of, stack_spec, with_sources};
pub use review::{
    SWAP_REMEDY, dropped_volumes, host_port_clashes, is_surveyed, missing_volume, missing_volume_reason,
    one_shots_due, unencrypted_network,
};
