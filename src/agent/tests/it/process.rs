//! The process runtime with real processes.

mod containment;
pub(crate) mod slow_exec;

use std::fs;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use quorate_agent::config::{LogLimits, ShimCommand};
use quorate_base::Clock;
use quorate_model::{Epoch, StopPolicy};
use quorate_runtime::process::ProcessRuntime;
use quorate_runtime::{Cause, Exit, FaultClass, Observed, Runtime as _, Unit, Work};

use crate::support::{exit, group, instance, pid, processes, require_root, shell, shim, soon, unit, until};

async fn run(runtime: &ProcessRuntime, work: &Work) -> Observed {
    assert_eq!(runtime.create(work).await, Ok(Observed::Created));
    runtime.start(work).await.unwrap()
}

/// Runs `work` to its end.
async fn outcome(runtime: &ProcessRuntime, work: &Work) -> Exit {
    run(runtime, work).await;
    exit(soon("the end", runtime.wait(&work.unit)).await.unwrap())
}

/// Inspects the process once its shim is in a stable state.
async fn poll(runtime: &ProcessRuntime, work: &Work) -> Observed {
    soon("a look", async {
        loop {
            match runtime.inspect(&work.unit).await {
                Ok(seen) => return seen,
                Err(_) => tokio::task::yield_now().await,
            }
        }
    })
    .await
}

fn output(root: &Path, work: &Work, stream: &str) -> String {
    let dir = root.join(work.unit.task.to_string()).join(work.unit.container.as_str());
    crate::support::output(&dir, stream)
}

fn alive(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat"))
        .is_ok_and(|stat| !stat.rsplit(')').next().unwrap_or_default().trim_start().starts_with('Z'))
}

/// The shim of a running process: its parent.
fn parent(pid: i32) -> i32 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap();
    stat.rsplit(')').next().unwrap().split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_process_runs_to_its_exit_code_and_its_output_is_kept() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "echo out; echo err >&2; exit 3");
    assert_eq!(runtime.inspect(&work.unit).await, Ok(Observed::Absent));
    assert_eq!(outcome(&runtime, &work).await, Exit { code: Some(3), ..Exit::default() });
    assert_eq!(output(root.path(), &work, "stdout"), "out\n");
    assert_eq!(output(root.path(), &work, "stderr"), "err\n");
    runtime.remove(&work.unit).await.unwrap();
    assert_eq!(runtime.inspect(&work.unit).await, Ok(Observed::Absent));
    assert_eq!(fs::read_dir(root.path()).unwrap().count(), 0, "nothing stays behind");
    runtime.remove(&work.unit).await.unwrap();
}

#[tokio::test]
async fn a_command_that_a_power_cut_tore_is_written_again() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "echo ran");
    runtime.create(&work).await.unwrap();
    fs::write(root.path().join("t1/main/run.json"), "").unwrap();
    runtime.start(&work).await.unwrap();
    runtime.wait(&work.unit).await.unwrap();
    assert_eq!(output(root.path(), &work, "stdout"), "ran\n");
}

#[tokio::test]
async fn the_environment_holds_what_the_job_says_the_user_and_a_path() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let mut work = shell(1, "env");
    work.spec.env.insert("GREETING".to_owned(), "hello world".to_owned());
    assert_eq!(outcome(&runtime, &work).await.code, Some(0));
    let output = output(root.path(), &work, "stdout");
    // The shell itself adds these.
    let mut lines: Vec<_> =
        output.lines().filter(|line| !line.starts_with("PWD=") && !line.starts_with("_=")).collect();
    lines.retain(|line| !line.starts_with("SHLVL="));
    lines.sort_unstable();
    let user = nix::unistd::User::from_uid(nix::unistd::geteuid()).unwrap().unwrap().name;
    assert_eq!(
        lines,
        [
            "GREETING=hello world",
            &format!("HOME={}/t1/main/work", root.path().display()),
            &format!("LOGNAME={user}"),
            "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
            &format!("USER={user}")
        ]
    );
}

