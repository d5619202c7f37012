//! The gate of an overlay task with one container. The network drill covers it with a real overlay.

use std::process::Command;

use quorate_runtime::docker::DockerRuntime;
use quorate_runtime::{FaultClass, HolderState, Observed, Runtime as _, Work};
use quorate_wire::agent::TaskNetwork;
use serde_json::{from_value, json};
use tempfile::TempDir;

use crate::support::engine::{Cluster, docker, engine};
use crate::support::{exit, require_root, soon, until};

struct Node {
    cluster: Cluster,
    directory: TempDir,
}

impl Node {
    fn new() -> Self {
        Self { cluster: Cluster::new(), directory: tempfile::tempdir().unwrap() }
    }

    /// The runtime of a new agent, which knows nothing of earlier ones.
    async fn agent(&self) -> DockerRuntime {
        let runtime = engine().with_gate(self.directory.path());
        runtime.probe().await.unwrap();
        runtime
    }

    fn task(&self, id: u64, script: &str) -> Work {
        let mut work = self.cluster.shell(id, script);
        work.sandbox.network = Some(TaskNetwork {
            address: "10.210.0.2".into(),
            gateway: "10.210.0.1".into(),
            ..TaskNetwork::default()
        });
        work
    }

    fn containers(&self) -> usize {
        docker(&["ps", "-aq", &format!("--filter=label=quorate.cluster={}", self.cluster.0)]).lines().count()
    }
}

/// A runtime that gives every overlay task a holder.
async fn agent_without_gate() -> DockerRuntime {
    let runtime = engine();
    runtime.probe().await.unwrap();
    runtime
}

async fn create(runtime: &DockerRuntime, work: &Work) {
    runtime.create_holder(work).await.unwrap();
    assert_eq!(runtime.create(work).await, Ok(Observed::Created));
}

/// Starts the task's holder, and returns its process.
async fn hold(runtime: &DockerRuntime, work: &Work) -> u32 {
    match runtime.start_holder(work).await {
        Ok(HolderState::Running(holder)) => holder.pid,
        other => panic!("no holder runs: {other:?}"),
    }
}

/// Gives the namespace of `pid` an interface that leads nowhere, and starts the program. Like the overlay, that needs root.
async fn open(runtime: &DockerRuntime, work: &Work, pid: u32) {
    let refused = runtime.start(work).await.unwrap_err();
    assert_eq!(refused.message, "waiting for the network: the container has no interface");
    let add = format!("--net --target {pid} ip link add eth0 type veth peer name other");
    assert!(Command::new("nsenter").args(add.split(' ')).status().unwrap().success());
    assert!(matches!(runtime.start(work).await, Ok(Observed::Running { .. })));
}

fn output(work: &Work) -> String {
    docker(&["logs", &work.unit.to_string()])
}

#[tokio::test]
async fn every_run_waits_for_its_interface_in_one_container_whichever_agent_started_it_as_root() {
    require_root();
    let node = Node::new();
    let script = "echo $$ $(id -u) $(hostname) $(hostname -i) $(ls /sys/class/net | grep eth0); exit 3";
    let mut work = node.task(1, script);
    work.spec.user = Some("65534".to_owned());
    work.spec.options = from_value(json!({"security": {"readOnlyRoot": true, "capDrop": ["ALL"]}})).unwrap();
    create(&node.agent().await, &work).await;
    for run in 0..2 {
        let pid = hold(&node.agent().await, &work).await;
        let successor = node.agent().await;
        assert_eq!(successor.inspect(&work.unit).await, Ok(Observed::Created));
        assert_eq!(hold(&successor, &work).await, pid);
        assert_eq!(output(&work).lines().count(), run);
        open(&successor, &work, pid).await;
        assert_eq!(exit(soon("the exit", successor.wait(&work.unit)).await.unwrap()).code, Some(3));
        assert_eq!(output(&work).lines().nth(run), Some("1 65534 web-t1 10.210.0.2 eth0"));
    }
    assert_eq!(node.containers(), 1);
}

