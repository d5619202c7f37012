//! Log, exec and signal relays against a mock manager.

mod terminal;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use quorate_agent::config::{LogLimits, ProcessConfig, RuntimeConfig, Storage};
use quorate_agent::{Agent, AgentConfig};
use quorate_base::Clock;
use quorate_model::{Resources, TaskEventKind, TaskState};
use quorate_pki::Security;
use quorate_runtime::fake::FakeStore;
use quorate_wire::agent::relay_order::Order;
use quorate_wire::agent::{
    Assignment, ExecOrder, LogOrder, RelayResize, ResolveOrder, SignalOrder, relay_request, relay_response,
};

use crate::support::manager::{Conn, Manager, Relay, fake_task, process_task, texts, with_variable};
use crate::support::{group, name, shim, until};

/// A manager and an agent whose task 1 runs.
struct Fixture {
    manager: Manager,
    conn: Conn,
    store: FakeStore,
    _agent: Agent,
    _task: Option<Process>,
}

/// Kills the task's process on drop, since it outlives the agent.
struct Process(Pid);

impl Drop for Process {
    fn drop(&mut self) {
        // It may have ended before.
        let _ = killpg(self.0, Signal::SIGKILL);
    }
}

impl Fixture {
    async fn set(storage: Storage, task: Assignment) -> Self {
        let manager = Manager::start().await;
        let store = FakeStore::new();
        let process = matches!(storage, Storage::Directory(_));
        let processes = process.then(|| ProcessConfig { shim: shim(), logs: LogLimits::default() });
        let config = AgentConfig {
            secrets_dir: None,
            keep_secrets: false,
            sources: quorate_agent::config::SourcesConfig::default(),
            network: Default::default(),
            node: name("n1"),
            storage,
            labels: BTreeMap::new(),
            managers: vec![manager.address.clone()],
            security: Security::default(),
            reserved: Resources::default(),
            capacity: Some(Resources { cpu_millis: 4_000, memory_bytes: 8 << 30 }),
            max_tasks: 0,
            runtimes: RuntimeConfig {
                docker: None,
                process: processes,
                fake: Some(store.clone()),
                devices: Vec::new(),
            },
            orphan_grace: Duration::from_secs(60),
            standby_after: [Duration::ZERO, Duration::from_millis(100)],
            pressure: None,
        };
        let agent = Agent::start(config, Clock::system(), group()).await.unwrap();
        let mut conn = manager.accept_as_leader(1).await;
        conn.complete(vec![task]).await;
        let instance = conn.reaches(1, TaskState::Running).await.instance;
        let pid = || Some(Process(Pid::from_raw(instance.split(':').next()?.parse().ok()?)));
        let _task = process.then(pid).flatten();
        Self { manager, conn, store, _agent: agent, _task }
    }

    async fn fake() -> Self {
        Self::set(Storage::Memory, fake_task(1, &[])).await
    }

    async fn process(dir: &Path, script: &str) -> Self {
        Self::set(Storage::Directory(dir.to_owned()), process_task(1, script)).await
    }

    fn write(&self, text: &str, stderr: bool) {
        let unit = self.store.starts().into_keys().next().unwrap();
        self.store.write(&unit, Clock::system().now(), stderr, text);
    }

    fn crash(&self) {
        let unit = self.store.starts().into_keys().next().unwrap();
        assert!(self.store.crash(&unit, 1));
    }

    async fn relay(&self, order: Order) -> Relay {
        self.manager.relay(&self.conn, order).await
    }

    async fn logs(&self, order: LogOrder) -> Relay {
        self.relay(Order::Logs(order)).await
    }

    async fn exec(&self, command: &[&str], stdin: bool) -> Relay {
        let command = command.iter().map(|word| (*word).to_owned()).collect();
        self.relay(Order::Exec(ExecOrder { task_id: 1, command, stdin, ..ExecOrder::default() })).await
    }
}

