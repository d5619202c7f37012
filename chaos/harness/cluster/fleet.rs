//! A fleet: one process that simulates many agents.

use crate::harness::cluster::Cluster;
use crate::harness::system::process::Program;

/// How to start `agents` fake agents that connect to the cluster's managers.
pub(crate) fn program(agents: u32, cluster: &Cluster) -> Program {
    let managers: Vec<&str> = cluster.managers.iter().map(|m| m.files.agents.as_str()).collect();
    let words = ["agent", "fleet", "--count", &agents.to_string(), "--managers", &managers.join(",")]
        .map(std::ffi::OsString::from);
    let name = "fleet".to_owned();
    let log = cluster.directory().join("fleet.log");
    Program { name, path: cluster.plan.quorate.clone(), args: words.to_vec(), log }
}
