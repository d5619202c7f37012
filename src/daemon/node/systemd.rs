//! Installs and removes a node's systemd service.

mod host_files;
mod text;

use std::fs;
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_base::durable;

use super::dir::NodeDir;
use crate::error::Error;
use crate::files;
use text::{arguments, render};

/// Where settings last until the next boot.
const RUNTIME_DIR: &str = "/run/systemd/system";
const AGENT_UNIT: &str = "quorate-agent.service";

/// The directory for units, if systemd runs this machine and this user may add services.
pub fn unit_dir() -> Option<PathBuf> {
    (nix::unistd::geteuid().is_root() && sd_notify::booted().unwrap_or(false))
        .then(|| "/etc/systemd/system".into())
}

/// The directories of the nodes whose units are in [`unit_dir`].
pub fn installed_nodes() -> Vec<PathBuf> {
    let entries = unit_dir().and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
    let units = entries.filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"quorate"));
    units.filter_map(|unit| text::data_dir(&fs::read_to_string(unit.path()).ok()?)).collect()
}

/// The unit of an agent that is no part of a node, if it is installed and this user may control it.
pub fn agent_unit() -> Option<Unit> {
    let dirs = [unit_dir()?, "/lib/systemd/system".into()];
    dirs.into_iter().map(|dir| dir.join(AGENT_UNIT)).find(|path| path.exists()).map(Unit)
}

/// Brings the unit that an earlier release installed up to date, if this process runs as that unit. No package can do
/// that, because the unit belongs to none.
pub(super) fn update_own_unit(dir: &NodeDir) {
    let unit = dir.record().ok().flatten().and_then(|record| record.unit).map(Unit);
    let Some(unit) = unit.filter(|unit| quorate_runtime::systemd::own_service() == Some(unit.name())) else {
        return;
    };
    if let Err(error) = unit.update(dir.path()) {
        tracing::warn!("cannot update {}: {error}", unit.name());
    }
}

/// The path of a unit file.
pub struct Unit(pub PathBuf);

impl Unit {
    /// Chooses `quorate.service`, or `quorate-node-NAME.service` if another node has that.
    pub fn choose(unit_dir: &Path, node: &str, data_dir: &Path) -> Result<Self, Error> {
        let unit_dir = fs::canonicalize(unit_dir).map_err(files::cannot("use", unit_dir))?;
        let ours =
            |path: &Path| fs::read_to_string(path).is_ok_and(|text| text.contains(&arguments(data_dir)));
        let names = ["quorate.service".to_owned(), format!("quorate-node-{node}.service")];
        let free = names.iter().map(|name| unit_dir.join(name)).find(|path| !path.exists() || ours(path));
        free.map(Self).ok_or_else(|| {
            Error::conflict(format!(
                "{} in {} belong to other nodes",
                names.join(" and "),
                unit_dir.display()
            ))
            .hint("choose another --name")
        })
    }

