//! The reconcilers, case by case and by properties.

#![cfg(test)]

mod alerts;
mod backups;
mod bad_updates;
mod batch;
mod cluster;
mod conditions;
mod cut_off;
mod deployments;
mod devices;
mod dry_run;
mod explain;
mod image_copies;
mod indexed;
mod kinds;
mod large;
mod maintenance;
mod neighbors;
mod node_loss;
mod nodes;
mod one_machine;
mod overload;
mod paths;
mod periodic;
mod placement;
mod preemption;
mod preparation;
mod properties;
mod quota;
mod reaper;
mod rebalance;
mod refresh;
mod restart;
mod rollout;
mod scale;
mod scenario;
mod stack_operations;
mod stack_restores;
mod standby;
mod stop;
mod stuck;
mod volume_copies;
mod volumes;
