//! The certificates of the HTTP gateway: from secrets or by ACME, and their delivery to the nodes.

mod acme;
mod api;
mod delivery;
mod duty;
mod gauges;
mod sites;
mod transport;

pub(crate) use self::{
    api::api_routes,
    delivery::TlsFeed,
    duty::start,
    gauges::certificate_gauges,
    sites::{check_rotation, check_spec},
};

/// The context with which a host's ACME key is sealed.
fn key_context(host: &str) -> String {
    format!("acme/key/{host}")
}
