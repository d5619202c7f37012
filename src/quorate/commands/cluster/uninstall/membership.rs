//! What an uninstallation asks of the cluster.

use std::time::Duration;

use quorate_base::Clock;
use quorate_client::Client;
use quorate_wire::api::{
    CertificateRole, CordonNodeRequest, DrainAction, DrainNodeRequest, PlanDrainRequest,
    RemoveManagersRequest, RemoveNodeRequest, SetNodeRoleRequest,
};
use quorate_wire::status::Reason;

use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::print::say;
use crate::cli::wait::has_reason;
use crate::render::drain::{line, volume_line};

const DRAIN_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

pub(super) async fn cordon(client: &Client, node: &str) -> Result<(), Failure> {
    match client.cordon_node(CordonNodeRequest { name: node.to_owned(), ..Default::default() }).await {
        Err(error) if !has_reason(&error, Reason::NodeNotFound) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Moves what can move off a node, which includes the volumes with a standby copy. Refuses a manager that the quorum needs.
pub(super) async fn drain(
    global: &Global,
    client: &Client,
    node: &str,
    is_manager: bool,
) -> Result<(), Failure> {
    if is_manager {
        let names = vec![node.to_owned()];
        let dry_run =
            RemoveManagersRequest { names, allow_even: true, validate_only: true, ..Default::default() };
        // An earlier attempt may have removed it, so no other refusal counts.
        if let Err(refusal) = client.remove_managers(dry_run).await
            && has_reason(&refusal, Reason::QuorumWouldBeLost)
        {
            return Err(Failure::from(refusal).first_hint(
                "quorate node demote --allow-even NAME    first remove the managers that are down",
            ));
        }
    }
    let message = "uninstalling".to_owned();
    match client.drain_node(DrainNodeRequest { name: node.to_owned(), message, ..Default::default() }).await {
        // A dedicated manager, or a node that was removed.
        Err(error) if has_reason(&error, Reason::NodeNotFound) => return Ok(()),
        result => drop(result?),
    }
    let clock = Clock::system();
    let give_up = clock.monotonic().saturating_add(global.timeout.unwrap_or(DRAIN_TIMEOUT));
    loop {
        let plan =
            client.plan_drain(PlanDrainRequest { name: node.to_owned(), ..Default::default() }).await?;
        let moving: Vec<_> = plan.volumes.iter().filter(|volume| !volume.blocked).collect();
        let is_settled =
            moving.is_empty() && plan.tasks.iter().all(|task| task.action() != DrainAction::Move);
        let is_late = clock.monotonic() >= give_up;
        if is_late && !moving.is_empty() {
            let failure = Failure::new(exit::UNAVAILABLE, format!("volumes are still moving off {node}"))
                .hint("repeat this command to go on waiting");
            return Err(moving.into_iter().map(volume_line).fold(failure, Failure::detail));
        }
        if is_settled || is_late {
            let is_stuck = |action| matches!(action, DrainAction::Move | DrainAction::Blocked);
            for task in plan.tasks.iter().filter(|task| is_stuck(task.action())) {
                say(&format!("warning: stopping a task that has not moved: {}", line(task)));
            }
            return Ok(());
        }
        clock.sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn demote(client: &Client, node: &str) -> Result<(), Failure> {
    let role = CertificateRole::Agent.into();
    match client.set_node_role(SetNodeRoleRequest { name: node.to_owned(), role, ..Default::default() }).await
    {
        Err(error) if !has_reason(&error, Reason::NodeNotFound) => Err(error.into()),
        _ => Ok(()),
    }
}

/// Removes the record of a node whose tasks have stopped, or says how.
pub(super) async fn forget(client: Option<&Client>, node: &str, was_manager: bool) {
    if let Some(client) = client {
        let request = RemoveNodeRequest { name: node.to_owned(), force: true, ..Default::default() };
        let refusal = client.remove_node(request).await.err();
        if refusal.is_none_or(|refusal| has_reason(&refusal, Reason::NodeNotFound)) {
            return;
        }
    }
    let demote =
        if was_manager { format!("quorate node demote --allow-even {node}; ") } else { String::new() };
    say(&format!("note: if a cluster still lists {node}, run there: {demote}quorate node rm {node}"));
}
