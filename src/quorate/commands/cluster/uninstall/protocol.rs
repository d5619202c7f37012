//! What `cluster uninstall` and a machine exchange, as JSON. Their releases may differ, so fields are only added.

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

use super::volumes::List;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Step {
    /// Print a survey, and change nothing
    Survey,
    /// On a manager: stop the jobs whose data has a standby copy
    PreventFailover,
    /// On a manager: drain and demote it
    Withdraw,
    /// Stop the node and its tasks for good, and print its volumes
    Stop,
    /// Read a removal, save its list and delete the node; print whether that was a copy of another machine's
    Remove,
    /// Stop every node and agent, and remove their containers and networks, but none of their files
    Deactivate,
}

/// A machine's node, if it has one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Survey {
    pub(super) node: Option<String>,
    /// The root certificates of its cluster, in PEM.
    pub(super) roots: String,
    pub(super) is_manager: bool,
    /// Whether the cluster has refused it as a copy of another machine, which has the same name.
    pub(super) is_copy: bool,
    /// Present if it is a manager that reaches a quorum.
    pub(super) cluster: Option<Cluster>,
}

impl Survey {
    /// The name under which the cluster knows this very machine.
    pub(super) fn member(&self) -> Option<&str> {
        self.node.as_deref().filter(|_| !self.is_copy)
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Cluster {
    pub(super) responding_managers: Vec<String>,
    /// How many managers there are.
    pub(super) managers: usize,
    pub(super) nodes: Vec<String>,
}

/// The input of [`Step::Remove`].
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Removal {
    pub(super) list: List,
    pub(super) cluster_goes_on: bool,
}
