//! The leader's duty: stores a new CA, finishes rotations, and keeps roles in line with the Raft membership.

use std::{collections::BTreeSet, convert::Infallible, time::Duration};

use quorate_base::{
    Timestamp,
    tasks::{TaskGroup, TaskKind},
};
use quorate_model::Term;
use quorate_pki::Tls;
use quorate_state::{
    Actor, Resource as _, State,
    pb::{
        CaAuthority, CaImport, CaNode, CaNodeUpdate, CaUser, ca_node_update::Change, ca_operation::Kind as Op,
    },
};
use quorate_wire::status::ApiError;
use tracing::warn;

use crate::{
    core::{Core, proposer::WriteError},
    keys::{
        self,
        ca::{internal, millis, signer::seal},
    },
};

/// The minimum time between passes.
const DEBOUNCE: Duration = Duration::from_millis(100);
/// The maximum time between passes, and the pause after a failure.
const INTERVAL: Duration = Duration::from_secs(1);

/// Starts the duty in the term's group, if this manager uses TLS.
pub(super) fn start(core: &Core, term: Term, group: &TaskGroup) {
    if let Some(tls) = core.security.tls() {
        group.spawn(TaskKind::critical("ca"), run(core.clone(), tls.clone(), term));
    }
}

async fn run(core: Core, tls: Tls, term: Term) -> Result<(), Infallible> {
    let mut applied = core.node.applied();
    loop {
        applied.mark_unchanged();
        if let Err(error) = pass(&core, &tls, term).await {
            warn!(%error, "cannot update the certificate authority; retrying");
            core.clock.sleep(INTERVAL).await;
        }
        core.clock.sleep(DEBOUNCE).await;
        let _either = tokio::time::timeout(core.node.until_tick(INTERVAL), applied.changed()).await;
    }
}

async fn pass(core: &Core, tls: &Tls, term: Term) -> Result<(), ApiError> {
    let view = core.node.view();
    let members = core.node.status().members.into_iter().map(|member| member.name).collect();
    let operations = match view.authority() {
        Some(ca) => plan(&view, ca, &members, view.planning_time(core.clock.now())),
        None => vec![import(core, tls).await?],
    };
    for operation in operations {
        let written =
            core.proposer.submit_fenced(Actor::Manager(core.name.clone()), term, operation.into()).await;
        match written {
            // Another write came first; the next pass sees it.
            Ok(_) | Err(WriteError::Rejected(_)) => {}
            Err(error) => return Err(core.write_failed(error)),
        }
    }
    Ok(())
}

fn plan(view: &State, ca: &CaAuthority, members: &BTreeSet<String>, now: Timestamp) -> Vec<Op> {
    let role_changes = view.scan(CaNode::KIND, "", None).filter_map(|stored| {
        let node = stored.downcast::<CaNode>().filter(|node| node.manager)?;
        let change = match (node.joining, members.contains(&node.name)) {
            (true, true) if view.manager_named(&node.name).is_some() => Change::Joining(false),
            (false, false) => Change::Manager(false),
            _ => return None,
        };
        Some(Op::UpdateNode(CaNodeUpdate {
            name: node.name.clone(),
            expect: stored.changed.0,
            change: Some(change),
        }))
    });
    let rotated = !ca.previous_root.is_empty()
        && (now.as_millis() >= ca.rotation_deadline_ms
            || view.list::<CaNode>("").all(|node| node.generation == ca.generation));
    role_changes.chain(rotated.then_some(Op::FinishRotation(ca.generation))).collect()
}

/// The operation that stores the CA from this manager's TLS directory.
async fn import(core: &Core, tls: &Tls) -> Result<Op, ApiError> {
    let missing = || {
        internal(
            "this manager has a certificate, but the cluster has no CA; restore a backup, or join the cluster that \
             issued the certificate",
        )
    };
    let bootstrap = tls.bootstrap().map_err(internal)?.ok_or_else(missing)?;
    let (me, admin) = tls.identity().zip(bootstrap.admin.identity).ok_or_else(missing)?;
    let authority = CaAuthority {
        root: bootstrap.authority.root().to_owned(),
        sealed_key: seal(&bootstrap.authority, &keys::ensure_key(core).await?)?,
        generation: 1,
        lifetime_ms: millis(bootstrap.lifetime),
        ..CaAuthority::default()
    };
    let created_ms = core.clock.now().as_millis();
    let expires_ms = bootstrap.admin.not_after.as_millis();
    Ok(Op::Import(CaImport {
        authority: Some(authority),
        manager: Some(CaNode {
            name: me.name,
            id: me.id,
            manager: true,
            joining: false,
            generation: 1,
            created_ms,
        }),
        admin: Some(CaUser {
            id: admin.id,
            name: admin.name,
            policies: vec!["admin".to_owned()],
            created_ms,
            expires_ms,
        }),
    }))
}
