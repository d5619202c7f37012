//! Logs of containers, commands in them, and signals.

use nix::sys::signal::Signal;
use quorate_agent::config::LogLimits;
use quorate_model::options::OneOffOptions;
use quorate_runtime::streams::{Attach, Exec, ExecInput, ExecOutput, LogItem, LogLine, LogRead};
use quorate_wire::agent::ExecOrder;
use quorate_wire::status::{ApiError, Reason};
use tokio::sync::mpsc;

use super::*;

/// Collects a log, until the container exits if following.
pub(super) async fn read(
    runtime: &DockerRuntime,
    work: &Work,
    read: LogRead,
) -> Result<Vec<LogItem>, ApiError> {
    let (sink, mut items) = mpsc::channel(16);
    let reading = async {
        let read = runtime.logs(&work.unit, &read, &sink).await;
        drop(sink);
        read
    };
    let gathering = async {
        let mut all = Vec::new();
        while let Some(item) = items.recv().await {
            all.push(item);
        }
        all
    };
    let (read, all) = soon("the log", async { tokio::join!(reading, gathering) }).await;
    read.map(|()| all)
}

pub(super) async fn lines(runtime: &DockerRuntime, work: &Work, from: LogRead) -> Vec<LogLine> {
    let items = read(runtime, work, from).await.unwrap();
    let line = |item| match item {
        LogItem::Line(line) => line,
        LogItem::Notice(text) => panic!("a line was expected, not {text:?}"),
    };
    items.into_iter().map(line).collect()
}

pub(super) fn after(line: &LogLine) -> LogRead {
    LogRead { cursor: line.cursor.clone(), ..LogRead::default() }
}

pub(super) fn text(line: &LogLine) -> String {
    String::from_utf8(line.data.to_vec()).unwrap()
}

#[tokio::test]
async fn logs_separate_streams_and_resume_across_restarts() {
    let cluster = Cluster::new();
    let runtime = engine();
    let work = cluster.shell(1, "echo one; usleep 50000; echo two >&2; usleep 50000; printf three");
    let absent = read(&runtime, &work, LogRead::default()).await.unwrap_err();
    assert_eq!(absent.reason, Reason::LogNotFound);
    run(&runtime, &work).await;
    // Following ends with the container. The engine may close the stream before the last output.
    let followed = lines(&runtime, &work, LogRead { follow: true, ..LogRead::default() }).await;
    exit(soon("the end", runtime.wait(&work.unit)).await.unwrap());
    let all = lines(&runtime, &work, LogRead::default()).await;
    assert!(followed.len() >= 2 && all.starts_with(&followed), "{followed:?}");
    let reported: Vec<_> = all.iter().map(|line| (line.stderr, text(line), line.unfinished)).collect();
    let line = |stderr, text: &str, unfinished| (stderr, text.to_owned(), unfinished);
    assert_eq!(reported, [line(false, "one", false), line(true, "two", false), line(false, "three", true)]);
    for (index, line) in all.iter().enumerate() {
        assert_eq!(lines(&runtime, &work, after(line)).await, all[index + 1..]);
        let followed = LogRead { follow: true, ..after(line) };
        assert_eq!(lines(&runtime, &work, followed).await, all[index + 1..]);
    }
    let later = LogRead { since: all[2].time.0 + 1_000, ..LogRead::default() };
    assert_eq!(lines(&runtime, &work, later).await, []);
    let bad = LogRead { cursor: "nonsense".to_owned(), ..LogRead::default() };
    assert_eq!(read(&runtime, &work, bad).await.unwrap_err().reason, Reason::ArgumentInvalid);
    // After an in-place restart, the earlier run is kept and not repeated.
    runtime.start(&work).await.unwrap();
    exit(soon("the end", runtime.wait(&work.unit)).await.unwrap());
    let second = lines(&runtime, &work, after(&all[2])).await;
    assert_eq!(second.iter().map(text).collect::<Vec<_>>(), ["one", "two", "three"]);
    assert_eq!(lines(&runtime, &work, LogRead::default()).await, [all, second].concat());
}

