//! The runtime of the harness's jobs: how it is selected, and an idle service for each.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use quorate_wire::api::{JobSpec, ServiceSpec, job_spec::Kind};
use quorate_wire::common::{ContainerSpec, PullPolicy, Runtime, StopPolicy};

use crate::harness::clients::docker;

/// The image of jobs on Docker, built by `chaos/images.sh`.
pub const IMAGE: &str = "quorate-test/busybox:1";

/// The runtime of the jobs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskRuntime {
    /// Containers of the test image.
    Docker,
    /// Processes.
    Process,
    /// A simulated task.
    Fake,
}

impl TaskRuntime {
    /// The runtime's name in job files and configuration.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Docker => "docker",
            Self::Process => "process",
            Self::Fake => "fake",
        }
    }
}

/// A service whose tasks do nothing but run.
pub fn idle_service(namespace: &str, name: &str, on: TaskRuntime, replicas: u32) -> JobSpec {
    let sleep = || vec!["/bin/sh".to_owned(), "-c".to_owned(), "exec sleep 1000000".to_owned()];
    let (runtime, image, command) = match on {
        TaskRuntime::Docker => (Runtime::Docker, IMAGE.to_owned(), sleep()),
        TaskRuntime::Process => (Runtime::Process, String::new(), sleep()),
        TaskRuntime::Fake => (Runtime::Fake, String::new(), Vec::new()),
    };
    let container = ContainerSpec {
        runtime: runtime.into(),
        image,
        pull: PullPolicy::Never.into(),
        command,
        // The first process of a container ignores SIGTERM unless it handles it.
        stop: Some(StopPolicy { signal: "SIGKILL".to_owned(), grace: None }),
        ..ContainerSpec::default()
    };
    JobSpec {
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        kind: Some(Kind::Service(ServiceSpec { replicas })),
        containers: BTreeMap::from([("main".to_owned(), container)]),
        ..JobSpec::default()
    }
}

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
    let missing = match docker::engine_version().await {
        Err(error) => format!("no Docker engine is reachable ({error:#})"),
        Ok(version) if docker::has_image(IMAGE).await => {
            return Ok(Chosen { on: TaskRuntime::Docker, why: format!("found Docker engine {version}") });
        }
        Ok(_) => format!("the engine lacks the image {IMAGE}; chaos/images.sh builds it"),
    };
    if choice == Choice::Docker {
        bail!("{missing}");
    }
    Ok(Chosen { on: TaskRuntime::Process, why: missing })
}
