//! Load balancers in front of the managers, from the shipped configuration with only the addresses changed.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};

use crate::harness::system::process::{Process, Program, find_on_path};

/// The addresses that the shipped files name.
const SHIPPED: [&str; 3] = ["10.0.0.1", "10.0.0.2", "10.0.0.3"];

/// Which one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// HAProxy.
    Haproxy,
    /// nginx.
    Nginx,
}

impl Kind {
    /// The program's name, and the balancer's.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Haproxy => "haproxy",
            Self::Nginx => "nginx",
        }
    }

    /// The shipped configuration, rewritten to listen on `own` and forward to `managers`.
    fn config(self, shipped: &str, own: Ipv4Addr, managers: &[Ipv4Addr], directory: &Path) -> Result<String> {
        let mut text = shipped.to_owned();
        for (from, to) in SHIPPED.iter().zip(managers) {
            ensure!(text.contains(from), "the shipped file of {} does not name {from}", self.name());
            text = text.replace(from, &to.to_string());
        }
        Ok(match self {
            Self::Haproxy => text.replace("bind :", &format!("bind {own}:")),
            Self::Nginx => text
                .replace("listen ", &format!("listen {own}:"))
                .replace("/var/log/nginx/", &format!("{}/nginx-", directory.display())),
        })
    }

    /// Arguments that run it in the foreground.
    fn args(self, config: &Path, directory: &Path) -> Vec<String> {
        let config = config.display().to_string();
        match self {
            Self::Haproxy => vec!["-db".to_owned(), "-f".to_owned(), config],
            Self::Nginx => {
                let more = format!("daemon off; pid {}/nginx.pid;", directory.display());
                vec!["-c".to_owned(), config, "-g".to_owned(), more]
            }
        }
    }
}

/// Configures a balancer on `own` without starting it. Its files go in `directory`; `root` is the source tree.
///
/// # Errors
/// When it is not installed, or its shipped file is not as expected.
pub fn configure(
    kind: Kind,
    own: Ipv4Addr,
    managers: &[Ipv4Addr],
    (root, directory): (&Path, &Path),
) -> Result<Process> {
    let program = find(kind.name())?;
    let file = if kind == Kind::Haproxy { "haproxy.cfg" } else { "nginx.conf" };
    let shipped = root.join("config").join(file);
    let text = fs::read_to_string(&shipped).with_context(|| format!("cannot read {}", shipped.display()))?;
    let config = directory.join(file);
    fs::write(&config, kind.config(&text, own, managers, directory)?)?;
    // Its workers change user and name, so clean-up finds them by their working directory.
    let within = ["--chdir".to_owned(), directory.display().to_string(), program.display().to_string()];
    Ok(Process::new(Program {
        name: kind.name().to_owned(),
        path: PathBuf::from("/usr/bin/env"),
        args: within.into_iter().chain(kind.args(&config, directory)).map(Into::into).collect(),
        log: directory.join(format!("{}.log", kind.name())),
    }))
}

fn find(program: &str) -> Result<PathBuf> {
    let in_sbin = Path::new("/usr/sbin").join(program);
    find_on_path(program)
        .or_else(|| in_sbin.is_file().then_some(in_sbin))
        .with_context(|| format!("{program} is not installed; chaos/drill.sh installs what the drills need"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_addresses_of_the_shipped_files_change() {
        let managers = [1, 2, 3].map(|n| Ipv4Addr::new(127, 9, 9, n));
        for (kind, file) in [(Kind::Haproxy, "haproxy.cfg"), (Kind::Nginx, "nginx.conf")] {
            let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("../config").join(file);
            let shipped = fs::read_to_string(shipped).unwrap();
            let own = Ipv4Addr::new(127, 9, 9, 4);
            let text = kind.config(&shipped, own, &managers, Path::new("/var/log")).unwrap();
            assert!(!text.contains("10.0.0.") && text.contains("127.9.9.4:7420"), "{text}");
            assert!(managers.iter().all(|manager| text.contains(&manager.to_string())));
            assert_eq!(text.lines().count(), shipped.lines().count());
        }
    }
}
