//! Terminal-only behavior: colors, fitted tables and redrawing.

use std::process::{Command, Stdio};

use quorate_base::sync::lock;
use quorate_wire::api::*;
use quorate_wire::status::{ApiError, Reason};

use crate::support::terminal::Terminal;
use crate::support::{Fake, WRITTEN, group, job};

/// Arguments, environment, and whether color is expected on a terminal and in a pipe.
type Case<'a> = (&'a [&'a str], &'a [(&'a str, &'a str)], bool, bool);

/// A fake with a job that runs and one that failed.
async fn fake(group: &quorate_base::TaskGroup) -> Fake {
    let fake = Fake::start(group).await;
    let failed = Job { name: "thumbs".into(), status: JobStatus::Failed.into(), ..job(0, 1) };
    lock(&fake.state).jobs = vec![job(2, 2), failed];
    fake
}

/// Builds a command without color-related variables.
fn plain(fake: &Fake, args: &[&str], environment: &[(&str, &str)]) -> Command {
    let mut command = fake.command(args);
    command.env_remove("NO_COLOR").env("TERM", "xterm").envs(environment.iter().copied());
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn colors_are_for_terminals_that_want_them() {
    let group = group();
    let fake = fake(&group).await;
    tokio::task::spawn_blocking(move || {
        let always: &[&str] = &["job", "ls", "--color", "always"];
        let never: &[&str] = &["job", "ls", "--color", "never"];
        let auto: &[&str] = &["job", "ls"];
        let table: &[Case<'_>] = &[
            (auto, &[], true, false),
            (auto, &[("NO_COLOR", "1")], false, false),
            (auto, &[("NO_COLOR", "")], true, false),
            (auto, &[("TERM", "dumb")], false, false),
            (always, &[("NO_COLOR", "1")], true, true),
            (always, &[("TERM", "dumb")], true, true),
            (never, &[], false, false),
        ];
        for (args, around, at_terminal, piped) in table {
            let (code, shown) = Terminal::start(plain(&fake, args, around), 120).end();
            assert_eq!((code, shown.contains("\x1b[31mfailed")), (0, *at_terminal), "{around:?}: {shown}");
            let output = plain(&fake, args, around).output().unwrap();
            let shown = String::from_utf8(output.stdout).unwrap();
            assert_eq!(shown.contains('\x1b'), *piped, "{args:?} {around:?}: {shown}");
            assert!(shown.contains("failed"), "{shown}");
        }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_are_colored_by_where_they_go() {
    let group = group();
    let fake = fake(&group).await;
    tokio::task::spawn_blocking(move || {
        let asked: &[&str] = &["node", "inspect", "n9"];
        let (code, shown) = Terminal::start(plain(&fake, asked, &[]), 80).end();
        assert!(code == 6 && shown.starts_with("\x1b[1;31merror:\x1b[0m there is no node n9"), "{shown}");
        let output = plain(&fake, asked, &[]).stderr(Stdio::piped()).output().unwrap();
        assert!(output.stderr.starts_with(b"error: there is no node n9"));
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_stay_within_the_width_of_a_terminal() {
    let group = group();
    let fake = fake(&group).await;
    {
        let mut state = lock(&fake.state);
        let reason = "its agent was not heard for longer than its lease of five seconds".to_owned();
        state.nodes = vec![Node { name: "n01".into(), reason: reason.clone(), ..Node::default() }];
        state.tasks = vec![Task { id: "t1".into(), job: "web".into(), reason, ..Task::default() }];
        state.status.managers = ["m1", "m2"]
            .map(|name| Manager { name: name.into(), role: ManagerRole::Voter.into(), ..Manager::default() })
            .into();
    }
    tokio::task::spawn_blocking(move || {
        for list in [&["node", "ls"][..], &["ps"], &["job", "ls"], &["cluster", "status"], &["status"]] {
            for columns in [60, 80, 120] {
                let command = plain(&fake, &[list, &["--color", "never"]].concat(), &[]);
                let (_, shown) = Terminal::start(command, columns).end();
                for line in shown.lines().filter(|line| !line.contains("error:") && !line.contains("hint:")) {
                    let width = line.chars().count();
                    assert!(width <= columns.into(), "{list:?}: {width} of {columns}: {line}");
                }
                assert!(shown.lines().count() > 1, "{list:?}: {shown}");
            }
        }
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn progress_is_redrawn_on_a_terminal() {
    let group = group();
    let fake = fake(&group).await;
    fake.respond_with([Ok((WRITTEN, job(1, 2))), Ok((WRITTEN, job(1, 2))), Ok((WRITTEN + 1, job(2, 2)))]);
    tokio::task::spawn_blocking(move || {
        let (code, shown) = Terminal::start(plain(&fake, &["job", "wait", "web"], &[]), 80).end();
        assert_eq!(code, 0, "{shown}");
        // The cursor moves up to overwrite the line.
        assert!(shown.contains("\x1b[1A") && shown.contains("▰"), "{shown:?}");
        let last = shown.lines().last().unwrap();
        assert!(last.contains("job default/web: active, 2/2 after "), "{shown:?}");
        let (_, shown) =
            Terminal::start(plain(&fake, &["job", "wait", "web"], &[("TERM", "dumb")]), 80).end();
        assert!(
            !shown.contains('\x1b') && shown.contains(" job=default/web version=1 running=2"),
            "{shown:?}"
        );
    })
    .await
    .unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watched_list_survives_an_outage() {
    let group = group();
    let fake = fake(&group).await;
    let task = |id: &str| Task { id: id.into(), job: "web".into(), ..Task::default() };
    lock(&fake.state).tasks = vec![task("t1")];
    tokio::task::spawn_blocking(move || {
        // Calls time out quickly and watches are rejected, so only the timer triggers a refresh.
        let args = ["ps", "-w", "--timeout", "5s", "--color", "never"];
        let mut terminal = Terminal::start(plain(&fake, &args, &[]), 80);
        terminal.until("t1");
        let refused = ApiError::new(Reason::NoLeader, "m1 knows no leader");
        lock(&fake.state).interludes = vec![Some(refused); 100_000].into();
        terminal.until("m1 knows no leader; showing the last result, retrying");
        {
            let mut state = lock(&fake.state);
            state.interludes.clear();
            state.tasks = vec![task("t2")];
        }
        terminal.until("t2");
        let interrupted = Command::new("kill").args(["-INT", &terminal.id().to_string()]).status();
        assert!(interrupted.unwrap().success());
        assert_eq!(terminal.end().0, 130);
    })
    .await
    .unwrap();
}
