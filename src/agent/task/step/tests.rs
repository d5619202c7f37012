//! State transitions and their monotonicity.

use super::*;
use proptest::prelude::*;
use quorate_model::RestartCondition;
use quorate_model::task::MAX_REASON;

const NOW: Timestamp = Timestamp::from_millis(1_000_000);

fn goal(desired: TaskState) -> Goal {
    Goal::new(desired, RestartPolicy::default(), true)
}

fn record(state: TaskState) -> Record {
    let mut record = Record::accepted(Timestamp::from_millis(1));
    record.status.state = state;
    record
}

fn view(seen: Observed) -> View {
    View { seen: Some(seen), ..View::default() }
}

fn running() -> Observed {
    Observed::Running { instance: "c1".into(), since: Some(Timestamp::from_millis(7)) }
}

fn exited(code: i32) -> Observed {
    Observed::Exited(Exit { code: Some(code), ..Exit::default() })
}

fn fault(class: FaultClass) -> View {
    View { fault: Some(Fault::new(class, "no such image")), ..View::default() }
}

#[test]
fn startup_transitions() {
    use TaskState::*;
    let pulled = View { pulled: true, ..view(Observed::Absent) };
    let table = [
        (Running, Accepted, View::default(), Accepted, Action::Inspect),
        (Running, Accepted, view(Observed::Absent), Preparing, Action::Pull),
        (Running, Preparing, pulled.clone(), Preparing, Action::Create),
        (Ready, Accepted, pulled, Preparing, Action::Create),
        (Ready, Preparing, view(Observed::Created), Ready, Action::Rest),
        (Running, Ready, view(Observed::Created), Starting, Action::Start),
        (Complete, Ready, view(Observed::Created), Starting, Action::Start),
        (Running, Starting, view(running()), Running, Action::AwaitExit),
        (Running, Accepted, view(running()), Running, Action::AwaitExit),
    ];
    for (desired, observed, view, next, action) in table {
        let got = step(&goal(desired), &record(observed), &view, NOW);
        assert_eq!((got.record.status.state, got.action), (next, action), "{desired} {observed} {view:?}");
    }
}

#[test]
fn a_container_that_needs_no_image_is_created_at_once() {
    let goal = Goal { pull: false, ..goal(TaskState::Running) };
    assert_eq!(
        step(&goal, &record(TaskState::Accepted), &view(Observed::Absent), NOW).action,
        Action::Create
    );
}

#[test]
fn a_throttled_pull_waits_ever_longer_and_uses_no_restart() {
    for (throttled_pulls, seconds) in [(1, 30), (2, 60), (50, 600)] {
        let view = View { throttled_pulls, ..fault(FaultClass::Throttled) };
        let got = step(&goal(TaskState::Running), &record(TaskState::Preparing), &view, NOW);
        assert_eq!(got.action, Action::Wait(Duration::from_secs(seconds)));
        assert_eq!((got.record.status.state, got.record.recent.len()), (TaskState::Preparing, 0));
    }
}

#[test]
fn shutdown_transitions() {
    use TaskState::*;
    let table = [
        (Shutdown, Running, running(), Running, Action::Stop),
        (Shutdown, Running, exited(143), Shutdown, Action::Rest),
        (Shutdown, Accepted, Observed::Absent, Shutdown, Action::Rest),
        (Shutdown, Ready, Observed::Created, Shutdown, Action::Rest),
        (Shutdown, Complete, exited(0), Complete, Action::Rest),
        (Shutdown, Failed, running(), Failed, Action::Stop),
        (Running, Shutdown, running(), Shutdown, Action::Stop),
        (Running, Orphaned, running(), Orphaned, Action::Stop),
        (Running, Complete, Observed::Absent, Complete, Action::Rest),
        (Remove, Running, running(), Running, Action::Stop),
        (Remove, Running, exited(143), Shutdown, Action::Remove),
        (Remove, Failed, exited(1), Failed, Action::Remove),
        (Remove, Shutdown, Observed::Absent, Shutdown, Action::Rest),
    ];
    for (desired, observed, seen, next, action) in table {
        let got = step(&goal(desired), &record(observed), &view(seen.clone()), NOW);
        assert_eq!((got.record.status.state, got.action), (next, action), "{desired} {observed} {seen:?}");
    }
    let removed = Goal { removed: true, ..goal(TaskState::Running) };
    for (seen, action) in [
        (running(), Action::Stop),
        (exited(0), Action::Remove),
        (Observed::Created, Action::Remove),
        (Observed::Absent, Action::Forget),
    ] {
        assert_eq!(step(&removed, &record(TaskState::Running), &view(seen), NOW).action, action);
    }
}

