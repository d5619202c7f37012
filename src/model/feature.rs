//! What each cluster version has added.
//!
//! Managers of different releases must apply the log alike, and an older agent ignores what it does not know. So code asks
//! the state or a node for the feature that it needs, and only this table knows the version.

use crate::ClusterVersion;

macro_rules! features {
    ($($version:ident { $($(#[$doc:meta])+ $name:ident,)+ })+) => {
        /// A behaviour that a cluster, or an agent, has from some version on.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Feature {
            $($($(#[$doc])+ $name,)+)+
        }

        impl Feature {
            /// The first version that has it. That of a released feature never changes.
            #[must_use]
            pub const fn since(self) -> ClusterVersion {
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
        /// The records of the cluster's certificate authority.
        CertificateAuthority,
        /// Registry credentials from a secret.
        RegistrySecrets,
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
        /// The condition of a node whose agent is stalled.
        StalledNodes,
        /// Leases that grow with the cluster.
        StretchedLeases,
        /// The options of a drain.
        DrainOptions,
        /// Nodes' network warnings and control addresses, and the checks of network settings.
        NetworkSafeguards,
        /// Containers that start behind a gate instead of a holder.
        Gates,
        /// Alerts and their targets.
        Notifications,
        /// Renewals of certificates at the time that their issuer asks for.
        RenewalSchedules,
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
        /// Stacks that follow a Git repository.
        Sources,
        /// Prepared images and their spare copies.
        KeptImages,
        /// Records of the nodes' devices.
        Devices,
        /// Floating addresses.
        FloatingAddresses,
        /// DNS zones whose records the cluster keeps.
        DnsZones,
        /// Clients' addresses that reach the tasks.
        ClientAddresses,
        /// Reports of dead tunnels.
        TunnelFaults,
        /// Ports and routes that keep working for the tasks of an earlier version.
        RetainedRoutes,
        /// The position in the log that a leader shows to nodes.
        LeaderPositions,
        /// Steps of the cluster's time that can be undone.
        ClockSteps,
        /// Notifications that a node delivers for the leader.
        SubstituteDeliveries,
        /// Spare managers that take the place of a voter.
        VoterSwaps,
    }
    V5 {
        /// Jobs that serve until their successors do.
        Successions,
        /// Takeovers of Docker Compose projects.
        Takeovers,
        /// Sources that deploy only what a commit changes, with approvals and edits.
        SelectiveDeploys,
        /// Alerts that are tracked without a target, as incidents.
        Incidents,
        /// Reports of failing traffic, lossy tunnels and checked holders of addresses.
        TrafficFaults,
        /// Pulls that are known to make no progress.
        StalledPulls,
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
}
