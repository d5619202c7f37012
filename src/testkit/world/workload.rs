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
}

impl Workload {
    /// The first seed of its range.
    #[must_use]
    pub const fn first_seed(self) -> u64 {
        match self {
            Self::Basic => 0,
            Self::Tenants => 1_000_000_000_000_000,
            Self::Combined => 2_000_000_000_000_000,
        }
    }

    /// The workload of a seed.
    #[must_use]
    pub fn of(seed: u64) -> Self {
        let later = [Self::Combined, Self::Tenants];
        later.into_iter().find(|workload| seed >= workload.first_seed()).unwrap_or(Self::Basic)
    }
}
