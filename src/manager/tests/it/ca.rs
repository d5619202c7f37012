//! Clusters with mutual TLS.

pub(crate) mod cluster;
mod join;
mod lifecycle;
mod ports;
mod proxy;