fn of(task_id: u64) -> LogOrder {
    LogOrder { task_id, ..LogOrder::default() }
}

#[tokio::test]
async fn a_log_is_read_whole_by_its_tail_by_stream_and_on_from_any_line() {
    let fixture = Fixture::fake().await;
    for line in 0..5 {
        fixture.write(&format!("line {line}"), line % 2 == 1);
    }
    let all = fixture.logs(of(1)).await.lines().await;
    assert_eq!(texts(&all), ["started 1", "line 0", "line 1", "line 2", "line 3", "line 4"]);
    assert!(all.iter().all(|line| line.time.is_some() && !line.unfinished));
    let tail = fixture.logs(LogOrder { tail: Some(2), ..of(1) }).await.lines().await;
    assert_eq!(texts(&tail), ["line 3", "line 4"]);
    let errors = fixture.logs(LogOrder { without_stdout: true, ..of(1) }).await.lines().await;
    assert_eq!(texts(&errors), ["line 1", "line 3"]);
    for (index, line) in all.iter().enumerate() {
        let rest = fixture.logs(LogOrder { cursor: line.cursor.clone(), ..of(1) }).await.lines().await;
        assert_eq!(rest, all[index + 1..]);
    }
    let bad = fixture.logs(LogOrder { cursor: "nonsense".to_owned(), ..of(1) }).await.fault().await;
    assert_eq!(bad.reason, "ARGUMENT_INVALID");
    let previous = fixture.logs(LogOrder { previous: true, ..of(1) }).await.fault().await;
    assert_eq!(previous.reason, "LOG_NOT_FOUND");
    assert_eq!(fixture.logs(of(9)).await.fault().await.reason, "TASK_NOT_FOUND");
}

#[tokio::test]
async fn a_followed_log_goes_on_over_a_restart_and_ends_with_its_task() {
    let mut fixture = Fixture::fake().await;
    let mut relay = fixture.logs(LogOrder { follow: true, ..of(1) }).await;
    relay.line("started 1").await;
    fixture.write("between", false);
    relay.line("between").await;
    fixture.crash();
    relay.line("started 2").await;
    // Evict the previous run's exit from the event history.
    for _ in 0..12 {
        let signal = SignalOrder {
            task_id: 1,
            signal: "SIGUSR1".to_owned(),
            request_id: String::new(),
            container: String::new(),
        };
        fixture.relay(Order::Signal(signal)).await.next().await;
    }
    let run = fixture.logs(LogOrder { previous: true, ..of(1) }).await.lines().await;
    assert_eq!(texts(&run), ["started 1", "between"]);
    fixture
        .conn
        .increment(vec![crate::support::manager::desired(fake_task(1, &[]), TaskState::Shutdown)], Vec::new())
        .await;
    assert_eq!(relay.lines().await, [], "everything was sent, and nothing twice");
}

#[tokio::test]
async fn following_an_empty_tail_returns_a_cursor() {
    let fixture = Fixture::fake().await;
    let mut relay = fixture.logs(LogOrder { follow: true, tail: Some(0), ..of(1) }).await;
    let Some(relay_request::Body::Lines(reported)) = relay.next().await else { panic!("no position") };
    assert_eq!(reported.lines, []);
    drop(relay);
    // Written while nobody listens.
    fixture.write("between", false);
    let order = LogOrder { follow: true, cursor: reported.cursor.unwrap(), ..of(1) };
    fixture.logs(order).await.line("between").await;
}

#[tokio::test]
async fn a_reader_that_does_not_read_holds_up_its_relay_alone() {
    let fixture = Fixture::fake().await;
    for _ in 0..2_000 {
        fixture.write(&"x".repeat(16 * 1024), false);
    }
    let mut stalled = fixture.logs(of(1)).await;
    let quick = fixture.logs(LogOrder { tail: Some(1), ..of(1) }).await.lines().await;
    assert_eq!(quick.len(), 1);
    // Everything is there when it reads at last.
    assert_eq!(stalled.lines().await.len(), 2_001);
}

