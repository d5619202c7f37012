//! The replicated state machine.
//!
//! Every manager applies the same [`Envelope`]s in the same order and so holds
//! the same [`State`]. Nothing here is async, reads a clock, draws entropy or
//! logs; every table is ordered, so that the same bytes give the same result
//! everywhere.
//!
//! * [`Command`] is what a log entry asks for. Commands carry results (chosen
//!   nodes, slots), never computations, so [`apply()`] stays thin: check the
//!   fence, the request id and the preconditions, write, report [`Event`]s.
//! * A [`Rejection`] is a normal outcome for the caller. A [`Halt`] means
//!   that this manager cannot apply the log and must stop.
//! * [`State`] is a handful of persistent maps: a clone is O(1) and serves as
//!   the view that reconcilers, readers and the snapshot writer use.

pub mod access;
pub mod acme;
pub mod apply;
mod batch;
pub mod ca;
pub mod caps;
pub mod clock;
pub mod command;
mod control;
mod device;
pub mod device_paths;
pub mod dns;
pub mod event;
mod feature;
pub mod fencing;
pub mod image;
pub mod image_update;
#[cfg(feature = "lab")]
pub mod lab;
pub mod neighbors;
pub mod network;
pub mod notification;
pub mod one_shot;
mod operation;
pub mod outcome;
pub mod placement_group;
pub mod preemption;
pub mod promise;
pub mod quota;
pub mod record;
mod renewal;
pub mod replacement;
mod report;
pub mod request;
pub mod resource;
pub mod rollout;
pub mod secret;
pub mod source;
pub mod stack;
pub mod stack_intent;
mod summary;
pub mod tables;
mod touched;
pub mod volume;

pub use apply::{Applied, apply};
pub use command::{Actor, Command, CommandKind, Envelope, NewTasks, Report, Request, SeenTask, TaskOrder};
pub use event::{Change, Event, Object};
pub use neighbors::Neighbors;
pub use operation::Operation;
pub use outcome::{Halt, Receipt, Rejection};
pub use quorate_proto::state::{self as pb, ErrorKind};
pub use record::{Builder, Meta, Record};
pub use replacement::Replacement;
pub use request::{RequestKey, RequestRecord};
pub use resource::{Resource, Stored};
pub use tables::{Position, State};
pub use touched::Touched;
