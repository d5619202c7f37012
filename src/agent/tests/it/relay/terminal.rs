//! Terminal exec in process tasks.

use std::path::Path;

use quorate_wire::agent::relay_order::Order;
use quorate_wire::agent::{ExecOrder, RelayResize, relay_request, relay_response};

use super::Fixture;
use crate::support::manager::Relay;
use crate::support::until;

async fn fixture(dir: &Path) -> Fixture {
    Fixture::process(dir, "exec sleep 600").await
}

async fn terminal(fixture: &Fixture, command: &[&str], size: (u32, u32)) -> Relay {
    let command = command.iter().map(|word| (*word).to_owned()).collect();
    let (rows, columns) = size;
    let order =
        ExecOrder { task_id: 1, command, tty: true, stdin: true, rows, columns, ..ExecOrder::default() };
    fixture.relay(Order::Exec(order)).await
}

async fn types(relay: &Relay, text: &'static str) {
    relay.say(relay_response::Body::Stdin(text.into())).await;
}

/// Reads until the output contains `text` and returns it.
async fn shows(relay: &mut Relay, text: &str) -> String {
    let mut screen = String::new();
    while !screen.contains(text) {
        match relay.next().await {
            Some(relay_request::Body::Stdout(bytes)) => screen.push_str(&String::from_utf8_lossy(&bytes)),
            Some(relay_request::Body::Started(_)) => {}
            other => panic!("{text:?} was expected after {screen:?}, not {other:?}"),
        }
    }
    screen
}

#[tokio::test]
async fn a_terminal_has_the_callers_size_and_can_be_resized() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = fixture(dir.path()).await;
    let script = "tty; stty size; echo $TERM; test -t 0 -a -t 1 -a -t 2 && echo all three; exit 3";
    let (shown, errors, code) = terminal(&fixture, &["sh", "-c", script], (31, 97)).await.outcome().await;
    assert!(shown.starts_with("/dev/pts/"), "{shown}");
    assert!(shown.ends_with("\r\n31 97\r\nxterm\r\nall three\r\n"), "{shown}");
    assert_eq!((errors.as_str(), code), ("", 3));
    let script = "trap 'stty size; exit 0' WINCH; echo ready; while :; do sleep 0.02; done";
    let mut relay = terminal(&fixture, &["sh", "-c", script], (24, 80)).await;
    shows(&mut relay, "ready").await;
    relay.say(relay_response::Body::Resize(RelayResize { rows: 50, columns: 132 })).await;
    assert_eq!(relay.outcome().await, ("50 132\r\n".to_owned(), String::new(), 0));
}

#[tokio::test]
async fn keys_reach_the_command_interrupts_and_the_end_of_input_too() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = fixture(dir.path()).await;
    let mut relay = terminal(&fixture, &["sh", "-c", "echo ready; exec sleep 600"], (24, 80)).await;
    shows(&mut relay, "ready").await;
    types(&relay, "\u{3}").await;
    assert_eq!(relay.outcome().await.2, 130, "Ctrl-C");
    for end in [relay_response::Body::Stdin("\u{4}".into()), relay_response::Body::StdinClosed(true)] {
        let mut relay = terminal(&fixture, &["cat"], (24, 80)).await;
        types(&relay, "hello\n").await;
        // Once as the terminal's echo, once by the command.
        shows(&mut relay, "hello\r\nhello\r\n").await;
        relay.say(end).await;
        assert_eq!(relay.outcome().await.2, 0, "Ctrl-D");
    }
}

#[tokio::test]
async fn a_shell_controls_its_jobs_and_ends_with_its_caller() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = fixture(dir.path()).await;
    let mut relay = terminal(&fixture, &["env", "PS1=what> ", "sh", "-i"], (24, 80)).await;
    // Ctrl-C ends the foreground job, not the shell. Wait for the job's own output, or the shell could receive the
    // key first.
    types(&relay, "sh -c 'echo a$0; exec sleep 600' b\n").await;
    shows(&mut relay, "ab\r\n").await;
    types(&relay, "\u{3}").await;
    // Input sent before the next prompt may be discarded.
    shows(&mut relay, "what> ").await;
    types(&relay, "echo pid=$$.\n").await;
    let mut screen = String::new();
    let pid = loop {
        screen.push_str(&shows(&mut relay, ".").await);
        let reported = screen.split("pid=").skip(1).filter_map(|rest| rest.split_once('.'));
        if let Some(pid) = reported.filter_map(|(pid, _)| pid.parse::<u32>().ok()).next() {
            break pid;
        }
    };
    drop(relay);
    until("the shell's end", || (!Path::new(&format!("/proc/{pid}")).exists()).then_some(())).await;
}

#[tokio::test]
async fn what_cannot_run_in_a_terminal_says_so_there() {
    let dir = tempfile::tempdir().unwrap();
    let fixture = fixture(dir.path()).await;
    let missing = terminal(&fixture, &["no-such-program"], (24, 80)).await.outcome().await;
    let text = "cannot run no-such-program: No such file or directory\r\n";
    assert_eq!(missing, (text.to_owned(), String::new(), 127));
    assert_eq!(terminal(&fixture, &["/etc/passwd"], (24, 80)).await.outcome().await.2, 126);
}