#[tokio::test]
async fn a_started_program_is_running_has_statistics_and_gets_its_stop_signal_as_root() {
    require_root();
    let node = Node::new();
    let runtime = node.agent().await;
    for (task, init) in [(1, false), (2, true)] {
        let mut work = node.task(task, "trap 'exit 7' TERM; echo ready; while sleep 0.1; do :; done");
        work.spec.options.init = Some(init);
        create(&runtime, &work).await;
        open(&runtime, &work, hold(&runtime, &work).await).await;
        super::ready(&work).await;
        assert!(matches!(node.agent().await.inspect(&work.unit).await, Ok(Observed::Running { .. })));
        let details = runtime.details(&work).await.unwrap();
        assert!(!details.lost_holder);
        assert_eq!(details.impaired, None);
        assert!(runtime.usage(std::slice::from_ref(&work.unit)).await[&work.unit.task].memory_bytes > 0);
        // The end of the task is for the stop signal, not for the release of its holder.
        runtime.remove_holder(&work.unit).await.unwrap();
        assert_eq!(exit(runtime.stop(&work.unit, None).await.unwrap()).code, Some(7));
    }
}

#[tokio::test]
async fn a_waiting_container_is_stopped_without_running_its_program() {
    let node = Node::new();
    let runtime = node.agent().await;
    let work = node.task(1, "echo ran");
    create(&runtime, &work).await;
    hold(&runtime, &work).await;
    assert_eq!(runtime.stop(&work.unit, None).await, Ok(Observed::Created));
    assert_eq!(docker(&["inspect", "--format={{.State.ExitCode}}", &work.unit.to_string()]), "143");
    docker(&["start", &work.unit.to_string()]);
    assert_eq!(runtime.inspect(&work.unit).await, Ok(Observed::Created));
    runtime.remove_holder(&work.unit).await.unwrap();
    assert_eq!(output(&work), "");
    runtime.remove(&work.unit).await.unwrap();
    assert_eq!(node.containers(), 0);
}

#[tokio::test]
async fn only_a_container_whose_gate_was_opened_has_run_as_root() {
    require_root();
    let node = Node::new();
    let runtime = node.agent().await;
    let work = node.task(1, "echo ran; exit 137");
    create(&runtime, &work).await;
    hold(&runtime, &work).await;
    docker(&["stop", &work.unit.to_string()]);
    assert_eq!(runtime.start(&work).await.unwrap_err().class, FaultClass::Unavailable);
    let successor = node.agent().await;
    assert_eq!(successor.inspect(&work.unit).await, Ok(Observed::Created));
    open(&successor, &work, hold(&successor, &work).await).await;
    soon("the exit", successor.wait(&work.unit)).await.unwrap();
    assert_eq!(exit(node.agent().await.inspect(&work.unit).await.unwrap()).code, Some(137));
    assert_eq!(output(&work), "ran");
}

#[tokio::test]
async fn a_program_that_the_gate_cannot_find_is_left_to_the_engine() {
    let node = Node::new();
    let runtime = node.agent().await;
    let mut work = node.task(1, "");
    work.spec.command = vec!["no-such-program".to_owned()];
    create(&runtime, &work).await;
    assert_eq!(runtime.start_holder(&work).await, Ok(HolderState::Needed));
    create(&runtime, &work).await;
    hold(&runtime, &work).await;
    let fault = runtime.start(&work).await.unwrap_err();
    assert_eq!(fault.class, FaultClass::Permanent);
    assert!(fault.message.contains("executable file not found in $PATH"), "{fault}");
}

#[tokio::test]
async fn a_container_that_has_run_is_kept_when_its_program_is_gone_as_root() {
    require_root();
    let node = Node::new();
    let runtime = node.agent().await;
    let work = node.task(1, "rm /bin/sh");
    create(&runtime, &work).await;
    open(&runtime, &work, hold(&runtime, &work).await).await;
    soon("the exit", runtime.wait(&work.unit)).await.unwrap();
    let fault = runtime.start_holder(&work).await.unwrap_err();
    assert_eq!(fault.message, "cannot start: exec: \"sh\": executable file not found");
    assert_eq!((fault.class, node.containers()), (FaultClass::Permanent, 1));
}

#[tokio::test]
async fn a_container_with_a_holder_keeps_it_under_an_agent_with_a_gate() {
    let node = Node::new();
    let work = node.task(1, "echo ran");
    let earlier = agent_without_gate().await;
    create(&earlier, &work).await;
    let pid = hold(&earlier, &work).await;
    let runtime = node.agent().await;
    assert_eq!(hold(&runtime, &work).await, pid);
    runtime.start(&work).await.unwrap();
    until("its output", || (output(&work) == "ran").then_some(())).await;
    assert_eq!(node.containers(), 2);
    runtime.stop(&work.unit, None).await.unwrap();
    runtime.remove(&work.unit).await.unwrap();
    create(&runtime, &work).await;
    assert_eq!(hold(&runtime, &work).await, pid);
}

