//! Tells a restarted agent from a second one that was started on a copy of its data directory.
//!
//! Both present the node's identity with a new incarnation. After a restart the earlier session closes or falls silent.
//! If it keeps sending heartbeats, there are two agents, and the newcomer is refused. It then stays away for good, so the
//! verdict must be certain.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

use quorate_base::{
    sync::lock,
    time::{Clock, Mono},
};
use quorate_model::task::cut;
use quorate_wire::{agent as pb, status::Reason};
use tokio::sync::watch;

use super::Dispatcher;

/// Heartbeats within this time may have been sent before the earlier agent died.
const IN_FLIGHT: Duration = Duration::from_millis(500);
/// How long a node that leaves waits for a session that is open but silent. Its call ends after ten seconds.
const MAX_LEAVE_WAIT: Duration = Duration::from_secs(5);
/// How long a refusal is reported.
const REPORTED_FOR: Duration = Duration::from_mins(10);

/// The agent process behind each open session, by node name and agent ID.
#[derive(Debug, Default)]
pub(super) struct Claims(Mutex<BTreeMap<(String, String), Holder>>);

#[derive(Debug, Clone)]
struct Holder {
    incarnation: u64,
    boot_id: String,
    /// The time of its last heartbeat. Closes with its session.
    beat: watch::Receiver<Mono>,
    /// The last refusal of another agent, and that agent's host name.
    refused: Option<(Mono, String)>,
}

/// A session's hold on its node's identity, released on drop.
#[derive(Debug)]
pub(super) struct Claim {
    claims: Arc<Claims>,
    key: (String, String),
    beat: watch::Sender<Mono>,
}

impl Claims {
    /// Admits an agent, after waiting to see whether another one with its identity is alive.
    pub(super) async fn claim(
        self: &Arc<Self>,
        hello: &pb::Hello,
        clock: &Clock,
        lease: Duration,
    ) -> Result<Claim, pb::Refusal> {
        let key = (hello.node.clone(), hello.agent_id.clone());
        let settled = clock.monotonic().saturating_add(IN_FLIGHT);
        let mut certain_at = None;
        loop {
            let (mut beat, wake_at) = {
                let mut holders = lock(&self.0);
                let now = clock.monotonic();
                // A rebooted machine must be admitted before its lease expires.
                let silent_at = |holder: &Holder| holder.beat.borrow().saturating_add(lease * 3 / 5);
                let rival = holders
                    .get_mut(&key)
                    .filter(|holder| holder.incarnation != hello.incarnation && now < silent_at(holder));
                let Some(rival) = rival else {
                    let (sender, beat) = watch::channel(now);
                    let boot_id = cut(&hello.boot_id, 64).to_owned();
                    holders.insert(
                        key.clone(),
                        Holder { incarnation: hello.incarnation, boot_id, beat, refused: None },
                    );
                    return Ok(Claim { claims: Arc::clone(self), key, beat: sender });
                };
                if *rival.beat.borrow_and_update() >= settled {
                    // A leader that was stalled reads a dead agent's last heartbeat late, and then the end of its session.
                    certain_at.get_or_insert(now.saturating_add(IN_FLIGHT));
                }
                if certain_at.is_some_and(|at| now >= at) {
                    return Err(rival.refuse(hello, now));
                }
                (rival.beat.clone(), certain_at.unwrap_or_else(|| silent_at(rival)))
            };
            tokio::select! {
                _ = beat.changed() => {}
                () = clock.sleep_until(wake_at) => {}
            }
        }
    }
}

impl Dispatcher {
    /// Whether an agent of `node` goes on sending heartbeats. One that has just stopped does not count.
    pub(crate) async fn has_running_agent(&self, node: &str) -> bool {
        let clock = &self.core.clock;
        let settled = clock.monotonic().saturating_add(IN_FLIGHT);
        let beat =
            lock(&self.claims.0).iter().find(|((name, _), _)| name == node).map(|(_, one)| one.beat.clone());
        let Some(mut beat) = beat else { return false };
        tokio::select! {
            heard = beat.wait_for(|at| *at >= settled) => heard.is_ok(),
            () = clock.sleep(MAX_LEAVE_WAIT) => false,
        }
    }
}

impl Holder {
    fn refuse(&mut self, hello: &pb::Hello, now: Mono) -> pb::Refusal {
        let host = hello.facts.as_ref().map_or("", |facts| cut(&facts.hostname, 64));
        self.refused = Some((now, host.to_owned()));
        pb::Refusal {
            reason: Reason::NodeNameTaken.to_string(),
            message: format!(
                "another agent is running as node {:?} with a copy of this data directory: give \
                 this one its own name and an empty data directory",
                hello.node
            ),
            duplicate: true,
            older_state: false,
            // An agent may be unable to read its boot ID. Assume the case in which fewer containers are stopped.
            same_machine: self.boot_id.is_empty() || self.boot_id == hello.boot_id,
        }
    }
}

impl Claim {
    /// Records a heartbeat. Returns a warning if a second agent was refused recently.
    pub(super) fn beat(&self, now: Mono) -> Option<String> {
        self.beat.send_replace(now);
        let holders = lock(&self.claims.0);
        let (at, host) = holders.get(&self.key)?.refused.as_ref()?;
        (now.since(*at) < REPORTED_FOR).then(|| {
            format!(
                "a second agent on host {host:?} uses a copy of this node's data directory and was refused"
            )
        })
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut holders = lock(&self.claims.0);
        if holders.get(&self.key).is_some_and(|holder| holder.beat.same_channel(&self.beat.subscribe())) {
            holders.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_base::Timestamp;

    use super::*;

    const LEASE: Duration = Duration::from_secs(5);

    #[tokio::test]
    async fn a_second_agent_is_refused_only_while_the_first_sends_heartbeats() {
        let claims = Arc::new(Claims::default());
        let clock = Clock::manual(Timestamp::EPOCH);
        let hellos =
            [1, 2, 3].map(|n| pb::Hello { incarnation: n, boot_id: n.to_string(), ..pb::Hello::default() });
        let claim = |index: usize| Box::pin(claims.claim(&hellos[index], &clock, LEASE));
        let superseded = claim(0).await.unwrap();
        let first = claim(0).now_or_never().expect("the same process reconnects at once").unwrap();
        drop(superseded);

        let mut clone = claim(1);
        assert!((&mut clone).now_or_never().is_none());
        assert_eq!(first.beat(clock.monotonic()), None);
        assert!((&mut clone).now_or_never().is_none(), "that heartbeat may have been in flight");
        clock.advance(LEASE / 5);
        first.beat(clock.monotonic());
        assert!((&mut clone).now_or_never().is_none(), "the session may be about to close");
        clock.advance(IN_FLIGHT);
        let refusal = clone.await.unwrap_err();
        assert!(refusal.duplicate && !refusal.same_machine);
        assert!(first.beat(clock.monotonic()).unwrap().contains("a second agent"));
        clock.advance(REPORTED_FOR);
        assert_eq!(first.beat(clock.monotonic()), None);

        let mut rebooted = claim(1);
        assert!((&mut rebooted).now_or_never().is_none());
        clock.advance(LEASE * 3 / 5);
        let second = rebooted.await.unwrap();

        let mut restarted = claim(2);
        assert!((&mut restarted).now_or_never().is_none());
        clock.advance(LEASE / 5);
        second.beat(clock.monotonic());
        assert!((&mut restarted).now_or_never().is_none(), "a stalled leader reads a heartbeat late");
        drop(second);
        drop((restarted.await.unwrap(), first));
        assert!(lock(&claims.0).is_empty());
    }
}
