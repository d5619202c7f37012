//! Predicts whether the host's firewall drops a connection, from its rules alone.
//!
//! A rule may use a match that is not understood here. It is then taken to go either way, and a packet counts as
//! dropped only if no way lets it pass. So an unusual firewall can hide a fault, but not cause a false report.

mod iptables;
mod nftables;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use ipnet::{IpNet, Ipv4Net};

/// The kernel's own limit on nested jumps.
const MAX_DEPTH: usize = 16;

/// The protocol of a [`Packet`] that has no port.
pub(crate) const VRRP_NAME: &str = "vrrp";

/// The sender or receiver of a packet.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Party {
    Address(Ipv4Addr),
    /// Any address outside this range of tasks, except loopback.
    Outside(Option<Ipv4Net>),
}

impl Party {
    /// `None` if that depends on who it is.
    fn is_in(self, range: &str) -> Option<bool> {
        let IpNet::V4(range) = crate::parse_range(range).ok()? else { return Some(false) };
        match self {
            Self::Address(address) => Some(range.contains(&address)),
            Self::Outside(tasks) => {
                let is_internal =
                    range.addr().is_loopback() || tasks.is_some_and(|tasks| tasks.contains(&range));
                is_internal.then_some(false)
            }
        }
    }
}

/// The first packet of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Packet {
    pub(crate) input: String,
    /// `None` if it is for the host itself.
    pub(crate) output: Option<String>,
    pub(crate) source: Party,
    pub(crate) destination: Party,
    pub(crate) protocol: &'static str,
    pub(crate) port: u16,
    /// Its conntrack state: `new` or `untracked`.
    pub(crate) state: &'static str,
    /// Whether its destination was translated.
    pub(crate) is_dnat: bool,
}

impl Packet {
    pub(crate) const fn hook(&self) -> &'static str {
        if self.output.is_some() { "forward" } else { "input" }
    }
}

/// Where a packet is dropped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Blocker {
    Firewalld,
    Ufw,
    Iptables,
    /// A base chain, as `FAMILY TABLE CHAIN`.
    Nftables(String),
}

/// The host's rules.
#[derive(Debug, Default)]
pub(crate) struct Filter {
    /// The output of `iptables -S`.
    pub(crate) iptables: Option<String>,
    /// The output of `nft --json list ruleset`.
    pub(crate) nftables: serde_json::Value,
}

impl Filter {
    /// Everything that drops `packet`, since it has to pass every table.
    pub(crate) fn blockers(&self, packet: &Packet) -> Vec<Blocker> {
        let mut found = nftables::blockers(&self.nftables, packet, self.iptables.is_some());
        found.extend(self.iptables.as_deref().and_then(|listing| iptables::blocker(listing, packet)));
        found
    }
}

/// Whether a rule applies. A conjunction is the minimum of its parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Applies {
    No,
    Maybe,
    Yes,
}

impl Applies {
    /// `matches` is `None` for a condition that is not understood.
    fn new(matches: Option<bool>, is_negated: bool) -> Self {
        matches.map_or(Self::Maybe, |matches| if matches == is_negated { Self::No } else { Self::Yes })
    }
}

#[derive(Clone, Copy, Debug)]
enum Verdict<'r> {
    Accept,
    Drop,
    Return,
    Jump(&'r str),
    Goto(&'r str),
}

/// The best that can happen to a packet in a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Dropped,
    Returned,
    Accepted,
}

/// The chains of one table, with each rule already compared with one packet.
#[derive(Debug, Default)]
struct Chains<'r>(BTreeMap<&'r str, Vec<(Applies, Verdict<'r>)>>);

impl<'r> Chains<'r> {
    fn push(&mut self, chain: &'r str, applies: Applies, verdict: Verdict<'r>) {
        if applies != Applies::No {
            self.0.entry(chain).or_default().push((applies, verdict));
        }
    }

    fn drops(&self, base_chain: &str, has_drop_policy: bool) -> bool {
        match self.fate(base_chain, 0) {
            Fate::Dropped => true,
            Fate::Returned => has_drop_policy,
            Fate::Accepted => false,
        }
    }

    fn fate(&self, chain: &str, depth: usize) -> Fate {
        if depth > MAX_DEPTH {
            return Fate::Accepted;
        }
        let mut best = Fate::Dropped;
        for (applies, verdict) in self.0.get(chain).into_iter().flatten() {
            let fate = match verdict {
                Verdict::Accept => Fate::Accepted,
                Verdict::Drop => Fate::Dropped,
                Verdict::Return => Fate::Returned,
                Verdict::Jump(target) | Verdict::Goto(target) => self.fate(target, depth + 1),
            };
            if fate == Fate::Returned && matches!(verdict, Verdict::Jump(_)) {
                continue;
            }
            best = best.max(fate);
            if *applies == Applies::Yes {
                return best;
            }
        }
        best.max(Fate::Returned)
    }
}

/// Compares an interface's name with a pattern that may end in `wildcard`.
fn names_interface(pattern: &str, wildcard: char, name: &str) -> bool {
    pattern.strip_suffix(wildcard).map_or(pattern == name, |prefix| name.starts_with(prefix))
}