#[tokio::test]
async fn a_follower_whose_place_was_rotated_away_gets_what_is_new_at_once() {
    let cluster = Cluster::new();
    let logs = LogLimits { file_bytes: 200_000, files: 2 };
    let runtime = DockerRuntime::new(DockerConfig { logs, ..DockerConfig::default() }, Clock::system());
    let work = cluster.shell(
        1,
        "long=$(printf %0500d 0); i=0; trap 'while [ $i -lt 3000 ]; do i=$((i+1)); echo $long; done; echo last' USR1
         while [ $i -lt 1000 ]; do i=$((i+1)); echo $i; done; while :; do sleep 0.1; done",
    );
    run(&runtime, &work).await;
    let first = soon("the first lines", async {
        loop {
            let first = lines(&runtime, &work, LogRead::default()).await;
            if first.len() == 1_000 {
                return first;
            }
        }
    })
    .await;
    runtime.signal(&work.unit, Signal::SIGUSR1).await.unwrap();
    let whole = LogRead { follow: true, ..LogRead::default() };
    let resumed = LogRead { follow: true, ..after(&first[999]) };
    // Fewer entries remain than the cursor counts, and the container writes no more.
    for (from, notice) in [(whole, false), (resumed, true)] {
        let (sink, mut items) = mpsc::channel(16);
        let reading = runtime.logs(&work.unit, &from, &sink);
        let waiting = async {
            let mut reported = false;
            loop {
                match items.recv().await.unwrap() {
                    LogItem::Notice(text) => reported |= text == "older lines were rotated away",
                    LogItem::Line(line) if text(&line) == "last" => return reported,
                    LogItem::Line(_) => {}
                }
            }
        };
        let reported = tokio::select! {
            read = reading => panic!("it is followed: {read:?}"),
            reported = soon("the last line", waiting) => reported,
        };
        // The first reader may also get the notice, if a file is rotated away during the read.
        assert!(reported || !notice);
    }
}

/// A command, driven by the test.
pub(super) struct Caller {
    say: mpsc::Sender<ExecInput>,
    received: mpsc::Receiver<ExecOutput>,
}

impl Caller {
    async fn say(&self, input: ExecInput) {
        self.say.send(input).await.unwrap();
    }

    async fn types(&self, text: &'static str) {
        self.say(ExecInput::Stdin(text.into())).await;
    }

    /// Reads until standard output contains `text`.
    async fn expect_output(&mut self, text: &str) {
        let mut heard = String::new();
        while !heard.contains(text) {
            match soon(text, self.received.recv()).await.unwrap() {
                ExecOutput::Stdout(bytes) => heard.push_str(std::str::from_utf8(&bytes).unwrap()),
                ExecOutput::Started => {}
                ExecOutput::Stderr(bytes) => panic!("{bytes:?}"),
            }
        }
    }

    /// The rest: standard output and standard error.
    pub(super) async fn rest(mut self) -> (String, String) {
        let mut stdout = String::new();
        let mut stderr = String::new();
        while let Some(received) = self.received.recv().await {
            match received {
                ExecOutput::Started => {}
                ExecOutput::Stdout(bytes) => stdout.push_str(std::str::from_utf8(&bytes).unwrap()),
                ExecOutput::Stderr(bytes) => stderr.push_str(std::str::from_utf8(&bytes).unwrap()),
            }
        }
        (stdout, stderr)
    }
}

pub(super) fn order(command: &[&str]) -> ExecOrder {
    let command = command.iter().map(|word| (*word).to_owned()).collect();
    ExecOrder { command, stdin: true, ..ExecOrder::default() }
}

pub(super) fn tty(command: &[&str]) -> ExecOrder {
    ExecOrder { tty: true, rows: 31, columns: 97, ..order(command) }
}

/// Runs a command concurrently with `talk` and returns both results.
pub(super) async fn exec<T>(
    runtime: &DockerRuntime,
    work: &Work,
    order: ExecOrder,
    talk: impl AsyncFnOnce(Caller) -> T,
) -> (Result<i32, ApiError>, T) {
    let (say, input) = mpsc::channel(4);
    let (output, received) = mpsc::channel(4);
    let running = runtime.exec(Exec { unit: &work.unit, spec: &work.spec, order, input, output });
    soon("the command", async { tokio::join!(running, talk(Caller { say, received })) }).await
}