#[test]
fn faults_before_starting_reject_and_after_it_fail() {
    use FaultClass::*;
    let never = RestartPolicy { condition: RestartCondition::Never, ..RestartPolicy::default() };
    let table = [
        (TaskState::Preparing, Permanent, TaskState::Rejected),
        (TaskState::Starting, Permanent, TaskState::Failed),
        (TaskState::Preparing, Transient, TaskState::Rejected),
        (TaskState::Starting, Transient, TaskState::Failed),
    ];
    for (observed, class, next) in table {
        let goal = Goal { restart: never, ..goal(TaskState::Running) };
        let got = step(&goal, &record(observed), &fault(class), NOW);
        assert_eq!(got.record.status.state, next, "{observed} {class:?}");
        assert_eq!(&*got.record.status.reason, "no such image");
    }
}

#[test]
fn endless_restarts_do_not_keep_a_task_on_a_node_that_cannot_start_it() {
    let restart = RestartPolicy { attempts: 10_000, ..RestartPolicy::default() };
    let goal = Goal { restart, ..goal(TaskState::Running) };
    let mut record = record(TaskState::Preparing);
    for _ in 0..=MAX_START_ATTEMPTS {
        assert_eq!(record.status.state, TaskState::Preparing);
        record = step(&goal, &record, &fault(FaultClass::Transient), NOW).record;
    }
    assert_eq!(record.status.state, TaskState::Rejected);
}

#[test]
fn a_transient_fault_is_tried_again_with_the_reason_shown() {
    let got =
        step(&goal(TaskState::Running), &record(TaskState::Preparing), &fault(FaultClass::Transient), NOW);
    assert_eq!(got.action, Action::Wait(Duration::from_secs(2)));
    assert_eq!(got.record.status.state, TaskState::Preparing);
    assert_eq!(&*got.record.status.reason, "no such image; trying again in 2s (1 of 3)");
    assert_eq!(got.record.status.restarts, 0, "nothing ran, so nothing was restarted");
    let later = NOW.saturating_add(Duration::from_secs(2));
    assert_eq!(
        step(&goal(TaskState::Running), &got.record, &view(Observed::Absent), later).action,
        Action::Pull
    );
}

#[test]
fn a_silent_runtime_changes_nothing_but_the_reason_of_what_does_not_run_yet() {
    for (observed, reason) in [(TaskState::Preparing, "no such image"), (TaskState::Running, "")] {
        let got = step(&goal(TaskState::Running), &record(observed), &fault(FaultClass::Unavailable), NOW);
        assert_eq!((got.record.status.state, got.action), (observed, Action::BackOff));
        assert_eq!(&*got.record.status.reason, reason);
    }
    for class in [FaultClass::Unavailable, FaultClass::Transient, FaultClass::Permanent] {
        let got = step(&goal(TaskState::Shutdown), &record(TaskState::Running), &fault(class), NOW);
        assert_eq!((got.record.status.state, got.action), (TaskState::Running, Action::BackOff), "{class:?}");
    }
}

/// Container exits under each restart policy.
#[test]
fn exits_follow_the_restart_policy() {
    use RestartCondition::*;
    use TaskState::*;
    let table = [
        (Any, 3, 0, Running, "exit 0, restarting in 2s (1 of 3)"),
        (Any, 3, 1, Running, "exit 1, restarting in 2s (1 of 3)"),
        (OnFailure, 3, 0, Complete, ""),
        (OnFailure, 3, 7, Running, "exit 7, restarting in 2s (1 of 3)"),
        (Never, 3, 0, Complete, ""),
        (Never, 3, 1, Failed, "exit 1"),
        (Any, 0, 0, Complete, ""),
        (Any, 0, 1, Failed, "exit 1"),
    ];
    for (condition, attempts, code, state, reason) in table {
        let restart = RestartPolicy { condition, attempts, ..RestartPolicy::default() };
        let goal = Goal { restart, ..goal(TaskState::Running) };
        let mut up = record(Running);
        up.status.running_since = Some(Timestamp::from_millis(7));
        let got = step(&goal, &up, &view(exited(code)), NOW).record.status;
        assert_eq!((got.state, &*got.reason), (state, reason), "{condition:?} {attempts} {code}");
        assert_eq!((got.exit_code, got.restarts), (Some(code), u32::from(state == Running)));
        assert_eq!(got.at, NOW);
        assert_eq!(
            got.running_since.is_none(),
            state == Running,
            "a task that waits for its restart is not up"
        );
    }
}

