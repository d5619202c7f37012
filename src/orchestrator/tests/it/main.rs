//! The reconcilers, case by case and by properties.

#![cfg(test)]

mod batch;
mod cluster;
mod deployments;
mod dry_run;
mod kinds;
mod maintenance;
mod nodes;
mod placement;
mod properties;
mod reaper;
mod restart;
mod rollout;
mod scale;
mod scenario;
mod stop;
mod volumes;