#[tokio::test]
async fn a_command_has_its_input_output_and_exit_code() {
    let cluster = Cluster::new();
    let runtime = engine();
    let work = cluster.shell(1, "exec sleep 600");
    let idle = exec(&runtime, &work, order(&["true"]), Caller::rest).await.0;
    assert_eq!(idle.unwrap_err().reason, Reason::TaskNotRunning);
    run(&runtime, &work).await;
    let shell = |script: &'static str| order(&["sh", "-c", script]);
    let mut with = shell("echo $A; pwd; echo err >&2; exit 3");
    with.env = [("A".to_owned(), "b c".to_owned())].into();
    with.workdir = "/tmp".to_owned();
    let (code, (stdout, stderr)) = exec(&runtime, &work, with, Caller::rest).await;
    assert_eq!((code.unwrap(), stdout.as_str(), stderr.as_str()), (3, "b c\n/tmp\n", "err\n"));
    let (code, (stdout, _)) = exec(&runtime, &work, order(&["cat"]), async |caller: Caller| {
        caller.types("some input").await;
        caller.say(ExecInput::StdinClosed).await;
        caller.rest().await
    })
    .await;
    assert_eq!((code.unwrap(), stdout.as_str()), (0, "some input"));
    for (command, code, reason) in [
        ("/no/program", 127, "\"/no/program\": stat /no/program: no such file or directory"),
        ("no-program", 127, "\"no-program\": executable file not found in $PATH"),
        ("/etc/passwd", 126, "\"/etc/passwd\": permission denied"),
    ] {
        let received = format!("cannot run {command}: {reason}\n");
        let plain = exec(&runtime, &work, order(&[command]), Caller::rest).await;
        assert_eq!((plain.0.unwrap(), plain.1), (code, (String::new(), received.clone())));
        let in_terminal = exec(&runtime, &work, tty(&[command]), Caller::rest).await;
        assert_eq!((in_terminal.0.unwrap(), in_terminal.1), (code, (String::new(), received)));
    }
    let mut nobody = shell("true");
    nobody.user = "no-such-user".to_owned();
    let (code, (_, stderr)) = exec(&runtime, &work, nobody, Caller::rest).await;
    let why = "unable to find user no-such-user: no matching entries in passwd file";
    assert_eq!((code.unwrap(), stderr), (126, format!("cannot run sh: {why}\n")));
}

#[tokio::test]
async fn a_command_in_a_terminal_has_its_size_and_its_keys() {
    let cluster = Cluster::new();
    let runtime = engine();
    let work = cluster.shell(1, "exec sleep 600");
    run(&runtime, &work).await;
    let script = "tty; until [ \"$(stty size)\" = '50 132' ]; do sleep 0.1; done; stty size; exit 4";
    let (code, (stdout, _)) =
        exec(&runtime, &work, tty(&["sh", "-c", script]), async |mut caller: Caller| {
            caller.expect_output("/dev/pts/").await;
            caller.say(ExecInput::Resize(50, 132)).await;
            caller.rest().await
        })
        .await;
    assert_eq!(code.unwrap(), 4);
    assert!(stdout.ends_with("50 132\r\n"), "{stdout}");
    let (code, ()) = exec(&runtime, &work, tty(&["sh", "-c", "echo up; sleep 600"]), async |mut caller| {
        caller.expect_output("up").await;
        caller.types("\u{3}").await;
        caller.rest().await;
    })
    .await;
    assert_eq!(code.unwrap(), 130, "Ctrl-C");
}

#[tokio::test]
async fn signals_reach_a_command_and_all_of_it_ends_with_its_caller() {
    let cluster = Cluster::new();
    let runtime = engine();
    let work = cluster.shell(1, "exec sleep 600");
    run(&runtime, &work).await;
    let script = "trap 'exit 9' INT; echo ready; while :; do sleep 0.1; done";
    let (code, ()) = exec(&runtime, &work, order(&["sh", "-c", script]), async |mut caller| {
        caller.expect_output("ready").await;
        caller.say(ExecInput::Signal(Signal::SIGINT)).await;
        caller.rest().await;
    })
    .await;
    assert_eq!(code.unwrap(), 9);
    // A disconnect also terminates descendants, even while input is blocked.
    let script = "sleep 501 & echo ready; sleep 502";
    let flood = ExecInput::Stdin(vec![b'x'; 1 << 20].into());
    let (code, ()) = exec(&runtime, &work, order(&["sh", "-c", script]), async |mut caller| {
        caller.expect_output("ready").await;
        for _ in 0..4 {
            caller.say(flood.clone()).await;
        }
    })
    .await;
    assert_eq!(code.unwrap(), 129, "hung up");
    let running = docker(&["top", &work.unit.to_string()]);
    assert!(running.contains("sleep 600") && !running.contains("sleep 50"), "{running}");
    // A command that ignores SIGHUP is killed.
    let script = "trap '' HUP; echo ready; sleep 503";
    let (code, ()) = exec(&runtime, &work, order(&["sh", "-c", script]), async |mut caller| {
        caller.expect_output("ready").await;
    })
    .await;
    assert_eq!(code.unwrap(), 137, "killed");
}

