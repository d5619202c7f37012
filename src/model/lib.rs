//! Quorate's domain types and their validation rules.
//!
//! This crate is pure: no clock, randomness, logging or waiting. The replicated state machine (`quorate-state`) stores
//! these types.
//!
//! Validators such as [`JobSpec::validate`] return a list of [`Invalid`], each with a job-file path and a reason, so
//! that a user can fix every mistake at once.

pub mod affinity;
pub mod batch;
pub mod capability;
pub mod caps;
pub mod cluster;
pub mod constraint;
pub mod container;
pub mod control;
pub mod dependency;
pub mod device;
pub mod disk;
pub mod explain;
pub mod fencing;
pub mod files;
pub mod fingerprint;
mod floor;
pub mod group;
pub mod health;
pub mod hostname;
pub mod ids;
pub mod image;
pub mod image_update;
pub mod invalid;
pub mod job;
pub mod machine;
pub mod name;
pub mod network;
pub mod node;
pub mod options;
pub mod platform;
pub mod policy;
pub mod pool;
pub mod port;
pub mod preemption;
pub mod protection;
pub mod proto;
pub mod quantity;
pub mod quota;
mod rebalance;
pub mod recorded;
pub mod redactor;
pub mod registry;
pub mod secret;
pub mod selector;
pub mod source;
pub mod stack;
pub mod survival;
pub mod task;
pub mod template;
pub mod trace;
pub mod tracking;
pub mod update;
pub mod volume;

pub use cluster::{ClusterVersion, GaveUp, Manager, Settings, Strategy};
pub use constraint::{Attribute, Constraint, Operator};
pub use container::{ContainerSpec, ImagePull, Mount, MountKind, RuntimeKind, StopPolicy, Volume};
pub use explain::{Explanation, Filter, Reason};
pub use floor::{BelowFloor, FLOOR_RELEASE};
pub use ids::{Epoch, JobId, JobVersion, NodeId, RaftId, Revision, Slot, TaskId, Term};
pub use invalid::{Invalid, InvalidList};
pub use job::{Job, JobKind, JobSpec, JobStatus, Placement, VersionInfo};
pub use name::Name;
pub use node::{Drain, Node, NodeCondition, NodeFacts, NodeStatus};
pub use options::{ContainerOptions, JobOptions, PortOptions, TaskOptions, VolumeOptions};
pub use policy::{ReschedulePolicy, RestartCondition, RestartPolicy};
pub use port::Port;
pub use quantity::{Limits, Resources};
pub use selector::Selector;
pub use task::{
    EventDetail, HealthState, Task, TaskEdit, TaskEvent, TaskEventKind, TaskHealth, TaskState, TaskStatus,
};
pub use trace::TraceContext;
pub use tracking::{CrashStreak, PROVEN_RUN, PlacementHints, SlotRole, Tracking};
