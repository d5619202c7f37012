//! Caps: limits that every namespace has by default, on whatever costs a manager or every node.

mod size;

use std::ops::{Index, IndexMut};

use crate::{JobSpec, quantity};

const MIB: u64 = 1 << 20;

/// Whose writes the default of a cap applies to. A cap that was set applies to everyone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Binds {
    Everyone,
    /// Only callers that are confined to namespaces. Large clusters outgrow it in ordinary use, and the others could use
    /// further namespaces anyway.
    Confined,
}

macro_rules! caps {
    ($($variant:ident: $name:literal $default:expr, $binds:ident, $counts:literal;)+) => {
        /// Something that is capped in every namespace.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Cap {
            $(#[doc = $counts] $variant,)+
        }

        impl Cap {
            /// Every cap.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Its key in a quota.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name),+ }
            }

            /// Its value unless a quota sets it.
            #[must_use]
            pub const fn default_value(self) -> u64 {
                match self { $(Self::$variant => $default),+ }
            }

            /// What it counts, in a few words.
            #[must_use]
            pub const fn counts(self) -> &'static str {
                match self { $(Self::$variant => $counts),+ }
            }

            const fn binds(self) -> Binds {
                match self { $(Self::$variant => Binds::$binds),+ }
            }
        }
    };
}

caps! {
    StoredJobs: "stored-jobs" 10_000, Confined, "jobs and runs, including stopped ones";
    JobBytes: "job-bytes" 32 * MIB, Confined, "the size of job specs";
    Replicas: "replicas" 10_000, Confined, "the replicas of active jobs";
    GlobalJobs: "global-jobs" 100, Confined, "active jobs that run on every node";
    Ports: "ports" 2048, Everyone, "published ports";
    Routes: "routes" 2000, Everyone, "gateway routes";
    Aliases: "aliases" 10_000, Everyone, "network memberships and aliases that jobs declare";
    Networks: "networks" 1000, Everyone, "networks";
    Volumes: "volumes" 5000, Confined, "cluster volumes";
    Secrets: "secrets" 5000, Confined, "secrets";
    SecretBytes: "secret-bytes" 64 * MIB, Everyone, "the retained versions of secrets";
    Configs: "configs" 5000, Confined, "configs";
    ConfigBytes: "config-bytes" 64 * MIB, Everyone, "the retained versions of configs";
    Images: "images" 5000, Everyone, "uploaded images and project directories";
    BlobBytes: "blob-bytes" 32 * 1024 * MIB, Confined, "their content on each manager";
    Uploads: "uploads" 32, Everyone, "unfinished uploads";
    Plans: "plans" 4, Confined, "plans that a manager computes at once";
    HistoryBytes: "history-bytes" 64 * MIB, Everyone, "the revisions of stacks";
    Sources: "sources" 200, Everyone, "Git repositories that stacks follow";
}

impl Cap {
    /// The cap with this key.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|cap| cap.name() == name)
    }

    /// Whether it is a size rather than a count.
    #[must_use]
    pub fn is_bytes(self) -> bool {
        self.name().ends_with("-bytes")
    }

    /// Whether its usage is part of the replicated state. The leader counts the others.
    #[must_use]
    pub const fn is_replicated(self) -> bool {
        !matches!(self, Self::BlobBytes | Self::Uploads | Self::Plans)
    }

    /// Whether its default also applies to callers who may write jobs in every namespace.
    #[must_use]
    pub fn binds_everyone(self) -> bool {
        self.binds() == Binds::Everyone
    }

    /// Formats an amount. Sizes are rounded up to a unit that people read.
    #[must_use]
    pub fn display(self, amount: u64) -> String {
        if amount == u64::MAX {
            return "unlimited".to_owned();
        }
        if !self.is_bytes() || amount == 0 {
            return amount.to_string();
        }
        let unit = if amount >= 10 * MIB { MIB } else { 1 << 10 };
        quantity::memory(amount.checked_next_multiple_of(unit).unwrap_or(amount))
    }

    /// Says that `namespace` would exceed this cap, and how to raise it.
    #[must_use]
    pub fn refusal(self, namespace: &str, needed: u64, limit: u64) -> String {
        let name = self.name();
        let example = self.display(needed.max(limit.saturating_mul(2)));
        format!(
            "{} ({}): {} of {}. Remove some, or ask an administrator to run: quorate quota set {namespace} --cap \
             {name}={example}",
            crate::recorded::errors::cap_exceeded(namespace, name),
            self.counts(),
            self.display(needed),
            self.display(limit),
        )
    }
}

/// An amount for each cap.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage([u64; Cap::ALL.len()]);

impl Index<Cap> for Usage {
    type Output = u64;

    fn index(&self, cap: Cap) -> &u64 {
        &self.0[cap as usize]
    }
}

impl IndexMut<Cap> for Usage {
    fn index_mut(&mut self, cap: Cap) -> &mut u64 {
        &mut self.0[cap as usize]
    }
}

impl Usage {
    /// An amount of one cap.
    #[must_use]
    pub fn of(cap: Cap, amount: u64) -> Self {
        let mut usage = Self::default();
        usage[cap] = amount;
        usage
    }

    /// What an active job with only this version counts.
    #[must_use]
    pub fn of_spec(spec: &JobSpec) -> Self {
        let published = spec.ports.values().filter(|port| port.host.is_some() || port.is_dynamic());
        let names = spec.task_options.networks.iter().map(|network| 1 + network.aliases.len());
        let has_tasks = !spec.is_template();
        let mut usage = Self::of(Cap::StoredJobs, 1);
        usage[Cap::JobBytes] = size::of_spec(spec) as u64;
        usage[Cap::Replicas] = if has_tasks { spec.kind.width().into() } else { 0 };
        usage[Cap::GlobalJobs] = u64::from(has_tasks && spec.kind.is_global());
        usage[Cap::Ports] = published.map(|port| port.container_ports().len() as u64).sum();
        usage[Cap::Routes] = spec.job_options.routes.len() as u64;
        usage[Cap::Aliases] = names.sum::<usize>() as u64;
        usage
    }

    /// The same without what only an active job counts.
    #[must_use]
    pub fn without_tasks(mut self) -> Self {
        self[Cap::Replicas] = 0;
        self[Cap::GlobalJobs] = 0;
        self
    }

    /// The sums.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        self.combined(other, u64::saturating_add)
    }

    /// The differences, or 0.
    #[must_use]
    pub fn minus(self, other: Self) -> Self {
        self.combined(other, u64::saturating_sub)
    }

    /// The larger amount of each cap.
    #[must_use]
    pub fn max(self, other: Self) -> Self {
        self.combined(other, u64::max)
    }

    fn combined(mut self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        for (own, other) in self.0.iter_mut().zip(other.0) {
            *own = combine(*own, other);
        }
        self
    }
}
