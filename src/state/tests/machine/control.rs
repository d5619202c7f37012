//! Requests to stop, restart and pause the containers of a task.

use quorate_model::control::{KILL, Suspension};
use quorate_model::{JobKind, JobVersion, Resources, Slot, Task, TaskId, TaskState, TaskStatus};
use quorate_state::lab::{self, Lab};
use quorate_state::pb::{ControlAction as Action, ControlOperation};
use quorate_state::{Command, NewTasks, Report};

/// A running task with the containers `app` and `guest`.
fn running(is_capable: bool) -> Lab {
    let mut lab = Lab::new();
    let mut facts = lab::facts(Resources { cpu_millis: 8_000, memory_bytes: 8 << 30 });
    facts.capabilities.retain(|one| is_capable || one != "control");
    let node = lab.node_with(1, facts).unwrap();
    let mut spec = lab::spec("web", JobKind::Service { replicas: 1 }).unwrap();
    let (_, main) = spec.containers.pop_first().unwrap();
    let mut guest = main.clone();
    guest.options.hook = "sidecar".to_owned();
    spec.containers = [("app".parse().unwrap(), main), ("guest".parse().unwrap(), guest)].into();
    lab.job(spec).unwrap();
    let task = fill_slot(&mut lab);
    lab.done(Command::AssignTasks { placements: vec![(task, node)] }).unwrap();
    lab.report(task, TaskState::Running).unwrap();
    lab
}

fn fill_slot(lab: &mut Lab) -> TaskId {
    let job = lab.state.jobs().next().unwrap().id;
    let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: lab.now }];
    lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
    newest(lab).id
}

fn newest(lab: &Lab) -> &Task {
    lab.state.tasks().last().unwrap()
}

fn request(lab: &Lab, action: Action, containers: &[&str]) -> ControlOperation {
    let containers = containers.iter().map(|name| (*name).to_owned()).collect();
    ControlOperation {
        tasks: vec![newest(lab).id.0],
        containers,
        action: action.into(),
        ..Default::default()
    }
}

/// Returns whether the task has changed.
fn ask(lab: &mut Lab, action: Action, containers: &[&str]) -> bool {
    lab.done(request(lab, action, containers).into()).unwrap().is_whole()
}

fn suspensions(lab: &Lab) -> [Suspension; 2] {
    ["app", "guest"].map(|name| newest(lab).control().suspension_of(name))
}

#[test]
fn each_action_changes_only_the_containers_that_it_applies_to() {
    use Suspension::{Paused, Stopped, Unspecified as Runs};
    let mut lab = running(true);
    let steps: [(_, &[&str], _, _); 8] = [
        (Action::Resume, &[], false, [Runs, Runs]),
        (Action::Stop, &["guest"], true, [Runs, Stopped]),
        (Action::Stop, &["guest"], false, [Runs, Stopped]),
        (Action::Pause, &[], true, [Paused, Stopped]),
        (Action::Unpause, &["guest"], false, [Paused, Stopped]),
        (Action::Start, &[], true, [Paused, Runs]),
        (Action::Restart, &["app"], true, [Runs, Runs]),
        (Action::Pause, &["missing"], false, [Runs, Runs]),
    ];
    for (action, containers, changes, expected) in steps {
        assert_eq!((ask(&mut lab, action, containers), suspensions(&lab)), (changes, expected), "{action:?}");
    }
    assert!(newest(&lab).is_live());
}

#[test]
fn a_pause_is_pending_until_the_agent_confirms_it_and_a_restart_of_the_task_ends_it() {
    let mut lab = running(true);
    ask(&mut lab, Action::Pause, &[]);
    let task = newest(&lab).clone();
    assert!(task.is_control_pending() && task.status.is_ready());
    let status = TaskStatus { seq: 9, suspension: Suspension::Paused, control_done: 1, ..task.status };
    lab.done(Command::ReportStatuses {
        node: task.node.unwrap(),
        reports: vec![Report { task: task.id, status }],
    })
    .unwrap();
    assert!(!newest(&lab).is_control_pending() && !newest(&lab).status.is_ready());
    lab.done(Command::RestartTasks { tasks: vec![task.id] }).unwrap();
    assert!(!newest(&lab).control().suspends_any());
}

#[test]
fn a_stop_in_progress_can_become_a_kill_but_not_the_reverse() {
    let mut lab = running(true);
    for (signal, expected) in [("", ""), (KILL, KILL), ("SIGINT", KILL)] {
        let stop = ControlOperation { signal: signal.to_owned(), ..request(&lab, Action::Stop, &[]) };
        lab.done(stop.into()).unwrap();
        assert_eq!(newest(&lab).desired, TaskState::Shutdown);
        assert_eq!(newest(&lab).control().of("guest").unwrap().signal, expected);
    }
}

#[test]
fn a_bad_request_or_an_older_agent_changes_nothing() {
    let mut lab = running(false);
    let before = newest(&lab).clone();
    let stop = request(&lab, Action::Stop, &[]);
    assert!(lab.done(ControlOperation { signal: "SIGSTOP".to_owned(), ..stop.clone() }.into()).is_err());
    assert!(lab.done(ControlOperation { grace_ms: Some(u64::MAX), ..stop }.into()).is_err());
    assert!(!ask(&mut lab, Action::Pause, &[]));
    assert_eq!(*newest(&lab), before);
}

#[test]
fn a_replacement_keeps_only_a_stopped_sidecar_suspended() {
    let mut lab = running(true);
    ask(&mut lab, Action::Stop, &["guest"]);
    ask(&mut lab, Action::Pause, &["app"]);
    lab.report(newest(&lab).id, TaskState::Failed).unwrap();
    fill_slot(&mut lab);
    assert_eq!(suspensions(&lab), [Suspension::Unspecified, Suspension::Stopped]);
}
