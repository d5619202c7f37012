//! A helper executable for this crate's tests. It runs the shim or, as `agent DATA_DIR MANAGER`, an agent that a
//! test can kill.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::process::ExitCode;
use std::time::Duration;

use quorate_agent::config::{DockerConfig, LogLimits, ProcessConfig, RuntimeConfig, ShimCommand, Storage};
use quorate_agent::{Agent, AgentConfig, shim_main};
use quorate_base::{Clock, TaskGroup};
use quorate_model::{Name, Resources};
use quorate_pki::Security;

fn main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().skip(1).collect();
    match args.as_slice() {
        [word, data_dir, manager] if word == "agent" => agent(data_dir, manager),
        _ => shim_main(args),
    }
}

fn agent(data_dir: &OsString, manager: &OsString) -> ExitCode {
    let (Ok(program), Ok(node)) = (std::env::current_exe(), Name::parse("node", "n1")) else {
        return ExitCode::FAILURE;
    };
    let shim = ShimCommand { program, args: Vec::new() };
    let docker = Some(DockerConfig { shim: Some(shim.clone()), ..DockerConfig::default() });
    let process = Some(ProcessConfig { shim, logs: LogLimits::default() });
    let config = AgentConfig {
        node,
        storage: Storage::Directory(data_dir.into()),
        labels: BTreeMap::new(),
        managers: vec![manager.to_string_lossy().into_owned()],
        security: Security::default(),
        reserved: Resources::default(),
        capacity: None,
        max_tasks: 0,
        runtimes: RuntimeConfig { docker, process, fake: None, devices: Vec::new() },
        orphan_grace: Duration::from_millis(100),
        standby_after: [Duration::ZERO, Duration::from_millis(100)],
        pressure: None,
        secrets_dir: None,
        keep_secrets: false,
        sources: quorate_agent::config::SourcesConfig::default(),
        network: Default::default(),
    };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return ExitCode::FAILURE;
    };
    runtime.block_on(async {
        let tasks = TaskGroup::new("agent", |failure| eprintln!("{failure}"));
        match Agent::start(config, Clock::system(), tasks.clone()).await {
            Ok(_agent) => {
                eprintln!("{}", tasks.failed().await);
                ExitCode::FAILURE
            }
            Err(error) => {
                eprintln!("{error}");
                ExitCode::FAILURE
            }
        }
    })
}
