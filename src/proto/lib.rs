//! Generated protobuf and gRPC code, and the definitions of spec fields.
//!
//! This crate depends on no other Quorate crate, so it is rebuilt only when a `.proto` file changes. The storage format,
//! `quorate.store.v1`, is private to `quorate-wire` and generated there.

#[allow(
    missing_docs,
    unreachable_pub,
    clippy::all,
    clippy::pedantic,
    clippy::nursery,
    clippy::large_futures,
    rustdoc::all,
    reason = "generated code, with the comments of the .proto files"
)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/modules.rs"));
}

pub mod codec;
mod deployment;
mod exposure;
pub mod fields;
pub mod floating;
pub mod footprint;
pub mod htpasswd;
mod impls;
pub mod mask;
mod network;
pub mod route;
mod takeover;
mod volume;

pub use generated::*;
pub use network::{DEFAULT_OPEN_PORTS, OWN_PORTS, Restricted, own_port, parse_port_ranges};

/// The public packages as an encoded `FileDescriptorSet`, for the reflection service.
pub const PUBLIC_DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/public.fds"));
