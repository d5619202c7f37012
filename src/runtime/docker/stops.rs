//! Tells a program that has finished from one that was stopped from outside.
//!
//! Most servers exit with 0 on their stop signal, and the engine keeps no record of why a container has ended. So this looks for
//! proof: a stop signal that went through the engine, or a restart of the engine. Without proof, the program has finished.

use std::collections::HashMap;
use std::str::FromStr as _;
use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error;
use bollard::models::{ContainerInspectResponse, EventActor};
use bollard::query_parameters::EventsOptionsBuilder;
use futures::TryStreamExt as _;
use nix::sys::signal::Signal;

use super::fault::Operation;
use super::id_set::IdSet;
use super::{DockerRuntime, inspect, unix_time};
use crate::fault::Fault;

/// The signals that ask any program to end. Most others ask for a reload.
const STOP_SIGNALS: [Signal; 3] = [Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];
/// The engine dates its event after it has sent the signal, which can be after the exit.
const EVENT_DELAY: Duration = Duration::from_secs(1);

/// The stop signals that containers have got since their last start.
#[derive(Debug, Default)]
pub(super) struct Stops {
    /// By the engine's events, which include our own signals.
    seen: IdSet,
    own: IdSet,
}

impl Stops {
    /// Records a `kill` event. The engine forgets its events soon on a busy node, and when it restarts.
    pub(super) fn record_event(&self, actor: EventActor) {
        if signal_of(&actor).is_some_and(|signal| STOP_SIGNALS.contains(&signal))
            && let Some(id) = actor.id
        {
            self.seen.record(id);
        }
    }

    /// Records a stop by Quorate, before its signal is sent.
    pub(super) fn record_own(&self, container: &ContainerInspectResponse) {
        self.own.record(container.id.clone().unwrap_or_default());
    }

    /// Begins a new run.
    pub(super) fn forget(&self, id: &str) {
        self.seen.forget(id);
        self.own.forget(id);
    }
}

/// Whether a signal asks this container to end.
pub(super) fn is_stop_signal(container: &ContainerInspectResponse, signal: Signal) -> bool {
    STOP_SIGNALS.contains(&signal) || parse_signal(&inspect::stop_policy(container).signal) == Some(signal)
}

/// Reads `SIGTERM`, `term` or `15`, as an image's `STOPSIGNAL` may have it.
fn parse_signal(text: &str) -> Option<Signal> {
    if let Ok(number) = text.parse::<i32>() {
        return Signal::try_from(number).ok();
    }
    let name = text.to_ascii_uppercase();
    Signal::from_str(&format!("SIG{}", name.strip_prefix("SIG").unwrap_or(&name))).ok()
}

fn signal_of(actor: &EventActor) -> Option<Signal> {
    parse_signal(actor.attributes.as_ref()?.get("signal")?)
}

/// A refusal or an unreadable response is no proof. An engine that does not respond may be shutting down, so the caller
/// must ask again.
fn as_proof(result: Result<bool, Error>) -> Result<bool, Fault> {
    match result {
        Err(
            Error::DockerResponseServerError { .. }
            | Error::JsonDataError { .. }
            | Error::JsonSerdeError { .. },
        ) => Ok(false),
        result => result.map_err(|error| Operation::Inspect.fault(&error)),
    }
}

impl DockerRuntime {
    /// Whether somebody other than Quorate has ended the last run of a container that has exited.
    pub(super) async fn was_stopped_outside(
        &self,
        container: &ContainerInspectResponse,
    ) -> Result<bool, Fault> {
        let id = container.id.as_deref().unwrap_or_default();
        if self.stops.own.has(id) {
            return Ok(false);
        }
        if self.stops.seen.has(id) {
            return Ok(true);
        }
        let engine = self.engine().await?;
        let (signalled, restarted) = tokio::join!(
            self.has_stop_event(&engine, container),
            self.has_engine_restarted(&engine, container)
        );
        Ok(as_proof(signalled)? || as_proof(restarted)?)
    }

    /// Searches the engine's past events, because the agent may have been down, or may not have read the event yet.
    async fn has_stop_event(
        &self,
        engine: &Docker,
        container: &ContainerInspectResponse,
    ) -> Result<bool, Error> {
        let Some((started, finished)) = inspect::started_at(container).zip(inspect::finished_at(container))
        else {
            return Ok(false);
        };
        // The engine responds at once unless the end is in its future.
        let just_now = self.clock.now().saturating_add(Duration::from_millis(1));
        let end = just_now.clamp(finished, finished.saturating_add(EVENT_DELAY));
        let id = container.id.as_deref().unwrap_or_default();
        let filters = HashMap::from([("container", vec![id]), ("event", vec!["kill"])]);
        let options = EventsOptionsBuilder::new()
            .since(&unix_time(started))
            .until(&unix_time(end))
            .filters(&filters)
            .build();
        let signals = engine.events(Some(options)).map_ok(|event| event.actor.as_ref().and_then(signal_of));
        let found = signals
            .try_any(|signal| std::future::ready(signal.is_some_and(|one| is_stop_signal(container, one))));
        // The engine's clock may have been set back since.
        tokio::time::timeout(EVENT_DELAY * 3, found).await.unwrap_or(Ok(false))
    }

    /// Whether the engine has started since the exit. Unless it restores live containers, it stops them when it shuts down.
    async fn has_engine_restarted(
        &self,
        engine: &Docker,
        container: &ContainerInspectResponse,
    ) -> Result<bool, Error> {
        if self.host().has_live_restore {
            return Ok(false);
        }
        // The API has no start time, but the engine creates this network anew whenever it starts.
        let bridge = engine.inspect_network("bridge", None).await?;
        let engine_started = bridge.created.as_deref().and_then(inspect::parse_timestamp);
        Ok(inspect::finished_at(container)
            .zip(engine_started)
            .is_some_and(|(finished, started)| finished < started))
    }
}

#[cfg(test)]
mod tests {
    use bollard::models::ContainerConfig;

    use super::*;

    #[test]
    fn a_reload_signal_stops_only_a_container_that_says_so() {
        for (configured, expected) in
            [("", false), ("SIGWINCH", true), ("winch", true), ("28", true), ("SIGRTMIN+3", false)]
        {
            let config =
                ContainerConfig { stop_signal: Some(configured.to_owned()), ..ContainerConfig::default() };
            let container = ContainerInspectResponse { config: Some(config), ..Default::default() };
            assert_eq!(is_stop_signal(&container, Signal::SIGWINCH), expected, "{configured}");
            assert!(is_stop_signal(&container, Signal::SIGTERM));
        }
    }
}
