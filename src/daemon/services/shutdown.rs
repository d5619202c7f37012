//! The part of a daemon's stop that happens only when its machine shuts down.

use std::time::Duration;

use futures::future::OptionFuture;
use quorate_agent::Agent;
use quorate_manager::Manager;
use sd_notify::NotifyState;
use tokio::process::Command;

use super::notify;

/// How long the gateway's and the ingress proxy's open connections get at the very end.
pub(super) const CONNECTION_GRACE: Duration = Duration::from_secs(10);
/// Time for everything but stopping the tasks and sending their last changes.
const OTHER_STEPS: Duration = Duration::from_secs(90);
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether `signal` means that the machine is shutting down. systemd sends the same signal to restart a service, so it
/// is asked. Other init systems can send SIGPWR.
pub(super) async fn is_announced_by(signal: Option<&str>) -> bool {
    match signal {
        Some("SIGPWR") => true,
        Some("SIGTERM") => sd_notify::booted().unwrap_or(false) && is_systemd_stopping().await,
        _ => false,
    }
}

async fn is_systemd_stopping() -> bool {
    let mut command = Command::new("systemctl");
    command.arg("is-system-running").env_remove("NOTIFY_SOCKET").kill_on_drop(true);
    let output = tokio::time::timeout(QUERY_TIMEOUT, command.output()).await;
    matches!(output, Ok(Ok(output)) if output.stdout.trim_ascii() == b"stopping")
}

/// Withdraws the node, transfers leadership, stops the tasks and sends their last changes. The manager keeps voting
/// meanwhile, because the withdrawal, the tasks' leases and the copies need a quorum.
pub(super) async fn evacuate(agent: &Agent, manager: Option<&Manager>) {
    let limit = agent.stop_limit().saturating_add(OTHER_STEPS);
    notify::send(NotifyState::ExtendTimeoutUsec(u32::try_from(limit.as_micros()).unwrap_or(u32::MAX)));
    notify::send(NotifyState::Status("withdrawing and stopping tasks"));
    tracing::info!("the machine is shutting down; withdrawing its tasks");
    agent.withdraw().await;
    tracing::info!("stopping the tasks");
    let stop_tasks = async {
        if agent.stop_tasks().await {
            tracing::info!("all tasks have stopped");
        } else {
            tracing::warn!("some tasks did not stop in time; leaving them to the system");
        }
    };
    tokio::join!(OptionFuture::from(manager.map(Manager::drain)), stop_tasks);
    notify::send(NotifyState::Status("sending the last changes to standby copies"));
    Box::pin(agent.send_last_changes()).await;
}