#[test]
fn a_stop_from_outside_is_a_failure_despite_its_exit_code() {
    let stopped = view(Observed::Exited(Exit::after_outside_stop()));
    let after = |condition| {
        let restart = RestartPolicy { condition, ..RestartPolicy::default() };
        let goal = Goal::new(TaskState::Running, restart, false);
        step(&goal, &record(TaskState::Running), &stopped, NOW).record.status
    };
    let restarting = after(RestartCondition::OnFailure);
    assert_eq!((restarting.state, restarting.restarts), (TaskState::Running, 1));
    let ended = after(RestartCondition::Never);
    assert_eq!((ended.state, &*ended.reason), (TaskState::Failed, "exit 0 (stopped outside Quorate)"));
}

#[test]
fn the_run_before_the_last_restart_is_known_whatever_the_history_has_lost() {
    let goal = goal(TaskState::Running);
    let mut record = record(TaskState::Running);
    assert_eq!(record.previous_run(), None);
    let at = |seconds: u64| Timestamp::from_millis(seconds * 1_000);
    let ends = [(10, None), (20, Some((0, 10))), (30, Some((10, 20)))];
    for (second, before) in ends {
        let since = Observed::Running { instance: "a".into(), since: Some(at(second - 5)) };
        record = step(&goal, &record, &view(since), at(second - 5)).record;
        assert_eq!(record.previous_run(), before.map(|(after, until)| (at(after), at(until))));
        record = step(&goal, &record, &view(exited(1)), at(second)).record;
        record.status.events = Arc::default();
    }
    assert_eq!(record.previous_run(), Some((at(20), at(30))), "it waits to be restarted");
    record = step(&goal, &record, &view(running()), at(35)).record;
    record = step(&goal, &record, &view(exited(1)), at(40)).record;
    assert_eq!((record.status.state, record.previous_run()), (TaskState::Failed, Some((at(20), at(30)))));
}

#[test]
fn restarts_double_their_wait_and_are_used_up_within_the_window() {
    let goal = goal(TaskState::Running);
    let mut record = record(TaskState::Running);
    let mut now = NOW;
    for seconds in [2, 4, 8] {
        let got = step(&goal, &record, &view(exited(1)), now);
        assert_eq!(got.action, Action::Wait(Duration::from_secs(seconds)));
        let early = step(&goal, &got.record, &view(exited(1)), now.saturating_add(Duration::from_secs(1)));
        assert_eq!(early.action, Action::Wait(Duration::from_secs(seconds - 1)));
        assert_eq!(early.record, got.record, "a look at the wait changes nothing");
        now = now.saturating_add(Duration::from_secs(seconds));
        let due = step(&goal, &got.record, &view(exited(1)), now);
        assert_eq!((due.action, due.record.status.state), (Action::Start, TaskState::Running));
        assert!(!due.record.status.is_up());
        let up = step(&goal, &due.record, &view(running()), now);
        assert_eq!((&*up.record.status.reason, up.record.retry_at), ("", None));
        assert_eq!(up.record.status.running_since, Some(Timestamp::from_millis(7)));
        record = up.record;
    }
    assert_eq!(record.status.restarts, 3);
    let last = step(&goal, &record, &view(exited(1)), now).record.status;
    assert_eq!((last.state, &*last.reason), (TaskState::Failed, "exit 1, all 3 restarts in 5m are used up"));
    let after = now.saturating_add(Duration::from_secs(300));
    let again = step(&goal, &record, &view(exited(1)), after);
    assert_eq!(again.action, Action::Wait(Duration::from_secs(2)), "the window slid past all of them");
}

#[test]
fn the_memory_of_attempts_is_bounded_whatever_the_policy_allows() {
    let restart = RestartPolicy { attempts: u32::MAX, delay: Duration::ZERO, ..RestartPolicy::default() };
    let goal = Goal { restart, ..goal(TaskState::Running) };
    let mut record = record(TaskState::Running);
    for _ in 0..MAX_REMEMBERED + 50 {
        record = step(&goal, &record, &View { started: true, ..view(exited(1)) }, NOW).record;
        assert_eq!(record.status.state, TaskState::Running);
    }
    assert_eq!(record.recent.len(), MAX_REMEMBERED);
}