#[tokio::test]
async fn commands_are_run_with_input_and_end_with_their_caller() {
    let fixture = Fixture::fake().await;
    assert_eq!(fixture.exec(&["exit", "7"], false).await.outcome().await, (String::new(), String::new(), 7));
    let missing = fixture.exec(&["missing"], false).await.outcome().await;
    assert_eq!(missing, (String::new(), "cannot run missing: no such program\n".to_owned(), 127));
    let mut echo = fixture.exec(&["cat"], true).await;
    echo.say(relay_response::Body::Stdin("hello".into())).await;
    echo.say(relay_response::Body::Resize(RelayResize { rows: 3, columns: 4 })).await;
    echo.say(relay_response::Body::StdinClosed(true)).await;
    assert_eq!(echo.outcome().await, ("cat\nhello".to_owned(), "3x4\n".to_owned(), 0));
    let mut killed = fixture.exec(&["cat"], true).await;
    killed.say(relay_response::Body::Signal("SIGINT".to_owned())).await;
    assert_eq!(killed.outcome().await.2, 130);
    let mut left = fixture.exec(&["cat"], true).await;
    assert!(matches!(left.next().await, Some(relay_request::Body::Started(_))));
    let mut follower = fixture.logs(LogOrder { follow: true, ..of(1) }).await;
    drop(left);
    follower.line("command ended by hangup").await;
}

#[tokio::test]
async fn a_new_leader_closes_old_relays_and_frees_their_permits() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::process(dir.path(), "echo ready; exec sleep 600").await;
    let mut old = Vec::new();
    // Use up all log permits.
    for _ in 0..48 {
        let mut relay = fixture.logs(LogOrder { follow: true, ..of(1) }).await;
        relay.line("ready").await;
        old.push(relay);
    }
    let mut command = fixture.exec(&["sh", "-c", "echo $$; exec sleep 600"], true).await;
    let pid = command.pid().await;
    // Fill the pipe and queues, so that the agent stops reading from the old leader.
    for _ in 0..60 {
        command.say(relay_response::Body::Stdin(vec![b'x'; 16 << 10].into())).await;
    }
    // The old leader is frozen: none of its relays is read or ended by it.
    let Fixture { manager, conn, store, _agent, _task } = fixture;
    drop(conn);
    let mut conn = manager.accept_as_leader(2).await;
    conn.complete(vec![process_task(1, "echo ready; exec sleep 600")]).await;
    let fixture = Fixture { manager, conn, store, _agent, _task };
    until("the command's end", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(())).await;
    let lines = fixture.logs(of(1)).await.lines().await;
    assert_eq!(texts(&lines), ["ready"]);
    assert_eq!(command.fault().await.message, "the leader changed: try again");
    assert_eq!(old[0].fault().await.reason, "AGENT_UNREACHABLE");
}

