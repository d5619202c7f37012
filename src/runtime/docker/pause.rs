//! Pauses and resumes containers through the engine.

use bollard::models::ContainerInspectResponse;

use super::fault::Operation;
use super::{DockerRuntime, inspect};
use crate::fault::Fault;
use crate::observed::Observed;
use crate::unit::Unit;

impl DockerRuntime {
    pub(super) async fn change_pause(&self, unit: &Unit, paused: bool) -> Result<Observed, Fault> {
        let engine = self.engine().await?;
        let Some(container) = self.inspect_container(unit).await? else { return Ok(Observed::Absent) };
        if let Observed::Running { instance, .. } = inspect::seen(&container, false)?
            && is_paused(&container) != paused
        {
            let result = if paused {
                engine.pause_container(&instance).await
            } else {
                engine.unpause_container(&instance).await
            };
            result.map_err(|error| Operation::Pause.fault(&error))?;
        }
        self.observe(unit).await
    }
}

pub(super) fn is_paused(container: &ContainerInspectResponse) -> bool {
    container.state.as_ref().is_some_and(|state| state.paused == Some(true))
}