#[test]
fn what_vanished_after_its_start_counts_as_a_failure() {
    let got = step(&goal(TaskState::Running), &record(TaskState::Running), &view(Observed::Absent), NOW);
    assert_eq!(&*got.record.status.reason, "its container is gone, restarting in 2s (1 of 3)");
    let due = NOW.saturating_add(Duration::from_secs(2));
    let pulled = View { pulled: true, ..view(Observed::Absent) };
    let again = step(&goal(TaskState::Running), &got.record, &pulled, due);
    assert_eq!((again.action, again.record.status.state), (Action::Create, TaskState::Running));
}

#[test]
fn an_attempt_that_ends_at_once_uses_itself_up() {
    let goal = goal(TaskState::Running);
    let mut record = record(TaskState::Running);
    let mut now = NOW;
    for attempt in 1..=3 {
        let ended = View { started: attempt > 1, ..view(exited(1)) };
        let got = step(&goal, &record, &ended, now);
        let Action::Wait(wait) = got.action else { panic!("attempt {attempt}: {:?}", got.action) };
        now = now.saturating_add(wait);
        let due = step(&goal, &got.record, &view(exited(1)), now);
        assert_eq!(due.action, Action::Start);
        record = due.record;
    }
    let last = step(&goal, &record, &View { started: true, ..view(exited(1)) }, now);
    assert_eq!(last.record.status.state, TaskState::Failed);
}

#[test]
fn a_container_that_somebody_else_restarted_is_reported_with_its_new_beginning() {
    let first = step(&goal(TaskState::Running), &record(TaskState::Starting), &view(running()), NOW).record;
    let again = Observed::Running { instance: "c1".into(), since: Some(Timestamp::from_millis(9)) };
    let got = step(&goal(TaskState::Running), &first, &view(again), NOW).record;
    assert_eq!(got.status.running_since, Some(Timestamp::from_millis(9)));
}

#[test]
fn a_container_that_ran_and_looks_new_counts_as_ended() {
    let got = step(&goal(TaskState::Running), &record(TaskState::Running), &view(Observed::Created), NOW);
    assert_eq!(&*got.record.status.reason, "exited with unknown status, restarting in 2s (1 of 3)");
    let due = step(
        &goal(TaskState::Running),
        &got.record,
        &view(Observed::Created),
        NOW.saturating_add(Duration::from_secs(2)),
    );
    assert_eq!(due.action, Action::Start);
}

#[test]
fn an_unobserved_exit_is_handled() {
    let batch = RestartPolicy { condition: RestartCondition::OnFailure, ..RestartPolicy::default() };
    let goal = Goal { restart: batch, ..goal(TaskState::Running) };
    for observed in [TaskState::Accepted, TaskState::Starting] {
        let got = step(&goal, &record(observed), &view(exited(0)), NOW).record.status;
        assert_eq!((got.state, got.exit_code), (TaskState::Complete, Some(0)));
        let got = step(&goal, &record(observed), &view(exited(3)), NOW).record.status;
        assert_eq!((got.exit_code, got.restarts), (Some(3), 1));
    }
}

#[test]
fn a_clock_set_back_neither_parks_a_task_nor_stretches_the_window() {
    let mut parked = record(TaskState::Running);
    parked.retry_at = Some(NOW.saturating_add(Duration::from_secs(86_400)));
    parked.recent = vec![NOW.saturating_add(Duration::from_secs(86_400))];
    let got = step(&goal(TaskState::Running), &parked, &view(exited(1)), NOW);
    assert_eq!(got.action, Action::Wait(Duration::from_secs(60)));
    assert_eq!(got.record.recent, [NOW]);
    assert_eq!(got.record.retry_at, Some(NOW.saturating_add(Duration::from_secs(60))));
}

#[test]
fn a_new_instance_is_reported_and_the_same_one_is_not() {
    let first = step(&goal(TaskState::Running), &record(TaskState::Starting), &view(running()), NOW);
    assert_eq!(first.record.status.running_since, Some(Timestamp::from_millis(7)));
    let again = step(
        &goal(TaskState::Running),
        &first.record,
        &view(running()),
        NOW.saturating_add(Duration::from_secs(9)),
    );
    assert_eq!(again.record, first.record);
    let other = Observed::Running { instance: "c2".into(), since: None };
    let other = step(&goal(TaskState::Running), &first.record, &view(other), NOW);
    assert_eq!((&*other.record.status.instance, other.record.status.running_since), ("c2", Some(NOW)));
}