#[tokio::test]
async fn a_container_sees_the_same_names_with_a_gate_as_with_a_holder_in_every_run_as_root() {
    require_root();
    // The engine's spelling of the multicast addresses varies with its version.
    let script = "grep -hv '^#\\|^$\\|^f' /etc/hosts /etc/resolv.conf /etc/hostname | sort; \
                  cat /proc/sys/net/ipv6/conf/lo/disable_ipv6; echo 192.0.2.9 added >>/etc/hosts";
    for extra_host in ["db:192.0.2.1", "node:host-gateway"] {
        let options =
            json!({"extraHosts": [extra_host], "dns": {"search": ["shop.test"], "options": ["attempts:3"]}});
        let held = Node::new();
        let mut work = held.task(1, script);
        work.spec.options = from_value(options.clone()).unwrap();
        let runtime = agent_without_gate().await;
        create(&runtime, &work).await;
        hold(&runtime, &work).await;
        runtime.start(&work).await.unwrap();
        soon("the exit", runtime.wait(&work.unit)).await.unwrap();
        let expected = output(&work);
        assert!(expected.contains("search shop.test"), "{expected}");

        let gated = Node::new();
        let mut work = gated.task(1, script);
        work.spec.options = from_value(options).unwrap();
        let runtime = gated.agent().await;
        create(&runtime, &work).await;
        for _run in 0..2 {
            open(&runtime, &work, hold(&runtime, &work).await).await;
            soon("the exit", runtime.wait(&work.unit)).await.unwrap();
        }
        assert_eq!(output(&work), format!("{expected}\n{expected}"));
        runtime.remove(&work.unit).await.unwrap();
        assert_eq!(std::fs::read_dir(gated.directory.path().join("gates")).unwrap().count(), 0);
    }
}

/// The name files in the agent's directory. There are none if the engine writes its own.
fn name_files(node: &Node) -> Vec<std::path::PathBuf> {
    let directory = node.directory.path().join("gates");
    if !directory.exists() {
        return Vec::new();
    }
    let entries = std::fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().path()).filter(|path| path.extension().is_some()).collect()
}

#[tokio::test]
async fn a_run_that_the_operator_starts_has_its_names_even_if_their_files_were_lost_as_root() {
    let node = Node::new();
    let runtime = node.agent().await;
    let work = node.task(1, "hostname -i; echo >/etc/hosts");
    create(&runtime, &work).await;
    for loses_files in [false, false, true] {
        if loses_files {
            name_files(&node).iter().for_each(|path| std::fs::remove_file(path).unwrap());
        }
        // Unlike `docker start`, this does not check that the sources of mounts exist.
        docker(&["restart", &work.unit.to_string()]);
        assert_eq!(runtime.inspect(&work.unit).await, Ok(Observed::Created));
        open(&runtime, &work, hold(&runtime, &work).await).await;
        soon("the exit", runtime.wait(&work.unit)).await.unwrap();
    }
    assert_eq!(output(&work), ["10.210.0.2"; 3].join("\n"));
}

#[tokio::test]
async fn the_name_files_of_a_pruned_container_are_swept_once_they_are_old() {
    let node = Node::new();
    let runtime = node.agent().await;
    let kept = node.task(1, "true");
    create(&runtime, &kept).await;
    let directory = node.directory.path().join("gates");
    std::fs::create_dir_all(&directory).unwrap();
    let of_kept = directory.join(format!("{}.hosts", kept.unit));
    let of_pruned = directory.join(format!("{}.hosts", node.task(2, "").unit));
    let of_future = directory.join(format!("{}.hosts", node.task(3, "").unit));
    for path in [&of_kept, &of_pruned] {
        std::fs::File::create(path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    }
    std::fs::File::create(&of_future).unwrap();
    runtime.remove_unused(&kept.unit.owner).await.unwrap();
    assert_eq!([of_kept, of_pruned, of_future].map(|path| path.exists()), [true, false, true]);
}
