//! Clusters with mutual TLS, made of real processes.

mod access;
mod address;
mod administration;
mod ci_guide;
mod clones;
mod harness;
mod lifecycle;
mod migration;
mod reachability;
mod service;
mod setup;
mod survival;
mod uninstall;