#[tokio::test]
async fn a_signal_is_sent_once_and_recorded() {
    let mut fixture = Fixture::fake().await;
    let order = |signal: &str| {
        Order::Signal(SignalOrder {
            task_id: 1,
            signal: signal.to_owned(),
            request_id: "q1".to_owned(),
            container: String::new(),
        })
    };
    assert_eq!(fixture.relay(order("SIGNONE")).await.fault().await.reason, "ARGUMENT_INVALID");
    for _ in 0..2 {
        assert!(matches!(
            fixture.relay(order("SIGHUP")).await.next().await,
            Some(relay_request::Body::Done(_))
        ));
    }
    let unit = fixture.store.starts().into_keys().next().unwrap();
    assert_eq!(fixture.store.signals(&unit).len(), 1);
    let kind = u32::from(TaskEventKind::Signaled as u16);
    fixture.conn.status(1, |status| status.events.iter().any(|event| event.kind == kind)).await;
    let resolve = Order::Resolve(ResolveOrder { image: "busybox:1".to_owned(), ..ResolveOrder::default() });
    let response = fixture.relay(resolve).await.next().await;
    assert!(matches!(response, Some(relay_request::Body::Image(image)) if image.digest.is_empty()));

    // A retry succeeds even if the task has ended since.
    let stopped = crate::support::manager::desired(fake_task(1, &[]), TaskState::Shutdown);
    fixture.conn.increment(vec![stopped], Vec::new()).await;
    fixture.conn.status(1, |status| status.state == u32::from(TaskState::Shutdown.number())).await;
    let again = fixture.relay(order("SIGHUP")).await.next().await;
    assert!(matches!(again, Some(relay_request::Body::Done(_))), "{again:?}");
    let other = SignalOrder {
        task_id: 1,
        signal: "SIGHUP".to_owned(),
        request_id: "q2".to_owned(),
        container: String::new(),
    };
    assert_eq!(fixture.relay(Order::Signal(other)).await.fault().await.reason, "TASK_NOT_RUNNING");
}

#[tokio::test]
async fn relays_are_bounded_with_room_reserved_for_exec() {
    let fixture = Fixture::fake().await;
    let mut open = Vec::new();
    for _ in 0..48 {
        let mut relay = fixture.logs(LogOrder { follow: true, ..of(1) }).await;
        relay.line("started 1").await;
        open.push(relay);
    }
    assert_eq!(fixture.logs(of(1)).await.fault().await.reason, "OVERLOADED");
    assert_eq!(fixture.exec(&["exit", "7"], false).await.outcome().await.2, 7);
    for _ in 0..16 {
        let mut command = fixture.exec(&["cat"], true).await;
        assert!(matches!(command.next().await, Some(relay_request::Body::Started(_))));
        open.push(command);
    }
    assert_eq!(fixture.exec(&["exit", "7"], false).await.fault().await.reason, "OVERLOADED");
}

#[tokio::test]
async fn a_log_keeps_its_permit_until_drained() {
    let fixture = Fixture::fake().await;
    let mut read = Vec::new();
    for _ in 0..48 {
        let mut relay = fixture.logs(of(1)).await;
        while !matches!(relay.next().await, Some(relay_request::Body::Done(_))) {}
        read.push(relay);
    }
    assert_eq!(fixture.logs(of(1)).await.fault().await.reason, "OVERLOADED", "nobody has hung up");
    assert_eq!(fixture.exec(&["exit", "7"], false).await.outcome().await.2, 7);
    drop(read);
    while !matches!(fixture.logs(of(1)).await.next().await, Some(relay_request::Body::Lines(_))) {}
}

#[tokio::test]
async fn process_logs_separate_streams_and_resume_from_a_cursor() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::process(dir.path(), "echo one; echo two >&2; printf three; exec sleep 600").await;
    let mut relay = fixture.logs(LogOrder { follow: true, ..of(1) }).await;
    relay.line("two").await;
    let lines = fixture.logs(of(1)).await.lines().await;
    let mut reported: Vec<_> = lines.iter().map(|line| (line.stderr, line.data.to_vec())).collect();
    reported.sort();
    assert_eq!(reported, [(false, b"one".to_vec()), (true, b"two".to_vec())]);
    assert!(lines.iter().all(|line| line.time.unwrap().seconds > 1_500_000_000));
    let rest = fixture.logs(LogOrder { cursor: lines[0].cursor.clone(), ..of(1) }).await.lines().await;
    assert_eq!(rest, lines[1..]);
}