fn kinds(record: &Record) -> Vec<TaskEventKind> {
    record.status.events.iter().map(|event| event.kind).collect()
}

#[test]
fn the_lifecycle_is_recorded_as_events() {
    use TaskEventKind::*;
    let goal = goal(TaskState::Running);
    let mut record = Record::accepted(NOW);
    let killed = Exit { code: Some(137), cause: Cause::Signal(9), ..Exit::default() };
    let lacked = Exit { code: Some(137), cause: Cause::OutOfMemory, detail: "too little".to_owned() };
    let pulled = View { pulled: true, ..View::default() };
    let story = [
        (view(Observed::Absent), 0),
        (View { done: Some(Pulled), seen: Some(Observed::Absent), ..pulled.clone() }, 0),
        (View { done: Some(Created), ..view(Observed::Created) }, 0),
        (View { started: true, ..view(running()) }, 0),
        (view(running()), 0),
        (view(Observed::Exited(killed)), 0),
        (view(exited(137)), 2),
        (View { started: true, ..view(running()) }, 2),
        (view(Observed::Exited(lacked)), 3),
    ];
    for (view, seconds) in story {
        record = step(&goal, &record, &view, NOW.saturating_add(Duration::from_secs(seconds))).record;
    }
    assert_eq!(
        kinds(&record),
        [Received, Pulling, Pulled, Created, Started, Killed, Restarting, Started, OutOfMemory, Restarting]
    );
    let events = &record.status.events;
    assert_eq!((events[5].code, events[8].code), (Some(9), Some(137)));
    assert_eq!(events[6].detail.as_deref(), Some("in 2s (1 of 3)"));
    assert_eq!(events[8].detail.as_deref(), Some("too little"));
    let stop = Goal { desired: TaskState::Shutdown, ..goal };
    let stopping = step(&stop, &record, &view(running()), NOW).record;
    let stopped = step(&stop, &stopping, &view(exited(0)), NOW).record;
    assert_eq!(kinds(&stopped)[8..], [Stopping, Exited]);
    assert_eq!(stopped.status.events.len(), 10, "the oldest have gone");
}

#[test]
fn events_alone_need_no_report_and_are_deduplicated() {
    let goal = goal(TaskState::Running);
    let first = step(&goal, &record(TaskState::Starting), &view(running()), NOW).record;
    let later = NOW.saturating_add(Duration::from_secs(9));
    let adopting = View { adopting: true, ..view(running()) };
    let adopted = step(&goal, &first, &adopting, later).record;
    assert_eq!(kinds(&adopted).last(), Some(&TaskEventKind::Adopted));
    assert!(!needs_report(&first.status, &adopted.status) && adopted.status.at == first.status.at);
    let again = step(&goal, &adopted, &adopting, later).record;
    assert_eq!(kinds(&again), kinds(&adopted), "of adoptions in a row one is kept");
    let silent = step(&goal, &record(TaskState::Preparing), &fault(FaultClass::Unavailable), NOW).record;
    assert_eq!(kinds(&silent).last(), Some(&TaskEventKind::Fault));
    let still = step(&goal, &silent, &fault(FaultClass::Unavailable), later).record;
    assert_eq!(still, silent, "a silence that lasts is told once");
}