#[tokio::test]
async fn arguments_working_directory_and_user_are_honoured_as_root() {
    require_root();
    let root = tempfile::tempdir().unwrap();
    let place = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let mut work = shell(1, "pwd; id -u; echo \"$1\"");
    work.spec.args = vec!["sh".to_owned(), "an argument".to_owned()];
    work.spec.workdir = Some(place.path().to_string_lossy().into_owned());
    let user = 4242;
    work.spec.user = Some(user.to_string());
    fs::set_permissions(place.path(), std::os::unix::fs::PermissionsExt::from_mode(0o755)).unwrap();
    assert_eq!(outcome(&runtime, &work).await.code, Some(0), "{}", output(root.path(), &work, "stderr"));
    let expected = format!("{}\n{user}\nan argument\n", place.path().display());
    assert_eq!(output(root.path(), &work, "stdout"), expected);
}

#[tokio::test]
async fn start_failures_have_a_reason() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let mut work = shell(1, "true");
    work.spec.command = vec!["/bin/nope".to_owned()];
    runtime.create(&work).await.unwrap();
    let fault = runtime.start(&work).await.unwrap_err();
    assert_eq!(
        (fault.class, fault.message.as_str()),
        (FaultClass::Permanent, "cannot start /bin/nope: No such file or directory")
    );
    assert_eq!(runtime.inspect(&work.unit).await, Ok(Observed::Created));
    let mut denied = shell(2, "true");
    let file = root.path().join("no-program");
    fs::write(&file, "").unwrap();
    denied.spec.command = vec![file.to_string_lossy().into_owned()];
    runtime.create(&denied).await.unwrap();
    let message = runtime.start(&denied).await.unwrap_err().message;
    assert_eq!(message, format!("cannot start {}: Permission denied", file.display()));
    let mut lost = shell(3, "true");
    lost.spec.workdir = Some("/no/such/place".to_owned());
    runtime.create(&lost).await.unwrap();
    let message = runtime.start(&lost).await.unwrap_err().message;
    assert_eq!(message, "cannot start sh: working directory /no/such/place: No such file or directory");
    let mut stranger = shell(4, "true");
    stranger.spec.user = Some("no-such-user".to_owned());
    let fault = runtime.create(&stranger).await.unwrap_err();
    assert_eq!(
        (fault.class, fault.message.as_str()),
        (FaultClass::Permanent, "no user \"no-such-user\" on this node")
    );
}

#[tokio::test]
async fn a_missing_shim_is_a_transient_fault() {
    let root = tempfile::tempdir().unwrap();
    let shim = ShimCommand { program: "/no/shim".into(), args: Vec::new() };
    let logs = LogLimits::default();
    let runtime = ProcessRuntime::new(root.path().to_owned(), shim, logs, Clock::system(), group());
    let work = shell(1, "true");
    runtime.create(&work).await.unwrap();
    let fault = runtime.start(&work).await.unwrap_err();
    assert_eq!(fault.class, FaultClass::Transient);
    assert_eq!(fault.message, "cannot start the supervisor /no/shim: No such file or directory");
}

#[tokio::test]
async fn stop_escalates_to_sigkill() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let polite = shell(1, "trap 'exit 7' TERM; echo ready; while :; do sleep 0.01; done");
    run(&runtime, &polite).await;
    until("the trap", || (output(root.path(), &polite, "stdout") == "ready\n").then_some(())).await;
    let seen = runtime.stop(&polite.unit, Some(&polite.spec.stop)).await.unwrap();
    assert_eq!(exit(seen).code, Some(7));

    let mut deaf = shell(2, "trap '' TERM; echo ready; while :; do sleep 0.01; done");
    deaf.spec.stop = StopPolicy { grace: Duration::from_millis(50), ..StopPolicy::default() };
    run(&runtime, &deaf).await;
    until("the trap", || (output(root.path(), &deaf, "stdout") == "ready\n").then_some(())).await;
    // Without a policy, as for an orphan, the one from creation applies.
    let seen = runtime.stop(&deaf.unit, None).await.unwrap();
    let killed = exit(seen);
    assert_eq!(
        (killed.code, killed.detail.as_str(), killed.cause),
        (Some(137), "killed by SIGKILL", Cause::Signal(9))
    );
    let again = runtime.stop(&deaf.unit, None).await.unwrap();
    assert_eq!(exit(again).code, Some(137), "a second stop finds it stopped");
}

