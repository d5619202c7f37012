//! Coverage counters: situations that a set of seeds must reach at least once.

use std::collections::BTreeMap;

use quorate_state::pb::DeploymentStatus;

use crate::world::Workload;

macro_rules! sometimes {
    ($($name:ident: $text:literal,)+) => {
        /// A situation.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Sometimes {
            $(#[doc = $text] $name,)+
        }

        impl Sometimes {
            /// All situations.
            pub const ALL: &'static [Self] = &[$(Self::$name,)+];

            /// A description of the situation.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$name => $text,)+ }
            }
        }
    };
}

sometimes! {
    LeaderChangedMidPlan: "the leader changed with planned commands in flight",
    FenceRefused: "a command planned in an older term was refused by its fence",
    OldTermCommitted: "a command of a dead leader was committed in its own term",
    CutOffLeaderPlanned: "a leader that was cut off planned on its stale view",
    AmnesiaPlanned: "a controller restarted with commands in flight",
    AssignmentRefused: "an agent rejected a message from a stale leader",
    GapNoticed: "an agent noticed a gap in its increments and asked for the complete set",
    AgentRestarted: "an agent was killed and adopted what still ran",
    EndedUnseen: "a container ended while its agent was down",
    DiskEmptied: "an agent came back with an emptied disk under the same name",
    NodeLost: "a node was marked down",
    GivenUpWithNode: "tasks of a node that was lost for too long were counted as gone",
    NodeReturned: "a node that was down came back",
    ReturnedWithStopped: "a node came back with tasks that had been replaced, and stopped them",
    TaskFailed: "a task failed",
    TaskRejected: "a task was rejected",
    ReplacementMade: "a failed task was replaced after a back-off",
    GivenUp: "a slot was given up",
    RestartedInPlace: "an agent restarted a container in place",
    Unplaceable: "a task could not be placed and got an explanation",
    RolledOut: "a running task of an old version was stopped for a new one",
    ScaledDown: "a slot was closed",
    BatchCompleted: "a batch completed",
    BatchFailed: "a batch failed",
    JobForgotten: "a purged job was forgotten",
    RetryReplayed: "a client's retry returned the result of its first attempt",
    RefusalReplayed: "a client's retry was refused as its first try was",
    ReportRefused: "a late or doubled report was refused",
    PlacementRefused: "a placement no longer fitted when it was applied",
    HistoryReaped: "an ended task was reaped",
    UpdateSucceeded: "the deployment of an update succeeded",
    DeploymentFailed: "a deployment failed and halted",
    RolledBack: "a deployment was rolled back",
    CanariesPromoted: "healthy canaries were promoted",
    Superseded: "a deployment was cancelled",
    UpgradedMidDeployment: "the cluster version rose during a deployment",
    LeaderChangedMidDeployment: "the leader was lost right after a rollout step",
    StartedFirst: "a ready surge task took over its slot",
    StepRefused: "a stale rollout step was refused",
    Drained: "a task was stopped on a draining node before the deadline",
    DrainExpired: "the deadline of a drain passed",
    NodeRemoved: "a node was removed",
    GlobalUpdated: "a task of a global job was stopped for a new version",
    // Only seeds with tenants reach these.
    QuotaRefused: "a quota refused a write",
    QuotaLimitedGlobal: "a quota kept a global job off a node",
    DeviceReused: "a device passed from an ended task to another",
    Preempted: "a task was placed on the node that preemption had cleared",
    LeaderChangedMidPreemption: "a new leader found a preemption in progress",
    KeptApart: "a task was placed while a job that it must avoid was running",
    Rebalanced: "a rebalance on command moved a task",
    AutoRebalanced: "an automatic rebalance moved a task",
    LeaderChangedMidRebalance: "a new leader found a move in progress",
    TickRan: "a tick started a run",
    TickCaughtUp: "a leader started a run that was due before its election",
    TickRefused: "a stale or repeated tick was refused",
    TickSkipped: "a tick was skipped by its overlap policy or a quota",
    RunReplaced: "a run replaced an unfinished one",
    Dispatched: "a run was started on command",
    IndexedCompleted: "an indexed batch completed",
    DeadlineExceeded: "a batch failed at its deadline",
    // Only seeds of the combined workload reach these.
    AllCutOff: "every agent was cut off for longer than a lease",
    NodesSuspected: "a leader planned while it held back its verdict on silent nodes",
    LeaderPaused: "the leader was paused",
    AllPaused: "every machine was paused",
    ReturnedAndKept: "a node came back and kept a ready task",
    UpdateFitsNowhere: "a version was too large for every node",
    GlobalMatchesNoNode: "a version of a global job matched no node",
    PreemptorNeverStarted: "a task was rejected after others were stopped for its slot",
    StuckScheduleEdited: "a schedule was edited while its run could not start",
    // Only seeds of the drain workload reach these.
    PassedMoveWithoutRoom: "a move began while another had no room",
    PassedFailingMove: "a move began while the replacement of another was failing",
    SingleInstancePassed: "a single instance moved while another replica had no room",
    SuccessorGaveWay: "a drain replaced a stuck successor with the version that ran",
    // Only seeds of the stack workload reach these.
    OperationSuperseded: "a later request superseded an operation",
    OperationInherited: "an operation succeeded under a later leader",
    StackRemoved: "a stack was removed",
    StackRestarted: "the replicas of a stack were restarted in place",
    // Only seeds of the fencing workload reach these.
    RanOnConfirmations: "a fenced task outlasted its grant on confirmations",
    KilledByWatchdog: "a lease was enforced without the agent",
    CopyPromoted: "a task started on a standby copy",
    SuccessorHeld: "a successor waited for its node's own confirmation to end",
    // Only seeds of the synchronous workload reach these.
    WritesSuspended: "a primary lost its standby, and suspended its writes",
    ResumedAlone: "suspended writes were completed without the standby",
    ResumedByReconnection: "suspended writes were completed by the standby's return",
    SuspendedWritesAborted: "a primary that was replaced aborted its suspended writes",
    ConnectionRefused: "two disks refused to connect",
    ResyncBegan: "a disk began to catch up",
    ResyncEnded: "a disk caught up",
    FailedDiskOutdated: "a failed disk was marked as outdated",
    ClaimOutlivedAgent: "a claim reached the log after its agent had died",
    StandbyTookOver: "a synchronous standby was promoted",
    PromotionLost: "the promotion of a synchronous standby was refused",
    StartedBesideFencedTask: "a task started while its predecessor still ran behind a fence",
    StandbyReplaced: "a third node replaced a standby",
    RolesSwapped: "a drain swapped the roles of two disks",
    SyncTurnedOn: "a volume was moved onto a synchronous disk",
    SyncTurnedOff: "a volume was moved off a synchronous disk",
    DiskRolledBack: "a disk was rolled back to before its recorded stamp",
    DiskJustRolledBack: "a disk was rolled back to an image with a current stamp",
    DiskCutShort: "a disk was cut short",
    DiskRemoved: "a disk's files were removed",
    DiskWiped: "a disk's file system was destroyed",
    DiskOverwritten: "another program overwrote a part of a disk",
    DiskLostWrites: "a disk lost writes that it had acknowledged",
    SpoiledCopyRepaired: "a spoiled copy was repaired or replaced",
    StandbyRenewed: "a damaged standby was to be built anew",
    DamagedPrimaryReplaced: "a standby took over from a damaged primary",
    UnablePrimaryReplaced: "a standby took over from a primary that could not be mounted or written",
    PrimaryTriedAgain: "a primary that had stood down tried again",
    TrialWentBack: "the last good disk took over from a failed trial",
    OlderStateKept: "a disk kept its whole state before a catch-up",
    CatchUpRefused: "a disk refused a catch-up for which it was not prepared",
    CopiesAgreed: "a comparison found no difference",
    CopiesDiffered: "a comparison found a difference",
    PowerCutAfterDiskFailure: "a primary lost power before its disk's failure was recorded",
    SupersededDiskOutdated: "a primary was marked as outdated on its standby's report",
}

