//! Explanations of placement failures.

use std::fmt;

/// A reason for the scheduler to exclude a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Filter {
    /// The node is down or not eligible.
    Ready,
    /// The node lacks the runtime that the task needs.
    Runtime,
    /// The node's agent does not support a field of the spec.
    Capability,
    /// A constraint is not satisfied.
    Constraint,
    /// Not enough CPU.
    Cpu,
    /// Not enough memory.
    Memory,
    /// The node is at its agent's task limit.
    Tasks,
    /// A host port is taken.
    Port,
    /// The node is at the job's `maxPerNode` limit.
    MaxPerNode,
    /// The node is short of disk or memory.
    Pressure,
    /// A cluster volume is elsewhere or does not fit.
    Volume,
    /// The node cannot provide an address or a dynamic port.
    Network,
    /// Not enough free devices.
    Device,
}

impl Filter {
    /// Its name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Runtime => "runtime",
            Self::Network => "network",
            Self::Device => "device",
            Self::Capability => "capability",
            Self::Volume => "volume",
            Self::Constraint => "constraint",
            Self::Cpu => "cpu",
            Self::Memory => "memory",
            Self::Port => "port",
            Self::MaxPerNode => "max-per-node",
            Self::Pressure => "pressure",
            Self::Tasks => "tasks",
        }
    }
}

/// The nodes that one filter excluded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reason {
    /// Which filter.
    pub filter: Filter,
    /// How many nodes it excluded (each node counts for the first filter it fails).
    pub nodes: u32,
    /// What was asked and what the best node had, e.g. `need 1 CPU, best free 0.6`.
    pub detail: String,
}

/// Why a task could not be placed. Stored on the pending task and shown by `ps`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Explanation {
    /// The number of nodes evaluated.
    pub total: u32,
    /// Counts per filter, in the order of the filters; sums up to `total`.
    pub reasons: Vec<Reason>,
}

impl fmt::Display for Explanation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.total == 0 {
            return f.write_str("no node has joined the cluster");
        }
        for (i, reason) in self.reasons.iter().enumerate() {
            if i > 0 {
                f.write_str("; ")?;
            }
            let nodes = if self.total == 1 { "node" } else { "nodes" };
            write!(f, "{} of {} {nodes}: {}", reason.nodes, self.total, reason.detail)?;
        }
        Ok(())
    }
}

/// Lists the first few items and counts the rest: `a, b, c and 2 more`.
#[must_use]
pub fn abbreviate(items: &[String]) -> String {
    match items.split_at_checked(3) {
        Some((shown, rest)) if !rest.is_empty() => format!("{} and {} more", shown.join(", "), rest.len()),
        _ => items.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_reads_as_a_sentence() {
        let text = Explanation {
            total: 7,
            reasons: vec![
                Reason {
                    filter: Filter::Constraint,
                    nodes: 3,
                    detail: "node.labels.zone == b is not satisfied".into(),
                },
                Reason { filter: Filter::Cpu, nodes: 4, detail: "need 1 CPU, best free 0.6".into() },
            ],
        }
        .to_string();
        assert_eq!(
            text,
            "3 of 7 nodes: node.labels.zone == b is not satisfied; 4 of 7 nodes: need 1 CPU, best free 0.6"
        );
        assert_eq!(Explanation::default().to_string(), "no node has joined the cluster");
    }
}
