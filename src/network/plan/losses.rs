//! Decides which TCP connections across dead tunnels are reset (ADR 0067).
//!
//! A machine that loses power closes nothing. Its peers would retransmit for a quarter of an hour, or wait forever if they
//! only read.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use ipnet::Ipv4Net;

use super::members;
use crate::Map;

/// What lies behind this node's dead tunnels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    /// The subnets of the nodes whose tunnel is dead.
    pub(crate) silent: BTreeSet<Ipv4Net>,
    /// Those of them that the managers have marked down too. Either sign alone leaves a node's connections open.
    pub(crate) lost: BTreeSet<Ipv4Net>,
    /// The tasks of lost nodes that nothing has replaced. Their connections continue if the node was only cut off.
    pub(crate) awaited: BTreeSet<Ipv4Addr>,
    /// The tasks of silent nodes whose requests other replicas can serve.
    pub(crate) covered: BTreeSet<Ipv4Addr>,
}

impl Losses {
    /// `map` has passed through [`super::avoidance::apply`].
    pub(crate) fn of(map: &Map) -> Self {
        let mut losses = Self::default();
        for node in &map.dead_tunnels {
            let Some(peer) = map.peers.get(node) else { continue };
            let Ok(subnet) = peer.subnet.parse::<Ipv4Net>() else { continue };
            losses.silent.insert(subnet);
            if peer.down {
                losses.lost.insert(subnet);
            }
            for (address, task) in members(map.tasks_on(*node)) {
                let has_own_data =
                    map.service(task.service).is_some_and(|service| service.replicas_have_data);
                if map.unreachable.contains(&address) && !has_own_data {
                    losses.covered.insert(address);
                } else if peer.down && task.ready {
                    losses.awaited.insert(address);
                }
            }
        }
        losses
    }
}