impl Sometimes {
    /// The workload that must reach it.
    fn workload(self) -> Workload {
        if self >= Self::WritesSuspended {
            Workload::Synchronous
        } else if self >= Self::RanOnConfirmations {
            Workload::Fencing
        } else if self >= Self::OperationSuperseded {
            Workload::Stacks
        } else if self >= Self::PassedMoveWithoutRoom {
            Workload::Drains
        } else if self >= Self::AllCutOff {
            Workload::Combined
        } else if self >= Self::QuotaRefused {
            Workload::Tenants
        } else {
            Workload::Basic
        }
    }
}

/// Something that can happen to a job during its deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Another version is submitted.
    Update,
    /// All its tasks are to be replaced.
    Restart,
    /// It gets more replicas.
    ScaleUp,
    /// It gets fewer replicas.
    ScaleDown,
    /// A secret that it uses is rotated.
    SecretRotation,
    /// A config that it uses is rotated.
    ConfigRotation,
    /// A node with one of its tasks is drained.
    Drain,
    /// `keepFinished` purges a batch that it depends on.
    DependencyPurge,
    /// One of its tasks is preempted.
    Preemption,
    /// A schedule starts a run beside it.
    ScheduledRun,
    /// Agents are cut off for longer than a lease.
    Blip,
    /// The leader or the whole cluster is paused.
    Pause,
    /// A leader is elected.
    LeaderChange,
}