#[test]
fn a_restart_that_was_asked_for_is_done_once_and_is_no_failure() {
    let asked = Goal { restarts_asked: 1, ..goal(TaskState::Running) };
    let up = step(&goal(TaskState::Running), &record(TaskState::Starting), &view(running()), NOW).record;
    let stopping = step(&asked, &up, &view(running()), NOW);
    let status = &stopping.record.status;
    assert_eq!((stopping.action, status.state, status.is_up()), (Action::Stop, TaskState::Running, false));
    let again = step(&asked, &stopping.record, &view(running()), NOW);
    assert_eq!(
        (again.action, &again.record),
        (Action::Stop, &stopping.record),
        "also after a restart of the agent"
    );
    let down = step(&asked, &stopping.record, &view(exited(143)), NOW);
    let status = &down.record.status;
    assert_eq!((down.action, down.record.restarts_done), (Action::Start, 1));
    assert_eq!((status.restarts, status.exit_code, &*status.reason), (1, Some(143), "restart requested"));
    assert_eq!(down.record.recent, [], "it uses up no attempt");
    let unstarted = step(&asked, &down.record, &view(exited(143)), NOW);
    assert_eq!(unstarted.action, Action::Start, "an agent that died before the start makes up for it");
    let back = step(&asked, &down.record, &View { started: true, ..view(running()) }, NOW);
    assert_eq!(back.action, Action::AwaitExit);
    assert!(back.record.status.is_up() && back.record.status.reason.is_empty());
    assert_eq!(step(&asked, &back.record, &view(running()), NOW).record, back.record, "each number once");
    let crashed = step(&asked, &back.record, &view(exited(1)), NOW);
    assert_eq!(crashed.action, Action::Wait(Duration::from_secs(2)), "the first wait of the policy");
}

#[test]
fn a_restart_that_was_asked_for_ends_a_wait_and_does_not_revive() {
    let asked = Goal { restarts_asked: 3, ..goal(TaskState::Running) };
    let waiting = step(&goal(TaskState::Running), &record(TaskState::Running), &view(exited(1)), NOW).record;
    let due = step(&asked, &waiting, &view(exited(1)), NOW);
    assert_eq!((due.action, due.record.restarts_done), (Action::Start, 3));
    let parked =
        Record { retry_at: Some(NOW.saturating_add(Duration::from_secs(9))), ..record(TaskState::Preparing) };
    let pulls = step(&asked, &parked, &view(Observed::Absent), NOW);
    assert_eq!((pulls.action, pulls.record.status.restarts), (Action::Pull, 0));
    let ended = step(&asked, &record(TaskState::Failed), &view(exited(1)), NOW);
    assert_eq!((ended.action, ended.record), (Action::Rest, record(TaskState::Failed)));
    let faulty = step(&asked, &record(TaskState::Running), &fault(FaultClass::Transient), NOW);
    assert_eq!((faulty.action, faulty.record.status.state), (Action::BackOff, TaskState::Running));
}

fn batch(desired: TaskState) -> Goal {
    Goal {
        restart: RestartPolicy { condition: RestartCondition::Never, ..RestartPolicy::default() },
        ..goal(desired)
    }
}

#[test]
fn a_batch_completes_only_if_it_exited_by_itself() {
    let run = batch(TaskState::Running);
    let stop = batch(TaskState::Shutdown);
    let up = record(TaskState::Running);
    let state =
        |goal, record: &Record, code| step(goal, record, &view(exited(code)), NOW).record.status.state;
    assert_eq!((state(&stop, &up, 0), state(&stop, &up, 1)), (TaskState::Complete, TaskState::Failed));
    let dead = Verdict {
        fatal: true,
        ..Verdict::new(quorate_model::HealthState::Unhealthy, Some("dead".to_owned()))
    };
    for (goal, seen, expected) in [
        (&stop, view(running()), TaskState::Shutdown),
        (&run, View { health: Some(dead), ..view(running()) }, TaskState::Failed),
        (&run, View { lease_lapsed: Some(true), ..view(running()) }, TaskState::Failed),
    ] {
        let stopping = step(goal, &up, &seen, NOW);
        assert_eq!((stopping.action, state(goal, &stopping.record, 0)), (Action::Stop, expected));
    }
}

#[test]
fn a_long_outage_ends_every_task_but_a_started_single_instance() {
    use TaskState::*;
    let long = Outage::Exceeded(Duration::from_secs(60));
    for (desired, observed, outage, lease_lapsed, expected) in [
        (Running, Running, Outage::Recent, None, (Running, true)),
        (Running, Running, long, None, (Failed, false)),
        (Running, Preparing, long, Some(false), (Rejected, false)),
        (Shutdown, Running, long, None, (Shutdown, false)),
        (Running, Running, long, Some(false), (Running, true)),
        (Shutdown, Starting, long, Some(true), (Starting, true)),
    ] {
        let view = View { outage: Some(outage), lease_lapsed, ..fault(FaultClass::Unavailable) };
        let status = step(&goal(desired), &record(observed), &view, NOW).record.status;
        assert_eq!((status.state, status.unknown), expected, "{desired} {observed} {view:?}");
        assert!(!status.reason.is_empty());
    }
}

