//! The version floor. Old data, a restored backup and a new cluster start below it, and a manager serves nothing until the
//! leader has raised the version.

use std::{convert::Infallible, time::Duration};

use quorate_base::sync::lock;
use quorate_model::{BelowFloor, ClusterVersion, explain::abbreviate};
use quorate_raft::FloorBlockers;
use quorate_state::State;
use quorate_wire::status::{ApiError, Reason};
use tracing::{info, warn};

use super::Core;
use crate::request::RETRY_AFTER;

/// The interval between checks of the members. A leader keeps its role for about this long, so that it can remove the
/// older manager that has just handed over to it for that purpose.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn is_reached(view: &State) -> bool {
    view.settings().version >= ClusterVersion::FLOOR
}

impl Core {
    /// Waits until this manager has applied a cluster version. Stays pending if consensus stops first.
    pub(crate) async fn version_reached(&self, version: ClusterVersion) {
        let mut applied = self.node.applied();
        while self.node.view().settings().version < version {
            if applied.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// The error that names the members that keep the cluster below the floor, if any do.
    pub(crate) fn floor_blocked(&self) -> Option<ApiError> {
        let version = self.node.view().settings().version;
        blocked(&lock(&self.floor_blockers), version).map(|error| error.with("manager", self.name.as_str()))
    }

    /// The error for a request that arrives below the floor.
    pub(crate) fn below_floor(&self) -> ApiError {
        self.floor_blocked().unwrap_or_else(|| {
            if self.node.leadership().borrow().leader.is_none() {
                return self.no_leader();
            }
            let text = "the cluster is starting, and its version has not been raised yet";
            ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER).with("manager", self.name.as_str())
        })
    }
}

fn blocked(blockers: &FloorBlockers, version: ClusterVersion) -> Option<ApiError> {
    let FloorBlockers { older, absent, .. } = blockers;
    let needs = ClusterVersion::FLOOR;
    if !older.is_empty() {
        // Retryable, so that a client goes on to one of those managers, which still serve.
        let error = ApiError::new(Reason::NoLeader, BelowFloor::Managers(older.clone()).to_string());
        return Some(error.after(RETRY_AFTER).with("managers", older.join(",")));
    }
    let (subject, verb, object) = match absent.len() {
        0 => return None,
        1 => ("manager", "has", "it"),
        _ => ("managers", "have", "them"),
    };
    let text = format!(
        "the cluster's data is at version {version} and must be raised to version {needs}, but {subject} {} {verb} not \
         rejoined: start {object} with this release, or remove {object} with quorate cluster remove",
        abbreviate(absent)
    );
    Some(ApiError::new(Reason::NoLeader, text).after(RETRY_AFTER))
}

/// Until the floor is reached, finds out who is in the way, and leaves leadership to the older managers, which can serve.
pub(crate) async fn watch(core: Core) -> Result<(), Infallible> {
    tokio::select! {
        biased;
        () = core.version_reached(ClusterVersion::FLOOR) => {}
        never = check_members(&core) => match never {},
    }
    *lock(&core.floor_blockers) = FloorBlockers::default();
    Ok(())
}

async fn check_members(core: &Core) -> Infallible {
    loop {
        let led = core.node.leadership().borrow().me;
        tokio::time::sleep(CHECK_INTERVAL).await;
        let blockers = core.node.floor_blockers().await;
        let before = std::mem::replace(&mut *lock(&core.floor_blockers), blockers.clone());
        if let Some(error) = core.floor_blocked().filter(|_| before != blockers) {
            warn!("this manager cannot serve: {}", error.message);
        }
        if led && core.node.hand_over_to_older(&blockers).await {
            info!("transferred leadership to a manager of the older release");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_older_manager_must_be_upgraded_and_an_absent_one_started_or_removed() {
        let mut blockers = FloorBlockers::default();
        assert!(blocked(&blockers, ClusterVersion::V4).is_none());

        blockers.absent.push("m3".to_owned());
        let error = blocked(&blockers, ClusterVersion::V4).unwrap();
        assert_eq!(error.reason, Reason::NoLeader);
        assert!(error.message.contains("manager m3 has not rejoined: start it"), "{}", error.message);

        blockers.older.push("m2".to_owned());
        let error = blocked(&blockers, ClusterVersion::V4).unwrap();
        assert_eq!(error.reason, Reason::NoLeader, "clients must try the other managers");
        assert_eq!(error.message, BelowFloor::Managers(vec!["m2".to_owned()]).to_string());
    }
}
