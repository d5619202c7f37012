//! Installs and removes a node's systemd service.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::failure::Failure;
use crate::files;

const TEMPLATE: &str = include_str!("../../../config/systemd/quorate.service");

/// The directory for units, if systemd runs this machine and this user may add services.
pub(super) fn unit_dir() -> Option<PathBuf> {
    (nix::unistd::geteuid().is_root() && sd_notify::booted().unwrap_or(false))
        .then(|| "/etc/systemd/system".into())
}

/// The path of a unit file.
pub(crate) struct Unit(pub(crate) PathBuf);

impl Unit {
    /// Chooses `quorate.service`, or `quorate-node-NAME.service` if another node has that.
    pub(super) fn choose(unit_dir: &Path, node: &str, data_dir: &Path) -> Result<Self, Failure> {
        let unit_dir = fs::canonicalize(unit_dir).map_err(files::cannot("use", unit_dir))?;
        let ours =
            |path: &Path| fs::read_to_string(path).is_ok_and(|text| text.contains(&arguments(data_dir)));
        let names = ["quorate.service".to_owned(), format!("quorate-node-{node}.service")];
        let free = names.iter().map(|name| unit_dir.join(name)).find(|path| !path.exists() || ours(path));
        free.map(Self).ok_or_else(|| {
            Failure::new(
                7,
                format!("{} in {} belong to other nodes", names.join(" and "), unit_dir.display()),
            )
            .hint("choose another --name")
        })
    }

    pub(crate) fn name(&self) -> String {
        self.0.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Writes the unit unless it exists, and loads it.
    pub(super) fn install(&self, data_dir: &Path) -> Result<(), Failure> {
        if !self.0.exists() {
            let text = render(&crate::daemon::shim_command()?.program, data_dir)?;
            fs::write(&self.0, text).map_err(files::cannot("write", &self.0))?;
        }
        systemctl(&["daemon-reload"])
    }

    pub(super) fn start(&self) -> Result<(), Failure> {
        systemctl(&["enable", "--now", &self.name()]).map_err(|failure| {
            failure.first_hint(format!("journalctl -u {}    show the node's log", self.name()))
        })
    }

    /// Stops the service and deletes the unit.
    pub(crate) fn remove(&self) -> Result<(), Failure> {
        if !self.0.exists() {
            return Ok(());
        }
        systemctl(&["disable", "--now", &self.name()])?;
        files::remove(&self.0)?;
        systemctl(&["daemon-reload"])
    }
}

fn systemctl(args: &[&str]) -> Result<(), Failure> {
    let why = match Command::new("systemctl").args(args).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => format!("{} ({})", String::from_utf8_lossy(&output.stderr).trim(), output.status),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(1, format!("systemctl {} failed: {why}", args.join(" "))))
}

fn render(program: &Path, data_dir: &Path) -> Result<String, Failure> {
    // systemd refuses these in the path of an executable, even if they are escaped.
    if program.to_str().is_none_or(|text| text.contains(|c: char| c.is_control() || "\"'\\$".contains(c))) {
        return Err(Failure::new(5, format!("systemd cannot run {program:?}: move it to /usr/local/bin")));
    }
    let condition = format!("Executable={}\n", program.to_string_lossy().replace('%', "%%"));
    Ok(TEMPLATE
        .replace("Executable=/usr/bin/quorate\n", &condition)
        .replace("/usr/bin/quorate node run\n", &format!("{} {}", quote(program), arguments(data_dir))))
}

fn arguments(data_dir: &Path) -> String {
    format!("node run --data-dir {}\n", quote(data_dir))
}

/// Quotes a word of `ExecStart`, where `%` starts a specifier and `$` a variable.
fn quote(path: &Path) -> String {
    let text = path.to_string_lossy().replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", text.replace('%', "%%").replace('$', "$$"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_text_in_the_unit() {
        let unit = render(Path::new("/opt/my tools/quorate"), Path::new(r#"/a "b" %h $HOME\"#)).unwrap();
        let expected = r#"ExecStart="/opt/my tools/quorate" node run --data-dir "/a \"b\" %%h $$HOME\\""#;
        assert!(unit.lines().any(|line| line == expected), "{unit}");
        assert!(unit.contains("\nConditionFileIsExecutable=/opt/my tools/quorate\n"), "{unit}");
        assert_eq!(render(Path::new("/a\nb"), Path::new("/d")).unwrap_err().exit, 5);
    }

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

    #[test]
    fn units_always_restart_and_leave_tasks_running() {
        let agent = include_str!("../../../config/systemd/quorate-agent.service");
        let manager = include_str!("../../../config/systemd/quorate-manager.service");
        let has =
            |unit: &str, lines: &str| lines.split(' ').all(|wanted| unit.lines().any(|line| line == wanted));
        for unit in [TEMPLATE, agent, manager] {
            assert!(has(unit, "Type=notify Restart=always StartLimitIntervalSec=0"), "{unit}");
        }
        for unit in [TEMPLATE, agent] {
            assert!(has(unit, "KillMode=process Delegate=yes OOMPolicy=continue"), "{unit}");
        }
    }
}
