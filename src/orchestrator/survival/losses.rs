//! The machines and zones that can be lost, and what each loss means for the managers.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use quorate_model::{NodeId, NodeStatus, explain::abbreviate};
use quorate_state::{State, volume};

use super::{
    Inputs, Member,
    gap::{Gap, Kind},
};
use crate::{
    silence::{Counts, Policy},
    stretched_lease,
};

/// Machines that die together.
pub(super) struct Loss {
    pub(super) is_zone: bool,
    pub(super) name: String,
    pub(super) machines: BTreeSet<String>,
    pub(super) nodes: BTreeSet<NodeId>,
    /// How long it takes until they are marked down.
    pub(super) detection: Duration,
    /// Set if nothing can be repaired afterwards.
    pub(super) quorum_gap: Option<Gap>,
    /// What the state cannot say about it.
    pub(super) caveat: Option<Gap>,
}

/// Each machine that is up, by name, and then each zone.
pub(super) fn all(view: &State, inputs: &Inputs, with_zones: bool) -> Vec<Loss> {
    let ready: Vec<_> = view.nodes().filter(|node| node.status == NodeStatus::Ready).collect();
    let managers = inputs.members.iter().filter(|member| member.is_healthy).map(|member| member.name.clone());
    let names: BTreeSet<String> = ready.iter().map(|node| node.name.to_string()).chain(managers).collect();
    let mut zones: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    for node in &ready {
        if let Some(zone) = node.zone().filter(|_| with_zones) {
            zones.entry(zone).or_default().insert(node.name.to_string());
        }
    }
    // A cluster that lies within one zone was never meant to outlive it.
    zones.retain(|_, members| members.len() < ready.len());
    let policy = Policy::new(stretched_lease(view), inputs.mass_silence_wait);
    let loss = |is_zone: bool, name: &str, machines: BTreeSet<String>| {
        let nodes = machines.iter().filter_map(|name| volume::node(view, name));
        let nodes: BTreeSet<NodeId> =
            nodes.filter(|node| node.status == NodeStatus::Ready).map(|node| node.id).collect();
        // Any voter may be the leader by then, and its successor gives each node a full lease.
        let has_voter =
            inputs.members.iter().any(|member| member.is_voter && machines.contains(&member.name));
        let election = if has_voter { inputs.election } else { Duration::ZERO };
        let hold = policy.wait(Counts { ready: ready.len(), silent: nodes.len(), together: nodes.len() });
        let quorum_gap =
            (!has_quorum(&inputs.members, &machines)).then(|| quorum_gap(&inputs.members, names.len()));
        let detection = election.saturating_add(policy.lease).saturating_add(hold);
        let caveat = is_zone.then(|| unknown_zones(view, &inputs.members)).flatten();
        Loss { is_zone, name: name.to_owned(), machines, nodes, detection, quorum_gap, caveat }
    };
    let machines = names.iter().map(|name| loss(false, name, [name.clone()].into()));
    machines.chain(zones.into_iter().map(|(name, members)| loss(true, name, members))).collect()
}

/// Only a manager without a node knows its own zone.
fn unknown_zones(view: &State, members: &[Member]) -> Option<Gap> {
    let dedicated =
        members.iter().filter(|member| member.is_voter && volume::node(view, &member.name).is_none());
    let names: Vec<String> = dedicated.map(|member| member.name.clone()).collect();
    let message = format!("managers without a node are assumed to survive: {}", abbreviate(&names));
    (!names.is_empty())
        .then(|| Gap::warning(Kind::Quorum, message, "check their zones with quorate plan --without-zone"))
}

pub(super) fn has_quorum(members: &[Member], lost: &BTreeSet<String>) -> bool {
    let voters = || members.iter().filter(|member| member.is_voter);
    let left = voters().filter(|voter| voter.is_healthy && !lost.contains(&voter.name)).count();
    voters().next().is_none() || 2 * left > voters().count()
}

fn quorum_gap(members: &[Member], machines: usize) -> Gap {
    let voters = || members.iter().filter(|member| member.is_voter);
    let down: Vec<String> =
        voters().filter(|voter| !voter.is_healthy).map(|voter| voter.name.clone()).collect();
    if !down.is_empty() {
        let down = abbreviate(&down);
        let message = format!("the managers lose their quorum, with {down} down already");
        return Gap::fatal(Kind::Quorum, message, format!("bring {down} back, or add a manager"));
    }
    let message = match voters().count() {
        1 if machines == 1 => "the cluster has only one machine",
        1 => "the cluster has only one manager, and nothing is repaired without it",
        2 => "two managers lose their quorum with either machine, and nothing is repaired",
        _ => {
            let remedy = "spread the managers over three zones";
            return Gap::fatal(
                Kind::Quorum,
                "the managers lose their quorum, and nothing is repaired",
                remedy,
            );
        }
    };
    let remedy = if machines < 3 {
        "join machines as managers until there are three"
    } else {
        "run managers on three machines: see quorate node promote"
    };
    Gap::fatal(Kind::Quorum, message, remedy)
}

/// The members once spares have taken the votes of those that are down.
pub(super) fn with_spares_voting(members: &[Member]) -> Vec<Member> {
    let failed = members.iter().enumerate().filter(|(_, member)| member.is_voter && !member.is_healthy);
    let spares = members.iter().enumerate().filter(|(_, member)| !member.is_voter && member.is_healthy);
    let mut next = members.to_vec();
    for ((failed, _), (spare, _)) in failed.zip(spares) {
        next[failed].is_voter = false;
        next[spare].is_voter = true;
    }
    next
}
