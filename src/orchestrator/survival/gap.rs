//! One reason why a service would not come back, or not in full.

use quorate_model::JobId;
use quorate_wire::api::GapSeverity;

/// The remedy for most of what a job lacks.
pub(super) const ADD_PROMISE: &str = "set survive: node-loss (in a Compose file, under x-quorate)";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Quorum,
    Capacity,
    Constraint,
    Device,
    Port,
    Image,
    Data,
    Dependency,
    Entry,
    Spread,
    Policy,
    Tasks,
    Limit,
    Replication,
    Consistency,
    Pause,
}

impl Kind {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Capacity => "capacity",
            Self::Constraint => "constraint",
            Self::Device => "device",
            Self::Port => "port",
            Self::Image => "image",
            Self::Data => "data",
            Self::Dependency => "dependency",
            Self::Entry => "entry",
            Self::Spread => "spread",
            Self::Policy => "policy",
            Self::Tasks => "tasks",
            Self::Limit => "limit",
            Self::Replication => "replication",
            Self::Consistency => "consistency",
            Self::Pause => "pause",
        }
    }
}

/// The texts name neither the service nor the lost machine, so that equal gaps can be merged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) kind: Kind,
    pub(super) severity: GapSeverity,
    pub(super) message: String,
    pub(super) remedy: String,
    /// Whether it counts as pending while the cluster is closing it.
    pub(super) is_awaited: bool,
    /// Whether something has failed, so that the cluster's next attempt will probably fail too.
    pub(super) needs_attention: bool,
    /// Whether it is about replicas that do not run. Its kind then says why, and that may change while they stay missing.
    pub(super) lacks_replicas: bool,
    /// The job whose own gap is the cause. A report that counts that one leaves this one out.
    pub(super) follows: Option<JobId>,
}

impl Gap {
    pub(super) fn fatal(kind: Kind, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self {
            kind,
            severity: GapSeverity::Fatal,
            message: message.into(),
            remedy: remedy.into(),
            is_awaited: true,
            needs_attention: false,
            lacks_replicas: false,
            follows: None,
        }
    }

    pub(super) fn warning(kind: Kind, message: impl Into<String>, remedy: impl Into<String>) -> Self {
        Self { severity: GapSeverity::Warning, is_awaited: false, ..Self::fatal(kind, message, remedy) }
    }

    pub(super) fn pending(kind: Kind, message: impl Into<String>) -> Self {
        Self {
            severity: GapSeverity::Pending,
            ..Self::fatal(kind, message, "wait: the cluster is working on it")
        }
    }

    /// The same cause, where it calls for this remedy and not for patience.
    pub(super) fn needing(self, remedy: impl Into<String>) -> Self {
        Self { remedy: remedy.into(), needs_attention: true, ..self }
    }

    /// The same cause, where a simulation has closed it. That assumes that every attempt succeeds.
    pub(super) fn being_closed(&self) -> Self {
        let pending = Self { follows: self.follows, ..Self::pending(self.kind, self.message.clone()) };
        if self.needs_attention { pending.needing(&self.remedy) } else { pending }
    }

    /// The same cause, as part of a longer message.
    pub(super) fn after(self, introduction: &str) -> Self {
        Self { message: format!("{introduction}: {}", self.message), ..self }
    }

    /// The same cause, where the service survives it.
    pub(super) fn tolerated(self) -> Self {
        Self { needs_attention: self.needs_attention, ..Self::warning(self.kind, self.message, self.remedy) }
    }

    /// Whether a `later` gap shows that this one has not been closed.
    pub(super) fn goes_on_as(&self, later: &Self) -> bool {
        self.kind == later.kind || (self.lacks_replicas && later.lacks_replicas)
    }

    pub(super) fn is_fatal(&self) -> bool {
        self.severity == GapSeverity::Fatal
    }
}
