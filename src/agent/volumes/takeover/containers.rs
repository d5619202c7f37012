//! Stops and starts the containers of a Compose project, in the order of their dependencies.

use std::time::Duration;

use futures::future::join_all;
use quorate_runtime::{Fault, within};
use quorate_wire::common::ComposeContainer;

use crate::volumes::Volumes;

/// Frees the name of a container for the task that replaces it.
const RETIRED_SUFFIX: &str = "-before-quorate";
/// How long the start of a container waits for the health checks of its dependencies.
const HEALTH_WAIT: Duration = Duration::from_secs(60);
/// How long a start that fails is repeated.
const PORT_WAIT: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(250);

/// Groups of containers, each of which depends only on those before it.
fn stages(containers: &[ComposeContainer]) -> Vec<Vec<&ComposeContainer>> {
    let mut stages = Vec::new();
    let mut left: Vec<&ComposeContainer> = containers.iter().collect();
    while !left.is_empty() {
        let waits =
            |one: &&ComposeContainer| left.iter().any(|other| one.depends_on.contains(&other.service));
        let (later, now): (Vec<_>, Vec<_>) = left.iter().copied().partition(waits);
        if now.is_empty() {
            // Only labels that were written by hand can form a cycle.
            stages.push(later);
            break;
        }
        stages.push(now);
        left = later;
    }
    stages
}

fn about(container: &ComposeContainer, verb: &str, fault: &Fault) -> Fault {
    Fault::new(fault.class, format!("cannot {verb} container {}: {fault}", container.name))
}

impl Volumes {
    /// Waits for the stops that an interrupted attempt may have begun, since many programs take a second signal as the
    /// order to quit without saving.
    pub(super) async fn await_begun_stops(&self, containers: &[ComposeContainer]) -> Result<(), Fault> {
        for stage in stages(containers).into_iter().rev() {
            let waits = stage.into_iter().map(|container| Box::pin(self.await_stop(container)));
            let have_stopped = join_all(waits).await.into_iter().collect::<Result<Vec<bool>, Fault>>()?;
            // The attempt did not get past this stage.
            if have_stopped.contains(&false) {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the container has ended within its grace period.
    async fn await_stop(&self, container: &ComposeContainer) -> Result<bool, Fault> {
        let began = self.clock.monotonic();
        while let Some(grace) = self.engine.grace_if_running(&container.id).await? {
            if self.clock.monotonic().since(began) >= grace {
                return Ok(false);
            }
            self.clock.sleep(POLL).await;
        }
        Ok(true)
    }

    /// Stops the containers for good. Those with one of `needed_names` get another.
    pub(super) async fn retire(
        &self,
        containers: &[ComposeContainer],
        needed_names: &[String],
    ) -> Result<(), Fault> {
        for stage in stages(containers).into_iter().rev() {
            let mut stops = Vec::new();
            for container in stage {
                let suffix = if needed_names.contains(&container.name) { RETIRED_SUFFIX } else { "" };
                let name = format!("{}{suffix}", container.name);
                stops.push(Box::pin(async move {
                    let stopped = self.engine.retire_container(container, &name).await;
                    stopped.map_err(|fault| about(container, "stop", &fault))
                }));
            }
            join_all(stops).await.into_iter().collect::<Result<(), Fault>>()?;
        }
        Ok(())
    }

    /// Starts the containers that ran, with their names and restart policies. One that fails does not keep the others down.
    pub(super) async fn reinstate(&self, containers: &[ComposeContainer]) -> Result<(), Fault> {
        let mut first_fault = None;
        for stage in stages(containers) {
            let mut awaited = Vec::new();
            for container in stage.into_iter().filter(|container| !container.one_off) {
                let has_dependants =
                    containers.iter().any(|other| other.depends_on.contains(&container.service));
                let fault = match Box::pin(self.reinstate_patiently(container)).await {
                    Ok(false) if container.running => {
                        Fault::permanent("it was removed: run docker compose up -d")
                    }
                    Ok(_) => {
                        awaited.extend((container.running && has_dependants).then_some(container));
                        continue;
                    }
                    Err(fault) => fault,
                };
                first_fault.get_or_insert_with(|| about(container, "start", &fault));
            }
            let healthy = async {
                for container in awaited {
                    while self.engine.is_starting(&container.id).await == Ok(true) {
                        self.clock.sleep(POLL).await;
                    }
                }
            };
            within(&self.clock, HEALTH_WAIT, Box::pin(healthy)).await;
        }
        first_fault.map_or(Ok(()), Err)
    }

    /// The node closes the stack's published ports a moment after its tasks have stopped.
    async fn reinstate_patiently(&self, container: &ComposeContainer) -> Result<bool, Fault> {
        let began = self.clock.monotonic();
        loop {
            match Box::pin(self.engine.reinstate_container(container)).await {
                Err(_) if self.clock.monotonic().since(began) < PORT_WAIT => self.clock.sleep(POLL).await,
                result => return result,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(services: &[(&str, &[&str])]) -> Vec<String> {
        let container = |(service, depends_on): &(&str, &[&str])| ComposeContainer {
            service: (*service).to_owned(),
            depends_on: depends_on.iter().map(|one| (*one).to_owned()).collect(),
            ..ComposeContainer::default()
        };
        let containers: Vec<ComposeContainer> = services.iter().map(container).collect();
        let names = |stage: Vec<&ComposeContainer>| {
            stage.iter().map(|one| &*one.service).collect::<Vec<_>>().join(" ")
        };
        stages(&containers).into_iter().map(names).collect()
    }

    #[test]
    fn a_service_follows_those_that_it_depends_on() {
        let project: [(&str, &[&str]); 4] =
            [("proxy", &["web"]), ("web", &["db", "gone"]), ("db", &[]), ("cron", &[])];
        assert_eq!(order(&project), ["db cron", "web", "proxy"]);
        assert_eq!(order(&[("a", &["b"]), ("b", &["a"])]), ["a b"]);
    }
}
