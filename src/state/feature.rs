//! What each cluster version has changed in how entries are applied.
//!
//! An entry is replayed under the version that the cluster had then, and for the agents that it had then. So the state
//! machine asks the state or a node for the feature that it needs, and only this table knows the version.

use quorate_model::{ClusterVersion, NodeFacts};

use crate::State;

/// The capability of an agent that reports its emulators.
pub(crate) const PREPARATION: &str = "preparation";
/// The capability of an agent that carries out a task's control.
pub(crate) const CONTROL: &str = "control";
/// The capability of an agent that turns replaced data into a standby copy.
pub(crate) const RETURNS: &str = "returns";

impl State {
    /// Whether the cluster version includes a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.settings().version >= feature.since()
    }
}

/// The features of a node's agent.
pub(crate) trait AgentFeatures {
    /// Whether the agent does its part of a feature.
    fn has(&self, feature: Feature) -> bool;
}

impl AgentFeatures for NodeFacts {
    fn has(&self, feature: Feature) -> bool {
        self.supports(feature.since())
    }
}

macro_rules! features {
    ($($version:ident { $($(#[$doc:meta])+ $name:ident,)+ })+) => {
        /// A behaviour that a cluster, or an agent, has from some version on.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub(crate) enum Feature {
            $($($(#[$doc])+ $name,)+)+
        }

        impl Feature {
            /// The first version that has it. That of a released feature never changes.
            const fn since(self) -> ClusterVersion {
                match self {
                    $($(Self::$name)|+ => ClusterVersion::$version,)+
                }
            }
        }
    };
}

features! {
    V2 {
        /// Deployments, slot roles, and the rules that place and replace tasks by them.
        Deployments,
        /// Batch tasks that run at most once, and completions that are counted exactly.
        BatchPolicies,
        /// Nodes that are deleted after a long absence.
        NodeCollection,
        /// Cluster volumes.
        Volumes,
    }
    V3 {
        /// Refreshes, halted updates and the other rules that keep a release from spreading.
        Refreshes,
        /// The progress of dependencies, and the deadline of a wait for them.
        DependencyProgress,
        /// Lost and fenced tasks that may return to their slots.
        DisplacedTasks,
        /// Counts of crashes in a row.
        CrashStreaks,
        /// A nomination that ends when its task is assigned.
        Nominations,
        /// Caps on what a namespace, a node and the request cache hold.
        Caps,
        /// Quotas that count updates in progress and tasks that are still stopping.
        QuotaGrants,
        /// The template version and the author of a batch's runs.
        RunOrigins,
        /// Versions of a secret that continue after it is created again.
        SecretNumbering,
        /// Nodes' network warnings and control addresses, and the checks of network settings.
        NetworkSafeguards,
        /// Copies of files to and from containers and volumes.
        FileTransfers,
        /// Moves, standby copies and backups.
        VolumeCopies,
        /// Records of host paths, of images' volumes and of each node's inventory.
        DataRecords,
    }
    V4 {
        /// Scheduled and checked backups, and the backups of whole stacks.
        StackBackups,
        /// Host paths that are copied like volumes.
        ProtectedPaths,
        /// Volumes that are known to be lost, emptied or occupied.
        DataLoss,
        /// Tasks that are certain to stop without a lease, and the confirmations that extend it.
        Fences,
        /// Final copies at a shutdown, and moves onto standby copies.
        Handovers,
        /// Stored stacks, with their revisions, operations and alerts.
        Stacks,
        /// Prepared images and their spare copies.
        KeptImages,
        /// Clients' addresses that reach the tasks.
        ClientAddresses,
        /// Reports of dead tunnels.
        TunnelFaults,
        /// Ports and routes that keep working for the tasks of an earlier version.
        RetainedRoutes,
    }
    V5 {
        /// Jobs that serve until their successors do.
        Successions,
        /// Sources that deploy only what a commit changes, with approvals and edits.
        SelectiveDeploys,
        /// Alerts that are tracked without a target, as incidents.
        Incidents,
        /// Reports of failing traffic, lossy tunnels and checked holders of addresses.
        TrafficFaults,
        /// Failed disks and lost engines, and the tasks that leave them.
        MachineFaults,
        /// Replaced data that becomes its node's standby copy.
        Returns,
        /// Host names that stay with a replica when its task is replaced.
        ReplicaHostnames,
        /// One-shots that are done only once the standby copies have their writes, and run again if those are lost.
        CopiedOneShots,
        /// A grace period under `survive` that is too short to delay the failover.
        PromptFences,
        /// Standby copies that have every synced write, and the brief fences of their tasks.
        SynchronousCopies,
        /// A displaced task that is kept if its node returns while a plan to give it up is in flight.
        LateReturns,
        /// A slot that remembers a vain preemption when its move is cancelled.
        CancelledPreemptions,
    }
    V6 {
        /// Stamps, faults, seeds, trials and comparisons of synchronous disks.
        DiskEvidence,
    }
}
