//! Reports a daemon's health to systemd. Does nothing outside a `Type=notify` unit.

use std::convert::Infallible;
use std::time::Duration;

use quorate_base::{Clock, Mono, TaskGroup, TaskKind};
use sd_notify::NotifyState;

/// A daemon that cannot reach its cluster reports readiness after this long. Otherwise systemd would block the boot
/// and then kill a daemon that is correctly waiting for its peers.
const READY_ANYWAY: Duration = Duration::from_secs(20);

/// Whether a daemon is taking part in its cluster, with a one-line description.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Health {
    /// Whether every part has reached its cluster.
    pub ready: bool,
    /// The description.
    pub status: String,
}

pub(crate) struct Notifier {
    started: Mono,
    sent_ready: bool,
    last: Option<Health>,
}

impl Notifier {
    /// Also feeds the watchdog from the worker threads, so that systemd restarts a daemon whose runtime is stuck.
    pub(crate) fn start(group: &TaskGroup) -> Self {
        if let Some(limit) = sd_notify::watchdog_enabled() {
            group.spawn::<Infallible>(TaskKind::critical("watchdog"), async move {
                loop {
                    send(NotifyState::Watchdog);
                    tokio::time::sleep(limit / 4).await;
                }
            });
        }
        Self { started: Clock::system().monotonic(), sent_ready: false, last: None }
    }

    /// Returns whether `health` differs from the previous report.
    pub(crate) fn report(&mut self, health: &Health) -> bool {
        let changed = self.last.as_ref() != Some(health);
        if changed {
            // A line break would start another assignment.
            send(NotifyState::Status(&health.status.replace(char::is_control, " ")));
            self.last = Some(health.clone());
        }
        if !self.sent_ready
            && (health.ready || Clock::system().monotonic().since(self.started) >= READY_ANYWAY)
        {
            send(NotifyState::Ready);
            self.sent_ready = true;
        }
        changed
    }
}

pub(super) fn send(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