#[tokio::test]
async fn exec_inherits_the_task_context_and_ends_on_disconnect() {
    let dir = tempfile::tempdir().unwrap();
    let fixture =
        Fixture::process(dir.path(), "trap 'echo usr1' USR1; echo ready; while :; do sleep 0.05; done").await;
    let mut log = fixture.logs(LogOrder { follow: true, ..of(1) }).await;
    log.line("ready").await;
    let shell = |script: &'static str| ["sh", "-c", script];
    let out = fixture.exec(&shell("pwd; echo err >&2; exit 3"), false).await.outcome().await;
    assert_eq!((out.0.trim_end().ends_with("tasks/t1/main/work"), out.1.as_str(), out.2), (true, "err\n", 3));
    let mut cat = fixture.exec(&["cat"], true).await;
    cat.say(relay_response::Body::Stdin("some input".into())).await;
    cat.say(relay_response::Body::StdinClosed(true)).await;
    assert_eq!(cat.outcome().await, ("some input".to_owned(), String::new(), 0));
    assert_eq!(fixture.exec(&shell("kill -9 $$"), false).await.outcome().await.2, 137);
    let nothing = fixture.exec(&[], false).await.fault().await;
    assert_eq!((nothing.reason.as_str(), nothing.message.as_str()), ("EXEC_FAILED", "the command is empty"));
    let missing = fixture.exec(&["/no/program"], false).await.outcome().await;
    let text = "cannot run /no/program: No such file or directory\n";
    assert_eq!(missing, (String::new(), text.to_owned(), 127));
    let denied = fixture.exec(&["/etc/passwd"], false).await.outcome().await;
    assert_eq!((denied.1.as_str(), denied.2), ("cannot run /etc/passwd: Permission denied\n", 126));
    for (user, workdir, why) in [
        ("no-such-user", "", "no user \"no-such-user\" on this node"),
        ("", "/no/place", "working directory /no/place: No such file or directory"),
    ] {
        let user = user.to_owned();
        let workdir = workdir.to_owned();
        let command = vec!["true".to_owned()];
        let order = ExecOrder { task_id: 1, command, user, workdir, ..ExecOrder::default() };
        let received = fixture.relay(Order::Exec(order)).await.outcome().await;
        assert_eq!(received, (String::new(), format!("cannot run true: {why}\n"), 126));
    }
    let mut left = fixture.exec(&shell("echo $$; exec sleep 600"), false).await;
    let pid = left.pid().await;
    drop(left);
    until("the command's end", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(())).await;
    let signal = SignalOrder {
        task_id: 1,
        signal: "SIGUSR1".to_owned(),
        request_id: String::new(),
        container: String::new(),
    };
    let done = fixture.relay(Order::Signal(signal)).await.next().await;
    assert!(matches!(done, Some(relay_request::Body::Done(_))), "{done:?}");
    log.line("usr1").await;
}

#[tokio::test]
async fn input_that_arrives_after_the_exit_does_not_cost_the_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = Fixture::process(dir.path(), "exec sleep 600").await;
    // The detached writer leaves unread output, which keeps the relay open after the exit.
    let script = "echo $$; setsid sh -c 'touch detached; exec yes >&2' & \
                  until [ -e detached ]; do sleep 0.01; done; exit 3";
    let mut command = fixture.exec(&["sh", "-c", script], true).await;
    let pid = command.pid().await;
    until("the command's end", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(())).await;
    command.say(relay_response::Body::Stdin("unread".into())).await;
    command.say(relay_response::Body::StdinClosed(true)).await;
    assert_eq!(command.outcome().await.2, 3);
}

#[tokio::test]
async fn a_process_and_its_execs_see_expanded_variables() {
    let dir = tempfile::tempdir().unwrap();
    let task = process_task(1, "echo ${task.id} ${VALUE}; exec sleep 600");
    let task = with_variable(task, "${job.namespace}/${job.name}[${task.slot}]@${node.name} $$");
    let fixture = Fixture::set(Storage::Directory(dir.path().to_owned()), task).await;
    fixture.logs(LogOrder { follow: true, ..of(1) }).await.line("t1 default/web[0]@n1 $").await;
    assert_eq!(fixture.exec(&["printenv", "VALUE"], false).await.outcome().await.0, "default/web[0]@n1 $\n");
}
