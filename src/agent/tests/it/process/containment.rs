//! A process task has its own files, user and limits, and nothing of it outlives it.

use quorate_model::Limits;

use super::slow_exec::bytes_for_a_slow_reader;
use super::*;

async fn first_line(root: &Path, work: &Work) -> String {
    until("output", || output(root, work, "stdout").lines().next().map(str::to_owned)).await
}

#[tokio::test]
async fn a_tasks_files_do_not_collide_with_the_shims() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "rm -f ./*; echo x | tee state.json unit.json run.json; exec sleep 600");
    run(&runtime, &work).await;
    first_line(root.path(), &work).await;
    assert_eq!(exit(runtime.stop(&work.unit, None).await.unwrap()).cause, Cause::Signal(15));
}

#[tokio::test]
async fn another_user_can_use_its_directory_inside_a_private_one_as_root() {
    require_root();
    let root = tempfile::tempdir().unwrap();
    fs::set_permissions(root.path(), std::os::unix::fs::PermissionsExt::from_mode(0o700)).unwrap();
    let runtime = processes(root.path());
    let mut work = shell(1, "set -e; echo $USER >a; cd /; cat $HOME/a; test ! -r $HOME/../run.json");
    work.spec.user = Some("nobody".to_owned());
    assert_eq!(outcome(&runtime, &work).await.code, Some(0), "{}", output(root.path(), &work, "stderr"));
    assert_eq!(output(root.path(), &work, "stdout"), "nobody\n");
}

#[tokio::test]
async fn the_shim_outlives_a_graceful_stop_at_shutdown() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work =
        shell(1, "trap 'sleep 0.1; echo clean; exit 4' TERM; echo ready; while :; do sleep 0.01; done");
    let task = pid(&run(&runtime, &work).await);
    first_line(root.path(), &work).await;
    for pid in [parent(task), task] {
        kill(Pid::from_raw(pid), Signal::SIGTERM).unwrap();
    }
    assert_eq!(exit(soon("the end", runtime.wait(&work.unit)).await.unwrap()).code, Some(4));
    assert_eq!(output(root.path(), &work, "stdout"), "ready\nclean\n");
}

/// Leaves a process behind that is in neither the task's session nor its process group.
const DETACH: &str = "(setsid sh -c 'echo $$; exec sleep 600' &); exec sleep 600";

async fn stop_ends(runtime: &ProcessRuntime, work: &Work, detached: i32) {
    assert!(alive(detached));
    runtime.stop(&work.unit, None).await.unwrap();
    until("the detached process to end", || (!alive(detached)).then_some(())).await;
}

#[tokio::test]
async fn the_shim_ends_a_detached_process_without_a_cgroup() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, DETACH);
    runtime.create(&work).await.unwrap();
    let path = root.path().join("t1/main/run.json");
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("\"cgroup\"", "\"unused\"")).unwrap();
    runtime.start(&work).await.unwrap();
    let detached = first_line(root.path(), &work).await.parse().unwrap();
    stop_ends(&runtime, &work, detached).await;
}

#[tokio::test]
async fn the_cgroup_ends_a_detached_process_without_the_shim_as_root() {
    require_root();
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, DETACH);
    let shim = parent(pid(&run(&runtime, &work).await));
    let detached = first_line(root.path(), &work).await.parse().unwrap();
    kill(Pid::from_raw(shim), Signal::SIGKILL).unwrap();
    stop_ends(&runtime, &work, detached).await;
}

#[tokio::test]
async fn limits_are_enforced_as_root() {
    require_root();
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let limited = |task, script, limit| {
        let mut work = shell(task, script);
        work.spec.limit = limit;
        work
    };
    let busy = limited(1, "while :; do :; done", Limits { cpu_millis: 20, ..Limits::default() });
    run(&runtime, &busy).await;
    let dirs: Vec<String> =
        serde_json::from_slice(&fs::read(root.path().join("t1/main/cgroup.json")).unwrap()).unwrap();
    until("throttling", || {
        let stat = fs::read_to_string(format!("{}/cpu.stat", dirs.last()?)).unwrap();
        stat.lines().any(|line| line.starts_with("nr_throttled") && !line.ends_with(" 0")).then_some(())
    })
    .await;
    runtime.stop(&busy.unit, None).await.unwrap();
    assert!(dirs.iter().all(|dir| !Path::new(dir).exists()));

    let memory = Limits { memory_bytes: 16 << 20, ..Limits::default() };
    let greedy = limited(2, "exec dd if=/dev/zero of=/dev/null bs=64M count=1", memory);
    assert_eq!(outcome(&runtime, &greedy).await.cause, Cause::OutOfMemory);

    let forking = limited(3, "exec timeout 5 true", Limits { pids: 1, ..Limits::default() });
    assert_eq!(outcome(&runtime, &forking).await.code, Some(125));
    assert!(output(root.path(), &forking, "stderr").contains("fork"));
}

#[tokio::test]
async fn exec_delivers_every_byte_to_a_slow_reader() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "exec sleep 600");
    run(&runtime, &work).await;
    let sizes = [60_000, 90_000, 1_040_000];
    let received =
        futures::future::join_all(sizes.map(|size| bytes_for_a_slow_reader(&runtime, &work, size))).await;
    runtime.stop(&work.unit, None).await.unwrap();
    assert_eq!(received, sizes);
}
