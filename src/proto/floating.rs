//! What the nodes' reports prove about the way to a floating address.

use crate::common::{FloatingAddress, FloatingReport};

/// Says that an address is not proven to be reachable, and what to do.
pub const UNCHECKED: &str = "no other node could check it, so try it from another machine; on rented servers, use DNS \
                             records (quorate gateway dns), or the provider's load balancer or address (--provider)";

/// The nodes that have tried an address at its current holder, by name.
#[derive(Debug, Default)]
pub struct Reachability {
    /// Those that got a response.
    pub reached_by: Vec<String>,
    missed_by: Vec<String>,
}

impl Reachability {
    /// Results for an earlier holder do not count, since a network may deliver the address to only one machine.
    pub fn of<'r>(
        holder: &FloatingReport,
        reports: impl Iterator<Item = (&'r str, &'r FloatingReport)>,
    ) -> Self {
        let mut found = Self::default();
        for (node, report) in reports {
            if report.checked_holder.is_empty() || report.checked_holder != holder.source {
                continue;
            }
            let nodes = if report.unreachable { &mut found.missed_by } else { &mut found.reached_by };
            nodes.push(node.to_owned());
        }
        found
    }

    /// Why visitors cannot be expected to reach the address.
    #[must_use]
    pub fn problem(&self, floating: &FloatingAddress) -> Option<String> {
        // Visitors may reach a provider's address although the provider's own machines cannot.
        let is_conclusive = self.reached_by.is_empty() && !floating.provider;
        let node = self.missed_by.first().filter(|_| is_conclusive)?;
        Some(format!(
            "node {node} cannot reach it, as on rented servers whose network delivers only the addresses that it has \
             assigned: use DNS records (quorate gateway dns), or the provider's load balancer or address (--provider)"
        ))
    }

    /// A failed check that is no [`Self::problem`].
    #[must_use]
    pub fn warning(&self, floating: &FloatingAddress) -> Option<String> {
        let node = self.missed_by.first().filter(|_| self.problem(floating).is_none())?;
        Some(match self.reached_by.first() {
            Some(other) => format!("node {node} cannot reach it, although node {other} can"),
            None => format!(
                "node {node} cannot reach it: try it from outside, and check what the address hook does"
            ),
        })
    }
}