#[tokio::test]
async fn the_signal_is_the_jobs() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "trap 'exit 9' USR1; echo ready; while :; do sleep 0.01; done");
    run(&runtime, &work).await;
    until("the trap", || (output(root.path(), &work, "stdout") == "ready\n").then_some(())).await;
    let policy = StopPolicy { signal: "SIGUSR1".to_owned(), ..work.spec.stop };
    let seen = runtime.stop(&work.unit, Some(&policy)).await.unwrap();
    assert_eq!(exit(seen).code, Some(9));
}

/// As `nohup quorate agent run &` in a script leaves them.
#[tokio::test]
async fn signals_that_the_agent_ignores_reach_what_it_starts() {
    let dir = tempfile::tempdir().unwrap();
    let ShimCommand { program, .. } = shim();
    let deaf = "trap '' HUP INT QUIT; exec \"$0\" \"$1\"".to_owned();
    let deaf = ShimCommand {
        program: "/bin/sh".into(),
        args: vec!["-c".to_owned(), deaf, program.to_str().unwrap().to_owned()],
    };
    let root = dir.path().to_owned();
    let runtime = ProcessRuntime::new(root, deaf, LogLimits::default(), Clock::system(), group());
    for (task, signal) in (1..).zip(["SIGHUP", "SIGINT", "SIGQUIT"]) {
        let work = shell(task, "exec sleep 1000");
        run(&runtime, &work).await;
        let policy = StopPolicy { signal: signal.to_owned(), grace: Duration::from_secs(600) };
        let seen = runtime.stop(&work.unit, Some(&policy)).await.unwrap();
        assert!(matches!(seen, Observed::Exited(_)), "{signal}: {seen:?}");
    }
}

#[tokio::test]
async fn what_is_left_of_the_group_ends_with_its_leader() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "sleep 600 & echo $!; exit 0");
    assert_eq!(outcome(&runtime, &work).await.code, Some(0));
    let child: i32 = output(root.path(), &work, "stdout").trim().parse().unwrap();
    until("the child's end", || (!alive(child)).then_some(())).await;
}

#[tokio::test]
async fn start_is_idempotent() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "exec sleep 600");
    let first = run(&runtime, &work).await;
    assert_eq!(runtime.create(&work).await.as_ref(), Ok(&first));
    assert_eq!(runtime.start(&work).await.as_ref(), Ok(&first));
    runtime.stop(&work.unit, None).await.unwrap();
    // After its end a start runs it anew.
    let second = runtime.start(&work).await.unwrap();
    assert_ne!(instance(&second), instance(&first));
    runtime.stop(&work.unit, None).await.unwrap();
}

#[tokio::test]
async fn starts_at_the_same_time_start_one() {
    let root = tempfile::tempdir().unwrap();
    let a = processes(root.path());
    let b = processes(root.path());
    let work = shell(1, "echo $$; exec sleep 600");
    a.create(&work).await.unwrap();
    let (a_saw, b_saw) = tokio::join!(a.start(&work), b.start(&work));
    assert!(a_saw.is_ok() || b_saw.is_ok());
    let seen = poll(&a, &work).await;
    for seen_by_one in [a_saw, b_saw].into_iter().flatten() {
        assert_eq!(instance(&seen_by_one), instance(&seen));
    }
    until("its output", || {
        (output(root.path(), &work, "stdout") == format!("{}\n", pid(&seen))).then_some(())
    })
    .await;
    a.stop(&work.unit, None).await.unwrap();
}

