//! A machine that Quorate is removed from: this one, or one reached over SSH.

use clap::ValueEnum as _;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::UninstallArgs;
use super::protocol::{Removal, Step, Survey};
use super::volumes::{Inventory, JSON_FILE, List};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::global::Global;
use crate::cli::node_flags::DirArgs;
use crate::commands::cluster::remote::{Remote, announce};

const REMOVE_PROGRAM: &str = include_str!("remove-program.sh");
/// Prints the file `$2` of the node's directory, which is `$1` or the default.
const READ_LIST: &str = r#"cat "${1:-/var/lib/quorate/node}/$2" 2>/dev/null || true"#;

pub(super) struct Target<'a> {
    global: &'a Global,
    dir: &'a DirArgs,
    /// `None` for this machine.
    remote: Option<Remote<'a>>,
}

impl<'a> Target<'a> {
    /// Connects to every machine. Changes nothing.
    pub(super) async fn all(global: &'a Global, args: &'a UninstallArgs) -> Result<Vec<Self>, Failure> {
        let dir = &args.dir;
        if args.ssh.is_empty() {
            return Ok(vec![Self { global, dir, remote: None }]);
        }
        if dir.data_dir.as_ref().is_some_and(|dir| dir.is_relative()) {
            return Err(Failure::new(
                exit::USAGE,
                "with --ssh, --data-dir must be an absolute path on the machines",
            ));
        }
        let mut all = Vec::new();
        for (index, destination) in args.ssh.iter().enumerate() {
            if !args.ssh[..index].contains(destination) {
                let remote = Remote::connect(global, destination, &args.ssh_options).await?;
                all.push(Self { global, dir, remote: Some(remote) });
            }
        }
        Ok(all)
    }

    pub(super) fn host(&self) -> &str {
        self.remote.as_ref().map_or("this machine", Remote::host)
    }

    /// The connection, if an earlier attempt has removed the program there or it never had one.
    fn without_program(&self) -> Option<&Remote<'a>> {
        self.remote.as_ref().filter(|remote| !remote.had_quorate())
    }

    fn data_dir(&self) -> Option<String> {
        self.dir.data_dir.as_ref().map(|dir| dir.to_string_lossy().into_owned())
    }

    pub(super) async fn step(&self, step: Step, input: &str) -> Result<Value, Failure> {
        let Some(remote) = &self.remote else { return self.local_step(step, input).await };
        let name = step.to_possible_value().map(|value| format!("--step={}", value.get_name()));
        let dir = self.data_dir().map(|dir| format!("--data-dir={dir}"));
        let timeout = self.global.timeout.map(|limit| format!("--timeout={}ms", limit.as_millis()));
        remote.step(&Vec::from_iter([name, dir, timeout].into_iter().flatten()), input).await
    }

    #[cfg(feature = "server")]
    async fn local_step(&self, step: Step, input: &str) -> Result<Value, Failure> {
        Box::pin(super::local::run(self.global, self.dir, step, input)).await
    }

    #[cfg(not(feature = "server"))]
    async fn local_step(&self, _step: Step, _input: &str) -> Result<Value, Failure> {
        Err(Failure::new(exit::USAGE, "this is the client-only build, so this machine is no node")
            .hint("add --ssh USER@HOST to remove Quorate from a Linux machine"))
    }

    async fn ask<T: DeserializeOwned>(&self, step: Step, input: &str) -> Result<T, Failure> {
        serde_json::from_value(self.step(step, input).await?).map_err(|error| {
            Failure::new(
                exit::ERROR,
                format!("cannot read the response of Quorate on {}: {error}", self.host()),
            )
            .hint("use the same version here as there")
        })
    }

    pub(super) async fn survey(&self) -> Result<Survey, Failure> {
        match self.without_program() {
            Some(_) => Ok(Survey::default()),
            None => self.ask(Step::Survey, "").await,
        }
    }

    pub(super) async fn stop(&self) -> Result<Inventory, Failure> {
        let Some(remote) = self.without_program() else { return self.ask(Step::Stop, "").await };
        let text = remote.script(READ_LIST, &[&self.data_dir().unwrap_or_default(), JSON_FILE]).await?;
        let list: List = serde_json::from_str(&text.unwrap_or_default()).unwrap_or_default();
        Ok(Inventory { own: Vec::new(), listed: list.volumes })
    }

    /// Returns whether the node was a copy of another machine's.
    pub(super) async fn remove(&self, removal: &Removal) -> Result<bool, Failure> {
        match self.without_program() {
            Some(_) => Ok(false),
            None => self.ask(Step::Remove, &json!(removal).to_string()).await,
        }
    }

    pub(super) async fn remove_program(&self) -> Result<(), Failure> {
        let outcome = match &self.remote {
            Some(remote) => remote.script(REMOVE_PROGRAM, &[""]).await?,
            None => remove_own_program(),
        };
        let printed = outcome.map_err(|why| {
            Failure::new(exit::ERROR, format!("the program is still installed on {}", self.host()))
                .detail(why)
                .hint("repeat this command, or remove the package or executable by hand")
        })?;
        announce(self.global, &format!("{}: {}", self.host(), printed.trim()));
        Ok(())
    }
}

fn remove_own_program() -> Result<String, String> {
    let program = std::env::current_exe().map_err(|error| error.to_string())?;
    let output = std::process::Command::new("sh").args(["-euc", REMOVE_PROGRAM, "sh"]).arg(program).output();
    let output = output.map_err(|error| format!("cannot run sh: {error}"))?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