impl Operation {
    const ALL: [Self; 13] = [
        Self::Update,
        Self::Restart,
        Self::ScaleUp,
        Self::ScaleDown,
        Self::SecretRotation,
        Self::ConfigRotation,
        Self::Drain,
        Self::DependencyPurge,
        Self::Preemption,
        Self::ScheduledRun,
        Self::Blip,
        Self::Pause,
        Self::LeaderChange,
    ];
}

/// The states of an update in which the combined workload must meet every [`Operation`].
const OPEN_STATES: [DeploymentStatus; 4] = [
    DeploymentStatus::Running,
    DeploymentStatus::Paused,
    DeploymentStatus::Failed,
    DeploymentStatus::AwaitingPromotion,
];

/// How often each situation occurred.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Counters {
    situations: BTreeMap<Sometimes, u64>,
    meetings: BTreeMap<(Operation, DeploymentStatus), u64>,
}

impl Counters {
    /// Counts an occurrence.
    pub fn record(&mut self, what: Sometimes) {
        *self.situations.entry(what).or_default() += 1;
    }

    /// Counts an occurrence if `yes`.
    pub fn record_if(&mut self, yes: bool, what: Sometimes) {
        if yes {
            self.record(what);
        }
    }

    /// Counts an operation on a job whose update has that status.
    pub fn record_meeting(&mut self, operation: Operation, status: DeploymentStatus) {
        *self.meetings.entry((operation, status)).or_default() += 1;
    }

    /// Adds the counts of another run.
    pub fn merge(&mut self, other: &Self) {
        for (what, count) in &other.situations {
            *self.situations.entry(*what).or_default() += count;
        }
        for (what, count) in &other.meetings {
            *self.meetings.entry(*what).or_default() += count;
        }
    }

    /// The count and description of everything that a workload must reach, in order.
    #[must_use]
    pub fn required(&self, workload: Workload) -> Vec<(u64, String)> {
        let mut lines = Vec::new();
        for what in Sometimes::ALL.iter().filter(|what| what.workload() == workload) {
            lines.push((self.situations.get(what).copied().unwrap_or(0), what.as_str().to_owned()));
        }
        if workload == Workload::Combined {
            for operation in Operation::ALL {
                for status in OPEN_STATES {
                    let count = self.meetings.get(&(operation, status)).copied().unwrap_or(0);
                    lines.push((count, format!("{operation:?} met an update that was {}", status.as_str())));
                }
            }
        }
        lines
    }
}