#[tokio::test]
async fn a_signal_reaches_the_main_process() {
    let cluster = Cluster::new();
    let runtime = engine();
    let work = cluster.shell(1, "trap 'exit 8' USR1; echo ready; while :; do sleep 0.05; done");
    let idle = runtime.signal(&work.unit, Signal::SIGUSR1).await.unwrap_err();
    assert_eq!(idle.reason, Reason::TaskNotRunning);
    run(&runtime, &work).await;
    ready(&work).await;
    runtime.signal(&work.unit, Signal::SIGUSR1).await.unwrap();
    assert_eq!(exit(soon("the end", runtime.wait(&work.unit)).await.unwrap()).code, Some(8));
    let ended = runtime.signal(&work.unit, Signal::SIGUSR1).await.unwrap_err();
    assert_eq!(ended.reason, Reason::TaskNotRunning);
}

#[tokio::test]
async fn exec_delivers_every_byte_to_a_slow_reader() {
    let cluster = Cluster::new();
    let runtime = engine();
    let work = cluster.shell(1, "exec sleep 600");
    run(&runtime, &work).await;
    // Around the amount that the engine buffers.
    let sizes: Vec<usize> = (10..18).map(|step| step * 100_000).collect();
    let reads =
        sizes.iter().map(|size| crate::process::slow_exec::bytes_for_a_slow_reader(&runtime, &work, *size));
    assert_eq!(futures::future::join_all(reads).await, sizes);
}

#[tokio::test]
async fn an_attached_container_has_its_first_output_and_the_end_of_its_input() {
    let cluster = Cluster::new();
    let runtime = engine();
    let mut work = cluster.shell(1, "printf first; cat; echo last >&2");
    work.spec.options.engine.get_or_insert_default().stdin_open = true;
    work.options.one_off = Some(OneOffOptions { attach: true, ..OneOffOptions::default() });
    runtime.pull(&work).await.unwrap();
    runtime.create(&work).await.unwrap();

    let (say, input) = mpsc::channel(4);
    let (output, mut received) = mpsc::channel(4);
    let talk = async {
        assert_eq!(received.recv().await, Some(ExecOutput::Started));
        runtime.start(&work).await.unwrap();
        let caller = Caller { say, received };
        caller.types(" typed").await;
        caller.say(ExecInput::StdinClosed).await;
        caller.rest().await
    };
    let attached = runtime.attach(Attach { work: &work, input, output });
    let (attached, (stdout, stderr)) = soon("the command", async { tokio::join!(attached, talk) }).await;
    assert_eq!((attached, stdout.as_str(), stderr.as_str()), (Ok(()), "first typed", "last\n"));
}

#[tokio::test]
async fn a_containers_loopback_port_is_reached_and_never_the_nodes_as_root() {
    let cluster = Cluster::new();
    let runtime = engine();
    let on_node = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let node_port = on_node.local_addr().unwrap().port();
    let work = cluster.shell(1, "httpd -p 127.0.0.1:80 -h /www; exec sleep 600");
    run(&runtime, &work).await;
    let listening = async {
        loop {
            if let Ok(socket) = runtime.dial(&work.unit, 80).await {
                return socket;
            }
        }
    };
    let mut socket = soon("the server", listening).await;
    socket.write_all(b"GET / HTTP/1.0\r\n\r\n").await.unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    assert!(response.ends_with("quorate\n"), "{response}");
    let refused = runtime.dial(&work.unit, node_port).await.unwrap_err();
    assert!(refused.message.ends_with("nothing listens there"), "{refused}");

    let mut shared = cluster.shell(2, "exec sleep 600");
    shared.options.network.get_or_insert_default().mode = "host".to_owned();
    run(&runtime, &shared).await;
    let refused = runtime.dial(&shared.unit, node_port).await.unwrap_err();
    assert!(refused.message.ends_with("shares the network of its node"), "{refused}");
}
