//! Completion by the shell, with the names of a live cluster.

use std::net::TcpListener;
use std::process::{Command, Stdio};

use quorate_base::sync::lock;
use quorate_wire::api::{Node, Task, TaskState};

use crate::support::{Fake, group, job};

/// Requests Bash completions for a partial line.
fn asks(mut command: Command, words: &[&str]) -> (i32, Vec<String>, String) {
    let index = (words.len() - 1).to_string();
    command.arg("--").args(words).env("QUORATE_COMPLETE", "bash").env("_CLAP_COMPLETE_INDEX", index);
    let output = command.env("_CLAP_IFS", "\n").output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    let names = text(output.stdout).lines().map(str::to_owned).collect();
    (output.status.code().unwrap(), names, text(output.stderr))
}

#[tokio::test(flavor = "multi_thread")]
async fn names_come_from_the_cluster() {
    let group = group();
    let fake = Fake::start(&group).await;
    {
        let mut state = lock(&fake.state);
        let named = |namespace: &str, name: &str| quorate_wire::api::Job {
            namespace: namespace.into(),
            name: name.into(),
            ..job(1, 1)
        };
        state.jobs = vec![named("default", "web"), named("default", "worker"), named("shop", "api")];
        let task = |slot| Task {
            id: format!("t{slot}"),
            namespace: "default".into(),
            job: "web".into(),
            slot,
            state: TaskState::Running.into(),
            ..Task::default()
        };
        state.tasks = vec![task(0), task(1)];
        state.nodes = vec![Node { name: "n01".into(), ..Node::default() }];
    }
    tokio::task::spawn_blocking(move || {
        let table: &[(&[&str], &[&str])] = &[
            (&["quorate", "stop", "w"], &["web", "worker"]),
            (&["quorate", "status", "shop"], &["shop/api"]),
            (&["quorate", "exec", "we"], &["web", "web[0]", "web[1]"]),
            (&["quorate", "task", "inspect", "web[1"], &["web[1]"]),
            (&["quorate", "node", "inspect", ""], &["n01"]),
            (&["quorate", "logs", "w"], &["web", "worker", "web[0]", "web[1]"]),
            (&["quorate", "stop", "nothing"], &[]),
        ];
        for (words, expected) in table {
            let (code, names, err) = asks(fake.command(&[]), words);
            let names: Vec<&str> =
                names.iter().map(String::as_str).filter(|name| !name.starts_with('-')).collect();
            assert_eq!((code, names.as_slice(), err.as_str()), (0, *expected, ""), "{words:?}");
        }
        // A flag on the line overrides the environment.
        let mut elsewhere = fake.command(&[]);
        elsewhere.env(
            "QUORATE_MANAGERS",
            quorate_base::test_util::ReservedPort::new().unwrap().leak().to_string(),
        );
        let (_, names, _) = asks(elsewhere, &["quorate", "-m", &fake.address, "stop", "we"]);
        assert_eq!(names, ["web"]);
    })
    .await
    .unwrap();
}

#[test]
fn completion_gives_up_early_on_an_unresponsive_manager() {
    // Accepts connections but never responds.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let quorate = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.env("QUORATE_MANAGERS", &address).env("XDG_CONFIG_HOME", "/nonexistent");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        command
    };
    let mut patient = quorate().arg("ps").spawn().unwrap();
    let mut command = quorate();
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let (code, names, err) = asks(command, &["quorate", "stop", "w"]);
    assert_eq!((code, names.is_empty(), err.as_str()), (0, true, ""));
    assert!(patient.try_wait().unwrap().is_none(), "the command gave up first");
    patient.kill().unwrap();
    patient.wait().unwrap();
}
