//! What an uninstallation means for the cluster.

use super::protocol::Survey;
use crate::cli::exit;
use crate::cli::failure::Failure;

/// What becomes of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// Every manager that responds goes.
    Ends,
    /// Other managers stay.
    GoesOn,
    /// It has no quorum, or nothing here has access to it.
    Unreachable,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) fate: Fate,
    has_nodes: bool,
    /// The nodes that a cluster leaves behind when it ends.
    abandoned: Vec<String>,
}

/// Whether two lists of PEM certificates have one in common. During a rotation, nodes have different lists.
pub(super) fn share_a_root(one: &str, other: &str) -> bool {
    certificates(one).any(|certificate| certificates(other).any(|known| known == certificate))
}

fn certificates(pem: &str) -> impl Iterator<Item = &str> {
    pem.split("-----END CERTIFICATE-----").map(str::trim).filter(|certificate| !certificate.is_empty())
}

impl Plan {
    /// `has_context` says whether the current context reaches the cluster.
    pub(super) fn new(surveys: &[&Survey], has_context: bool) -> Result<Self, Failure> {
        let mut enrolled = surveys.iter().filter(|survey| !survey.roots.is_empty());
        if let Some(first) = enrolled.next()
            && let Some(other) = enrolled.find(|other| !share_a_root(&first.roots, &other.roots))
        {
            let [first, other] = [first, other].map(|survey| survey.node.as_deref().unwrap_or_default());
            return Err(Failure::new(
                exit::CONFLICT,
                format!("{first} and {other} are in different clusters"),
            )
            .hint("uninstall the machines of each cluster with a command of their own"));
        }
        let goes = |name: &String| surveys.iter().any(|survey| survey.member() == Some(name));
        let cluster = surveys.iter().find_map(|survey| survey.cluster.as_ref());
        let ending = cluster.filter(|cluster| {
            // The cluster has a quorum, so those that are silent may be no more than slow.
            let are_majority = cluster.responding_managers.len() * 2 > cluster.managers;
            are_majority && cluster.responding_managers.iter().all(goes)
        });
        let fate = match ending {
            Some(_) => Fate::Ends,
            None if cluster.is_some() || has_context => Fate::GoesOn,
            None => Fate::Unreachable,
        };
        let nodes = ending.into_iter().flat_map(|cluster| &cluster.nodes);
        Ok(Self {
            fate,
            has_nodes: surveys.iter().any(|survey| survey.node.is_some()),
            abandoned: nodes.filter(|node| !goes(node)).cloned().collect(),
        })
    }

    pub(super) fn question(&self, hosts: &[&str]) -> String {
        let effect = match self.fate {
            _ if !self.has_nodes => "No node is left there.",
            Fate::Ends => "This ends the cluster: all tasks stop, and its state and secrets are deleted.",
            Fate::GoesOn => {
                "The cluster goes on, and takes over the tasks that can move. A service whose data has no standby copy \
                 stops, unless you first run quorate node drain --move-volumes."
            }
            Fate::Unreachable => {
                "No quorum of the cluster can be asked to take over. The tasks there stop, and the cluster's state and \
                 secrets there are deleted."
            }
        };
        let abandoned = if self.abandoned.is_empty() {
            String::new()
        } else {
            format!(" These nodes are left without managers: {}.", self.abandoned.join(", "))
        };
        format!("{effect}{abandoned} All volumes are kept. Remove Quorate from {}?", hosts.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::super::protocol::Cluster;
    use super::*;

    fn names(text: &str) -> Vec<String> {
        text.split_whitespace().map(str::to_owned).collect()
    }

    /// `responding` is empty for an agent, or without a quorum.
    fn survey(node: &str, responding: &str) -> Survey {
        let cluster =
            Cluster { responding_managers: names(responding), managers: 3, nodes: names("m1 m2 m3 n1") };
        Survey {
            node: Some(node.to_owned()),
            roots: "A\n-----END CERTIFICATE-----\n".to_owned(),
            cluster: (!responding.is_empty()).then_some(cluster),
            ..Survey::default()
        }
    }

    #[test]
    fn the_cluster_ends_with_the_last_manager_that_responds() {
        for (going, responding, has_context, expected) in [
            ("m1 m2 m3", "m1 m2 m3", true, Fate::Ends),
            ("m1 m2", "m1 m2", false, Fate::Ends),
            ("m1 m2", "m1 m2 m3", false, Fate::GoesOn),
            ("m1", "m1", false, Fate::GoesOn),
            ("n1", "", true, Fate::GoesOn),
            ("n1", "", false, Fate::Unreachable),
        ] {
            let surveys = Vec::from_iter(going.split(' ').map(|node| survey(node, responding)));
            let plan = Plan::new(&Vec::from_iter(&surveys), has_context).unwrap();
            assert_eq!(plan.fate, expected, "{going} of {responding}");
        }
    }

    #[test]
    fn the_question_names_the_nodes_that_are_left_behind() {
        let question =
            Plan::new(&[&survey("m1", "m1 m2"), &survey("m2", "")], false).unwrap().question(&["root@m1"]);
        assert!(question.contains("without managers: m3, n1."), "{question}");
    }

    #[test]
    fn machines_of_two_clusters_are_refused() {
        let with_roots = |roots: &str| Survey { roots: roots.to_owned(), ..survey("m2", "") };
        let rotating = with_roots("B\n-----END CERTIFICATE-----\nA\n-----END CERTIFICATE-----\n");
        assert!(Plan::new(&[&survey("m1", ""), &rotating, &Survey::default()], false).is_ok());
        let foreign = with_roots("Z\n-----END CERTIFICATE-----\n");
        assert_eq!(Plan::new(&[&survey("m1", ""), &foreign], false).unwrap_err().exit, exit::CONFLICT);
    }
}
