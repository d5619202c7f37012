//! The volumes that stay on a machine between `cluster leave` and its next cluster.

use std::path::{Path, PathBuf};

use quorate_agent::config::DockerConfig;
use quorate_agent::volumes::{self, Kept};
use quorate_daemon_shared::user_files;
use quorate_pki::{Certificate, JoinToken, Role};
use serde::{Deserialize, Serialize};

use super::dir::{AGENT_FILE, ENTRIES, NodeConfig, NodeDir, VOLUMES};
use crate::error::Error;
use crate::files;

const ORIGIN: &str = "origin.json";
const OLD_SETTINGS: &str = "agent.toml.old";
/// How many volumes a message names.
const MAX_NAMED: usize = 5;

/// The node that the volumes belonged to.
#[derive(Serialize, Deserialize)]
struct Origin {
    node: String,
    /// The root certificates of its cluster, in PEM.
    roots: String,
    /// Its certificate and key, which leaving revokes. An agent shows them to take its name again.
    identity: Option<(String, String)>,
}

impl Origin {
    fn read(records: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(records.join(ORIGIN)).ok()?).ok()
    }

    fn is_cluster_of(&self, token: &JoinToken) -> bool {
        Certificate::from_pem(&self.roots).is_ok_and(|root| token.pins(&root))
    }
}

/// The settings of the Docker runtime, and the directory with its volume records.
fn storage(config: &NodeConfig) -> Option<(&DockerConfig, &Path)> {
    let docker = config.agent.config.runtimes.docker.as_ref()?;
    Some((docker, docker.volumes_dir.as_deref()?))
}

/// The directory with the volume records of a node, or without `config` those that a former node has left.
pub fn records_dir(dir: &NodeDir, config: Option<&NodeConfig>) -> PathBuf {
    config.and_then(storage).map_or_else(|| dir.path().join(VOLUMES), |(_, records)| records.to_owned())
}

/// The name of the node that has left the volumes in `records`.
pub fn former_name(records: &Path) -> Option<String> {
    Origin::read(records).map(|origin| origin.node)
}

/// Fails if leaving would delete a volume along with the node's own files.
pub fn check_before_leave(dir: &NodeDir, config: &NodeConfig) -> Result<(), Error> {
    let Some((_, records)) = storage(config) else { return Ok(()) };
    for Kept { name, dir: data, .. } in volumes::kept(records) {
        let data = data.and_then(|data| data.canonicalize().ok());
        if let Some(data) =
            data.filter(|data| ENTRIES.iter().any(|entry| data.starts_with(dir.path().join(entry))))
        {
            return Err(Error::conflict(format!(
                "volume {name} is in {}, which leaving deletes",
                data.display()
            ))
            .hint("stop its tasks and move that directory elsewhere first"));
        }
    }
    Ok(())
}

/// Unmounts the volumes of a stopped node, and records where they came from. `cluster_lives_on` is false when its last
/// manager leaves. `note` receives what the operator needs to know to get them back.
pub async fn keep(
    dir: &NodeDir,
    config: &NodeConfig,
    cluster_lives_on: bool,
    note: fn(&str),
) -> Result<(), Error> {
    let Some((docker, records)) = storage(config) else { return Ok(()) };
    if volumes::kept(records).is_empty() {
        return Ok(());
    }
    Box::pin(volumes::release(records, docker.clone())).await;
    if cluster_lives_on {
        volumes::leave_shared(records).map_err(files::cannot("write to", records))?;
    }
    let write = |name: &str, text: &str| {
        let path = records.join(name);
        user_files::write_private(&path, text).map_err(files::cannot("write", &path))
    };
    // Leaving does not revoke the key of a manager, so that must not stay behind.
    let is_agent = dir.membership().is_some_and(|membership| membership.role == Role::Agent);
    let identity = dir.identity().filter(|_| is_agent);
    let origin = Origin { node: config.manager.config.name.to_string(), roots: dir.roots(), identity };
    // An interrupted leave may already have deleted the certificates.
    if !origin.roots.is_empty() {
        write(ORIGIN, &serde_json::json!(origin).to_string())?;
    }
    note(&kept_note(records, &origin.node, cluster_lives_on));
    let has_storage_settings = !docker.storage.is_empty() || records != dir.path().join(VOLUMES);
    if has_storage_settings && let Ok(settings) = std::fs::read_to_string(dir.path().join(AGENT_FILE)) {
        write(OLD_SETTINGS, &settings)?;
        note(&format!(
            "the node then needs its storage settings again, which are in {}",
            records.join(OLD_SETTINGS).display()
        ));
    }
    Ok(())
}

/// Says how the volumes come into use again.
fn kept_note(records: &Path, node: &str, cluster_lives_on: bool) -> String {
    let kept = format!("the volumes recorded in {} are kept", records.display());
    if cluster_lives_on {
        format!("{kept}, and return if the node joins again as {node}")
    } else {
        format!("{kept}, and a new cluster on this machine can take them over")
    }
}

/// What joining would do to the kept volumes, which the operator may not intend.
#[derive(Debug)]
pub enum JoinRisk {
    /// The volumes come from a cluster with another CA, and the new cluster could use and delete them.
    OtherCluster {
        /// Their names, for a message.
        volumes: String,
        /// The directory with their records.
        records: PathBuf,
    },
    /// The node would join under another name, and leave the volumes behind.
    OtherName {
        /// Their names, for a message.
        volumes: String,
        /// The name under which they return.
        former_name: String,
    },
}

/// The risk of joining with `token`, if there is one.
pub fn join_risk(config: &NodeConfig, token: &JoinToken) -> Option<JoinRisk> {
    let (_, records) = storage(config)?;
    let origin = Origin::read(records)?;
    let volumes = reported_names(records)?;
    if !origin.is_cluster_of(token) {
        return Some(JoinRisk::OtherCluster { volumes, records: records.to_owned() });
    }
    let is_renamed = origin.node != config.manager.config.name.as_str();
    is_renamed.then_some(JoinRisk::OtherName { volumes, former_name: origin.node })
}

/// The certificate and key with which this machine left the token's cluster.
pub fn former_identity(config: &NodeConfig, token: &JoinToken) -> Option<(String, String)> {
    Origin::read(storage(config)?.1).filter(|origin| origin.is_cluster_of(token))?.identity
}

/// The volumes that a new cluster takes over from this machine, for a message.
pub fn inherited(config: &NodeConfig) -> Option<String> {
    let (_, records) = storage(config)?;
    reported_names(records)
}

fn reported_names(records: &Path) -> Option<String> {
    let reported = volumes::kept(records).into_iter().filter(|volume| volume.is_reported);
    let mut names: Vec<String> = reported.map(|volume| volume.name).collect();
    let more = names.len().saturating_sub(MAX_NAMED);
    names.truncate(MAX_NAMED);
    names.extend((more > 0).then(|| format!("and {more} more")));
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_cannot_join_a_cluster_again_that_has_ended() {
        let note = |cluster_lives_on| kept_note(Path::new("/volumes"), "m1", cluster_lives_on);
        assert!(note(true).ends_with("joins again as m1"));
        assert!(note(false).ends_with("a new cluster on this machine can take them over"));
    }
}