#[tokio::test]
async fn another_agent_finds_what_runs_and_learns_its_exit_code() {
    let root = tempfile::tempdir().unwrap();
    let work = shell(1, "trap 'exit 5' TERM; echo ready; while :; do sleep 0.01; done");
    let started = {
        let runtime = processes(root.path());
        run(&runtime, &work).await
    };
    let next = processes(root.path());
    assert_eq!(next.list(&work.unit.owner).await, Ok(vec![work.unit.clone()]));
    assert_eq!(next.inspect(&work.unit).await.as_ref(), Ok(&started));
    until("the trap", || (output(root.path(), &work, "stdout") == "ready\n").then_some(())).await;
    kill(Pid::from_raw(pid(&started)), Signal::SIGTERM).unwrap();
    assert_eq!(exit(soon("the end", next.wait(&work.unit)).await.unwrap()).code, Some(5));
    let mut other = work.unit.owner.clone();
    other.node = crate::support::name("n2");
    assert_eq!(next.list(&other).await, Ok(Vec::new()), "of another node");
}

#[tokio::test]
async fn a_killed_supervisor_ends_nothing_but_hides_the_exit_code() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "exec sleep 600");
    let started = run(&runtime, &work).await;
    kill(Pid::from_raw(parent(pid(&started))), Signal::SIGKILL).unwrap();
    until("the supervisor's end", || {
        (parent(pid(&started)) == 1 || !alive(parent(pid(&started)))).then_some(())
    })
    .await;
    assert_eq!(runtime.inspect(&work.unit).await.as_ref(), Ok(&started), "it runs on");
    kill(Pid::from_raw(pid(&started)), Signal::SIGKILL).unwrap();
    let exit = exit(soon("the end", runtime.wait(&work.unit)).await.unwrap());
    assert_eq!(
        exit,
        Exit { detail: "ended, exit code unknown: its supervisor was killed".to_owned(), ..Exit::default() }
    );
}

#[tokio::test]
async fn output_is_rotated_and_bounded() {
    let root = tempfile::tempdir().unwrap();
    let logs = LogLimits { file_bytes: 10_000, files: 3 };
    let runtime = ProcessRuntime::new(root.path().to_owned(), shim(), logs, Clock::system(), group());
    let work = shell(1, "i=0; while [ $i -lt 20000 ]; do echo line $i; i=$((i+1)); done");
    assert_eq!(outcome(&runtime, &work).await.code, Some(0));
    let dir = root.path().join("t1/main");
    let sizes = ["output.log", "output.log.1", "output.log.2"]
        .map(|file| fs::metadata(dir.join(file)).unwrap().len());
    assert!(sizes.iter().all(|size| *size <= 10_000), "{sizes:?}");
    assert!(!dir.join("output.log.3").exists());
    assert!(output(root.path(), &work, "stdout").ends_with("line 19999\n"));
}

#[tokio::test]
async fn a_directory_of_an_earlier_epoch_is_not_adopted() {
    let root = tempfile::tempdir().unwrap();
    let runtime = processes(root.path());
    let work = shell(1, "exec sleep 600");
    run(&runtime, &work).await;
    let later = Work { unit: Unit { epoch: Epoch(2), ..unit(1) }, ..work.clone() };
    assert_eq!(runtime.inspect(&later.unit).await, Ok(Observed::Absent));
    let fault = runtime.create(&later).await.unwrap_err();
    assert_eq!(fault.class, FaultClass::Transient);
    assert!(fault.message.contains("still belongs to quorate-q69g5fav-1-t1-main"), "{fault}");
    runtime.stop(&work.unit, None).await.unwrap();
    runtime.remove(&work.unit).await.unwrap();
    assert_eq!(runtime.create(&later).await, Ok(Observed::Created));
}
