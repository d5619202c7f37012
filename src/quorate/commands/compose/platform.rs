//! Chooses the platform of a build, so that its image runs on the nodes.

use std::collections::BTreeSet;
use std::fmt;

use quorate_base::Timestamp;
use quorate_model::constraint::Attribute;
use quorate_model::platform::Platform;
use quorate_model::{Node, NodeFacts, NodeId, NodeStatus, Placement, Revision};
use quorate_wire::api;

const CONSTRAIN: &str = "constrain the service's placement by node.platform.arch";

/// The architectures of the nodes that a service may run on. Empty if they are unknown.
pub(super) struct Architectures(BTreeSet<String>);

/// How well an image suits the nodes.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fit {
    AllNodes,
    /// It may still work. The text is a warning.
    Doubtful(String),
    /// The text says why, and what to do.
    NoNode(String),
}

/// A node as far as constraints can refer to it. The API does not report its ID.
fn described(node: &api::Node) -> Option<Node> {
    Some(Node {
        id: NodeId(0),
        name: node.name.parse().ok()?,
        agent: String::new(),
        facts: NodeFacts {
            hostname: node.hostname.clone(),
            os: node.os.clone(),
            arch: node.arch.clone(),
            ..NodeFacts::default()
        },
        status: NodeStatus::default(),
        reason: String::new(),
        eligible: true,
        labels: node.labels.clone().into_iter().collect(),
        drain: None,
        manager: node.role == "manager",
        status_since: Timestamp::EPOCH,
        runtime_lost_at: None,
        created: Revision(0),
        changed: Revision(0),
    })
}

const fn is_described(attribute: &Attribute) -> bool {
    use Attribute::{Arch, Hostname, Label, Name, Os, Pool, Role, Zone};
    matches!(attribute, Name | Hostname | Os | Arch | Role | Label(_) | Zone | Pool)
}

/// Whether a processor runs an image without an emulator.
fn runs(node: &str, image: &str) -> bool {
    node == image || matches!((node, image), ("amd64", "386") | ("arm64", "arm"))
}

impl Architectures {
    /// A node's health is ignored, or an outage would change the image.
    pub(super) fn of(nodes: &[api::Node], placement: &Placement) -> Self {
        let is_allowed = |node: &Node| {
            placement
                .effective_constraints()
                .filter(|one| is_described(&one.attribute))
                .all(|one| one.holds(node))
        };
        let allowed = nodes.iter().filter_map(described).filter(is_allowed);
        let names = allowed.map(|node| Platform::parse(&node.facts.arch).architecture);
        Self(names.filter(|name| !name.is_empty()).collect())
    }

    /// The platform to ask of a builder that would otherwise build for `default`. None is named if the default will do,
    /// so that an unchanged build keeps its digest.
    pub(super) fn platform_instead_of(&self, default: &str) -> Option<String> {
        let only = self.0.first().filter(|_| self.0.len() == 1)?;
        (*only != Platform::parse(default).architecture).then(|| format!("linux/{only}"))
    }

    /// Judges an image. A platform that the file has `chosen` may be meant for an emulator on the nodes.
    pub(super) fn fit(&self, architecture: &str, is_chosen: bool) -> Fit {
        let suitable = self.0.iter().filter(|node| runs(node, architecture)).count();
        if architecture.is_empty() || suitable == self.0.len() {
            return Fit::AllNodes;
        }
        let mismatch = format!("the image is for {architecture}, but the service's nodes are {self}");
        if suitable > 0 {
            Fit::Doubtful(format!("{mismatch}: {CONSTRAIN}"))
        } else if is_chosen {
            Fit::Doubtful(format!("{mismatch}: they need an emulator, unless you remove platform"))
        } else if self.0.len() > 1 {
            Fit::NoNode(format!("{mismatch}: {CONSTRAIN}"))
        } else {
            Fit::NoNode(format!("{mismatch}: build it for linux/{self}, from base images for that platform"))
        }
    }
}

impl fmt::Display for Architectures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(String::as_str).collect::<Vec<_>>().join(" and "))
    }
}

#[cfg(test)]
mod tests {
    use quorate_model::Constraint;

    use super::*;

    fn architectures(constraints: &[&str]) -> Architectures {
        let nodes = [("big", "x86_64"), ("small", "aarch64")].map(|(name, arch)| api::Node {
            name: name.to_owned(),
            arch: arch.to_owned(),
            ..api::Node::default()
        });
        let constraints = constraints.iter().map(|text| Constraint::parse("", text).unwrap()).collect();
        Architectures::of(&nodes, &Placement { constraints, ..Placement::default() })
    }

    #[test]
    fn a_build_gets_the_platform_of_the_nodes_that_may_run_it() {
        for (constraints, builder, expected) in [
            (&["node.arch == x86_64"][..], "arm64", Some("linux/amd64")),
            (&["node.name == small", "node.id == 7"], "amd64", Some("linux/arm64")),
            (&["node.name == big"], "linux/amd64", None),
            (&["node.name == absent"], "arm64", None),
            (&[], "arm64", None),
        ] {
            let platform = architectures(constraints).platform_instead_of(builder);
            assert_eq!(platform.as_deref(), expected, "{constraints:?}");
        }
    }

    #[test]
    fn an_image_that_no_node_can_run_is_refused_unless_its_platform_was_chosen() {
        let amd64 = architectures(&["node.name == big"]);
        assert_eq!([amd64.fit("amd64", false), amd64.fit("386", false)], [Fit::AllNodes, Fit::AllNodes]);
        assert!(matches!(amd64.fit("arm64", false), Fit::NoNode(why) if why.contains("for linux/amd64")));
        assert!(matches!(amd64.fit("arm64", true), Fit::Doubtful(why) if why.contains("emulator")));
        let mixed = architectures(&[]);
        assert!(matches!(mixed.fit("arm64", false), Fit::Doubtful(why) if why.contains("amd64 and arm64")));
        assert!(matches!(mixed.fit("riscv64", false), Fit::NoNode(why) if why.ends_with(CONSTRAIN)));
        assert_eq!(architectures(&["node.name == absent"]).fit("arm64", false), Fit::AllNodes);
    }
}
