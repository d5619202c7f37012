//! Runtime selection.

use anyhow::{Result, bail};

use crate::truth;
use crate::workload::{IMAGE, TaskRuntime};

/// What the user asked for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Choice {
    /// Docker if an engine is running and has the test image, otherwise processes.
    #[default]
    Auto,
    /// Containers.
    Docker,
    /// Processes.
    Process,
    /// Simulated tasks, for load only.
    Fake,
}

/// The runtime and the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chosen {
    /// The selected runtime.
    pub on: TaskRuntime,
    /// The reason, for display.
    pub why: String,
}

/// Selects the runtime.
///
/// # Errors
/// Docker was requested and is unavailable.
pub async fn choose(choice: Choice) -> Result<Chosen> {
    let asked = |on| Ok(Chosen { on, why: "as requested".to_owned() });
    match choice {
        Choice::Process => return asked(TaskRuntime::Process),
        Choice::Fake => return asked(TaskRuntime::Fake),
        Choice::Auto | Choice::Docker => {}
    }
    let missing = match truth::engine_version().await {
        Err(error) => format!("no Docker engine is reachable ({error:#})"),
        Ok(version) if truth::has_image(IMAGE).await => {
            return Ok(Chosen { on: TaskRuntime::Docker, why: format!("found Docker engine {version}") });
        }
        Ok(_) => format!("the engine lacks the image {IMAGE}; chaos/images.sh builds it"),
    };
    if choice == Choice::Docker {
        bail!("{missing}");
    }
    Ok(Chosen { on: TaskRuntime::Process, why: missing })
}
