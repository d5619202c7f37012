//! Clean-up of a run: processes are found by its directory, containers by its cluster id.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use nix::sys::signal::{self, Signal};
use nix::unistd::Pid;

use crate::harness::system::procfs;

/// Maximum number of passes: a process may fork while it is being killed.
const PASSES: usize = 20;

/// Kills every process that refers to `directory`, and their descendants, except the caller and its ancestors.
pub fn end_processes(directory: &Path) {
    for _ in 0..PASSES {
        let found = processes_of(directory);
        if found.is_empty() {
            return;
        }
        for pid in found {
            // It may be gone already.
            let _gone = signal::kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
    }
}

/// Removes the cgroups of a test bed, which are named after its directory, and kills what is left in them.
pub fn remove_cgroups(directory: &Path) {
    let root = Path::new("/sys/fs/cgroup");
    let Some(name) = directory.file_name() else { return };
    // Version 1 has a hierarchy per controller; version 2 has one at the root.
    let hierarchies = fs::read_dir(root).into_iter().flatten().flatten().map(|entry| entry.path());
    hierarchies.chain([root.to_owned()]).for_each(|hierarchy| remove_cgroup(&hierarchy.join(name)));
}

fn remove_cgroup(path: &Path) {
    let Ok(entries) = fs::read_dir(path) else { return };
    entries.flatten().for_each(|entry| remove_cgroup(&entry.path()));
    for _ in 0..PASSES {
        if fs::remove_dir(path).is_ok() {
            return;
        }
        let members = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
        for pid in members.lines().filter_map(|pid| pid.parse::<i32>().ok()).filter(|pid| *pid > 0) {
            let _gone = signal::kill(Pid::from_raw(pid), Signal::SIGKILL);
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Removes every container and network of a cluster from the Docker engine, running or not. Does nothing without an engine.
pub fn remove_containers(cluster_id: &str) {
    let prefix = container_prefix(cluster_id);
    let filter = format!("name=^/{prefix}");
    let listed = docker(&["ps", "--all", "--quiet", "--filter", &filter]);
    let ids: Vec<&str> = listed.split_whitespace().collect();
    if !ids.is_empty() {
        docker(&[&["rm", "--force", "--volumes"], ids.as_slice()].concat());
    }
    let label = format!("label=quorate.cluster={cluster_id}");
    for network in docker(&["network", "ls", "--quiet", "--filter", &label]).split_whitespace() {
        docker(&["network", "rm", network]);
    }
}

/// The name prefix of a cluster's containers, made from the end of the cluster id.
pub fn container_prefix(cluster_id: &str) -> String {
    let short = cluster_id.get(cluster_id.len().saturating_sub(8)..).unwrap_or(cluster_id);
    format!("quorate-{}-", short.to_ascii_lowercase())
}

fn docker(args: &[&str]) -> String {
    let output = Command::new("timeout")
        .args(["30", "docker"])
        .args(args)
        .stdin(Stdio::null())
        .stderr(Stdio::null())
        .output()
        .map(|output| output.stdout)
        .unwrap_or_default();
    String::from_utf8_lossy(&output).into_owned()
}

/// The processes whose working directory, arguments or environment name `directory`, and their descendants.
pub fn processes_of(directory: &Path) -> BTreeSet<i32> {
    let parents = parents();
    let ours = ancestors(&parents, i32::try_from(std::process::id()).unwrap_or_default());
    let named = parents.keys().copied().filter(|&pid| !ours.contains(&pid) && names(pid, directory));
    let mut found: BTreeSet<i32> = named.collect();
    loop {
        let below: Vec<i32> = parents
            .iter()
            .filter(|(pid, parent)| found.contains(parent) && !found.contains(pid) && !ours.contains(pid))
            .map(|(&pid, _)| pid)
            .collect();
        if below.is_empty() {
            return found;
        }
        found.extend(below);
    }
}

/// Maps each process to its parent, excluding zombies.
fn parents() -> BTreeMap<i32, i32> {
    let pids = procfs::pids().filter_map(|pid| i32::try_from(pid).ok());
    pids.filter_map(|pid| {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let mut fields = procfs::stat_fields(&stat)?;
        let state = fields.next()?;
        let parent = fields.next()?.parse().ok()?;
        (state != "Z").then_some((pid, parent))
    })
    .collect()
}

fn ancestors(parents: &BTreeMap<i32, i32>, of: i32) -> BTreeSet<i32> {
    let mut found = BTreeSet::from([of]);
    let mut at = of;
    while let Some(&parent) = parents.get(&at)
        && found.insert(parent)
    {
        at = parent;
    }
    found
}

fn names(pid: i32, directory: &Path) -> bool {
    let Some(text) = directory.to_str() else { return false };
    let file_holds = |file: &str| {
        fs::read(format!("/proc/{pid}/{file}"))
            .is_ok_and(|bytes| bytes.windows(text.len()).any(|window| window == text.as_bytes()))
    };
    fs::read_link(format!("/proc/{pid}/cwd")).is_ok_and(|cwd| cwd.starts_with(directory))
        || file_holds("cmdline")
        || file_holds("environ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_in_the_directory_and_what_it_started_are_ended() {
        let directory = tempfile::tempdir().unwrap();
        let directory_path = directory.path().canonicalize().unwrap();
        let mut parent = Command::new("/bin/sh")
            .args(["-c", "cd / && sleep 1000 & wait"])
            .current_dir(&directory_path)
            .env("RUN", &directory_path)
            .spawn()
            .unwrap();
        assert!(processes_of(&directory_path).contains(&i32::try_from(parent.id()).unwrap()));
        end_processes(&directory_path);
        assert!(processes_of(&directory_path).is_empty());
        assert!(!parent.wait().unwrap().success());
    }

    #[test]
    fn the_caller_is_never_found() {
        let own = std::env::current_dir().unwrap();
        assert!(!processes_of(&own).contains(&i32::try_from(std::process::id()).unwrap()));
    }

    #[test]
    fn containers_are_told_by_the_end_of_the_clusters_id() {
        assert_eq!(container_prefix("01ARYZ6S41TSV4RRFFQ69G5FAV"), "quorate-q69g5fav-");
    }
}
