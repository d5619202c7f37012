//! The lanes, and which one a write takes.

use quorate_state::{
    Actor, Command,
    pb::{operation::Area, volume_operation::Action as Volume},
};

use super::cost::{self, Cost};

/// The queue in which a write waits. Each lane has its own share of the log, so none waits for another's queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Node status, registration, membership and the controller's prompt work.
    Urgent,
    /// Users' calls.
    Calls,
    /// Agents' reports.
    Reports,
    /// The controller's work on large jobs.
    Bulk,
}

impl Lane {
    /// In the order of their discriminants.
    pub(super) const ALL: [Self; 4] = [Self::Urgent, Self::Calls, Self::Reports, Self::Bulk];

    /// The lane of a write whose submitter names none.
    pub(super) fn of(actor: &Actor, command: &Command, cost: Cost) -> Self {
        match actor {
            Actor::User(_) => Self::Calls,
            _ if is_report(command) => Self::Reports,
            _ if cost > cost::ENTRY => Self::Bulk,
            _ => Self::Urgent,
        }
    }

    /// The metric label.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Urgent => "urgent",
            Self::Calls => "calls",
            Self::Reports => "reports",
            Self::Bulk => "bulk",
        }
    }
}

fn is_report(command: &Command) -> bool {
    match command {
        Command::ReportStatuses { .. } => true,
        Command::Operation(operation) => {
            matches!(operation.area(), Area::Volume(volume) if matches!(volume.action, Some(Volume::Report(_))))
        }
        _ => false,
    }
}