#[test]
fn after_a_reboot_a_single_instance_does_not_restart_without_a_lease() {
    let goal = goal(TaskState::Running);
    let rebooted = View { lease_lapsed: Some(true), ..view(exited(255)) };
    let waiting = step(&goal, &record(TaskState::Running), &rebooted, NOW).record;
    let due = step(&goal, &waiting, &rebooted, NOW.saturating_add(Duration::from_secs(2)));
    assert_eq!((due.action, due.record.status.state), (Action::Rest, TaskState::Failed));
}

fn any_seen() -> impl Strategy<Value = Observed> {
    let exit = (prop::option::of(-1_i32..4), "[a-z]{0,4}");
    prop_oneof![
        Just(Observed::Absent),
        Just(Observed::Created),
        ("[ab]", prop::option::of(0_u64..99)).prop_map(|(instance, since)| Observed::Running {
            instance: instance.into(),
            since: since.map(Timestamp::from_millis),
        }),
        exit.prop_map(|(code, detail)| Observed::Exited(Exit { code, detail, ..Exit::default() })),
    ]
}

fn any_view() -> impl Strategy<Value = View> {
    let class =
        prop::sample::select(vec![FaultClass::Unavailable, FaultClass::Transient, FaultClass::Permanent]);
    let fault = (class, "[a-z]{1,600}").prop_map(|(class, message)| Fault::new(class, message));
    (prop::option::of(any_seen()), any::<bool>(), any::<bool>(), prop::option::weighted(0.2, fault))
        .prop_map(|(seen, pulled, started, fault)| View { seen, pulled, started, fault, ..View::default() })
}

fn any_policy() -> impl Strategy<Value = RestartPolicy> {
    let condition = prop::sample::select(vec![
        RestartCondition::Any,
        RestartCondition::OnFailure,
        RestartCondition::Never,
    ]);
    (condition, 0_u32..5, 1_u64..60, 0_u64..5).prop_map(|(condition, attempts, window, delay)| {
        RestartPolicy {
            condition,
            attempts,
            window: Duration::from_secs(window),
            delay: Duration::from_secs(delay),
            max_delay: Duration::from_secs(8),
        }
    })
}

proptest! {
    /// Holds for any sequence of inputs and clock jumps.
    #[test]
    fn observed_states_never_go_down_and_ends_are_final(
        policy in any_policy(),
        moves in prop::collection::vec((0_usize..5, any_view(), 0_u64..90_000, any::<bool>()), 1..80),
    ) {
        let desired = [TaskState::Ready, TaskState::Running, TaskState::Complete, TaskState::Shutdown, TaskState::Remove];
        let mut goal = Goal::new(TaskState::Ready, policy, true);
        let mut record = Record::accepted(NOW);
        for (want, view, millis, removed) in moves {
            goal.desired = goal.desired.max(desired[want.min(2)]).max(if millis < 900 { desired[want] } else { TaskState::Ready });
            goal.removed |= removed && millis < 300;
            let now = Timestamp::from_millis(960_000 + millis);
            let got = step(&goal, &record, &view, now);
            let before = &record.status;
            let after = &got.record.status;
            prop_assert!(after.state >= before.state);
            prop_assert!(after.state.may_be_reported());
            prop_assert!(after.reason.len() <= MAX_REASON);
            prop_assert!(got.record.recent.len() <= policy.attempts as usize);
            if before.state.is_terminal() {
                prop_assert_eq!(&got.record.status, before);
                prop_assert!(!matches!(got.action, Action::Pull | Action::Create | Action::Start | Action::AwaitExit | Action::Wait(_)));
            }
            if let Action::Wait(wait) = got.action {
                prop_assert!(wait <= policy.max_delay);
                prop_assert!(got.record.retry_at.is_some());
            }
            if after.state.is_terminal() && !before.state.is_terminal() {
                let runs = matches!(view.seen, Some(Observed::Running { .. })) && view.fault.is_none();
                prop_assert!(!runs, "ended while it runs");
            }
            record = got.record;
        }
    }
}

#[test]
fn a_run_that_is_over_at_once_was_started() {
    let view = View { started: true, ..view(exited(1)) };
    let ended = step(&goal(TaskState::Running), &record(TaskState::Starting), &view, NOW);
    assert!(kinds(&ended.record).contains(&TaskEventKind::Started));
}