    /// The unit's name, such as `quorate.service`.
    pub fn name(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Writes the unit unless it exists, and loads it.
    pub fn install(&self, data_dir: &Path) -> Result<(), Error> {
        if !self.0.exists() {
            let text = render(&crate::process::shim_command()?.program, data_dir)?;
            write(&self.0, &text)?;
        }
        host_files::install(&self.0)?;
        systemctl(&["daemon-reload"])
    }

    fn update(&self, data_dir: &Path) -> Result<(), Error> {
        let old = fs::read_to_string(&self.0).map_err(files::cannot("read", &self.0))?;
        let Some(new) = text::update(&old, data_dir) else { return Ok(()) };
        // First, so that a failure is retried at the next start.
        host_files::install(&self.0)?;
        write(&self.0, &new)?;
        systemctl(&["daemon-reload"])?;
        tracing::info!(unit = %self.0.display(), "updated the unit of an earlier release");
        // systemd applies this setting only at a start. It may come from the operator's drop-in.
        let score = systemctl_output(&["show", "--value", "--property=OOMScoreAdjust", &self.name()])?;
        // systemd also goes on without it where it is not permitted, as in a container.
        let _not_permitted = fs::write("/proc/self/oom_score_adj", score.trim());
        Ok(())
    }

    /// Stops the service. Its tasks keep running.
    pub fn stop(&self) -> Result<(), Error> {
        systemctl(&["stop", &self.name()])
    }

    /// Disables the service, and stops it with its tasks as a shutdown of the machine would.
    pub fn shut_down(&self) -> Result<(), Error> {
        // systemd would restart a daemon that got the signal from anybody else. It also finishes if this process is killed.
        let drop_ins = Path::new(RUNTIME_DIR).join(format!("{}.d", self.name()));
        let drop_in = drop_ins.join("shut-down.conf");
        write(&drop_in, "[Service]\nKillSignal=SIGPWR\n")?;
        let stopped =
            systemctl(&["daemon-reload"]).and_then(|()| systemctl(&["disable", "--now", &self.name()]));
        files::remove(&drop_in)?;
        let _not_empty = fs::remove_dir(drop_ins);
        stopped.and_then(|()| systemctl(&["daemon-reload"]))
    }

    /// Enables and starts the service.
    pub fn start(&self) -> Result<(), Error> {
        systemctl(&["enable", "--now", &self.name()]).map_err(|error| self.with_log_hint(error))
    }

    /// Starts the service after [`Unit::stop`]. Enabling it would reload systemd while the node's lease runs out.
    pub fn resume(&self) -> Result<(), Error> {
        systemctl(&["start", &self.name()]).map_err(|error| self.with_log_hint(error))
    }

    fn with_log_hint(&self, error: Error) -> Error {
        error.first_hint(format!("journalctl -u {}    show the node's log", self.name()))
    }

    /// Stops the service, and deletes the unit and the files that were installed with it.
    pub fn remove(&self) -> Result<(), Error> {
        if !self.0.exists() {
            return host_files::remove(&self.0);
        }
        systemctl(&["disable", "--now", &self.name()])?;
        host_files::remove(&self.0)?;
        files::remove(&self.0)?;
        systemctl(&["daemon-reload"])
    }
}

/// Replaces a file atomically and durably, keeping its mode. systemd takes an empty unit for a masked one.
fn write(path: &Path, text: &str) -> Result<(), Error> {
    let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let dir = target.parent().unwrap_or(&target);
    let mode = fs::metadata(&target).map_or(0o644, |old| old.permissions().mode());
    let temporary = target.with_extension(format!("{}.tmp", std::process::id()));
    let replace = || {
        fs::create_dir_all(dir)?;
        durable::replace_private_via(&target, &temporary, |file| {
            file.set_permissions(fs::Permissions::from_mode(mode))?;
            file.write_all(text.as_bytes())
        })
    };
    replace().map_err(files::cannot("write", path))
}

fn systemctl(args: &[&str]) -> Result<(), Error> {
    systemctl_output(args).map(drop)
}

fn systemctl_output(args: &[&str]) -> Result<String, Error> {
    let why = match Command::new("systemctl").args(args).env_remove("NOTIFY_SOCKET").output() {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Ok(output) => format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status),
        Err(error) => error.to_string(),
    };
    Err(Error::failed(format!("systemctl {} failed: {why}", args.join(" "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_unit_of_another_node_is_never_chosen() {
        let dir = tempfile::tempdir().unwrap();
        let choose = |data: &str| Unit::choose(dir.path(), "n", Path::new(data));
        for (data, name) in
            [("/a", "quorate.service"), ("/b", "quorate-node-n.service"), ("/a", "quorate.service")]
        {
            let unit = choose(data).unwrap();
            assert_eq!(unit.name(), name);
            fs::write(unit.0, render(Path::new("/q"), Path::new(data)).unwrap()).unwrap();
        }
        assert!(choose("/c").is_err());
    }
}
