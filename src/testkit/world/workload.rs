//! What the users of a run do. Each workload has its own range of seeds, so adding one changes no other history.

/// The users and faults of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workload {
    /// Users and operators, from cluster version 1 on.
    Basic,
    /// The same, and tenants who use quotas, devices, preemption, rebalancing and schedules.
    Tenants,
    /// One application whose operators use every feature in every deployment state, through blips and pauses.
    Combined,
    /// Several nodes are emptied at once, and only some replicas can move.
    Drains,
    /// Operations on one stack overtake each other.
    Stacks,
    /// Fenced tasks with standby copies meet lost quorums, partitions and frozen agents.
    Fencing,
    /// A database on a synchronous volume meets faults of machines, links and disks.
    Synchronous,
}

impl Workload {
    /// The first seed of its range.
    #[must_use]
    pub const fn first_seed(self) -> u64 {
        match self {
            Self::Basic => 0,
            Self::Tenants => 1_000_000_000_000_000,
            Self::Combined => 2_000_000_000_000_000,
            Self::Drains => 3_000_000_000_000_000,
            Self::Stacks => 4_000_000_000_000_000,
            Self::Fencing => 5_000_000_000_000_000,
            Self::Synchronous => 6_000_000_000_000_000,
        }
    }

    /// Whether users and operators submit random jobs and commands.
    pub(super) fn has_random_jobs(self) -> bool {
        matches!(self, Self::Basic | Self::Tenants)
    }

    /// The workload of a seed.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let later =
            [Self::Synchronous, Self::Fencing, Self::Stacks, Self::Drains, Self::Combined, Self::Tenants];
        later.into_iter().find(|workload| seed >= workload.first_seed()).unwrap_or(Self::Basic)
    }
}
