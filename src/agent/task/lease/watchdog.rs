//! Kills a container that has outlived its lease and its grace period, when the agent cannot.
//!
//! It is a shell, like the watchdog of a pause, so whatever stops or replaces Quorate's processes leaves it running.

use std::io;
use std::path::Path;
use std::process::Stdio;

use tokio::process::{Child, Command};

/// Takes the stem of the task's files and a PID. It runs in that process's directory of `/proc`, which stays empty if the PID
/// is reused. It ends with the process, with the task's files, or when the next agent's watchdog takes over.
const SCRIPT: &str = r#"
trap '' HUP INT
echo $$ >"$1.$2.watchdog"
while [ -e stat ] && read -r owner <"$1.$2.watchdog" && [ "$owner" = $$ ]; do
    read -r now _ </proc/uptime
    left=3
    if read -r limit <"$1.granted"; then
        read -r confirmed <"$1.confirmed" && [ "$confirmed" -gt "$limit" ] && limit=$confirmed
        left=$((limit - ${now%.*}))
    fi
    if [ "$left" -le 0 ]; then kill -KILL "$2"; exit; fi
    sleep $((left < 3 ? left : 3))
done
"#;

/// Dropping it leaves it running.
#[derive(Debug)]
pub(super) struct Watchdog(Child);

impl Watchdog {
    pub(super) fn start(stem: &Path, pid: u32) -> io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", SCRIPT, "lease-watchdog"]).arg(stem).arg(pid.to_string());
        command
            .current_dir(format!("/proc/{pid}"))
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.process_group(0).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map(Self)
    }

    pub(super) fn is_running(&mut self) -> bool {
        matches!(self.0.try_wait(), Ok(None))
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::process::ExitStatusExt as _;

    use quorate_network::fencing::uptime;

    use super::*;

    #[tokio::test]
    async fn it_kills_at_the_later_of_the_two_limits() {
        let dir = tempfile::tempdir().unwrap();
        let stem = dir.path().join("7");
        let limit = uptime().unwrap().as_secs() + 2;
        fs::write(stem.with_extension("granted"), "1\n").unwrap();
        fs::write(stem.with_extension("confirmed"), format!("{limit}\n")).unwrap();
        let mut task = Command::new("sleep").arg("60").kill_on_drop(true).spawn().unwrap();
        drop(Watchdog::start(&stem, task.id().unwrap()).unwrap());
        assert_eq!(task.wait().await.unwrap().signal(), Some(9));
        assert!(uptime().unwrap().as_secs() >= limit);
    }
}
