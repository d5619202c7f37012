//! The order in which statuses are written, and what becomes of those that are not.

use futures::FutureExt as _;
use quorate_base::{Clock, Timestamp, tasks::TaskGroup};
use quorate_model::{JobKind, JobVersion, Resources, Slot, TaskId, TaskState, TaskStatus};
use quorate_state::{NewTasks, lab};
use quorate_telemetry::recorder;

use super::{backlog::MAX_WRITE, *};
use crate::core::fixtures::alone;

fn source(node: u32) -> Arc<Source> {
    Source::new(NodeId(node), "n".parse().unwrap(), CancellationToken::new())
}

fn now() -> Mono {
    Clock::system().monotonic()
}

fn entry(task: u64, seq: u64, urgency: Urgency) -> Entry {
    let status = TaskStatus { seq, ..TaskStatus::by_manager(TaskState::Running, Timestamp::EPOCH) };
    Entry { report: Report { task: TaskId(task), status }, bytes: 100, urgency }
}

fn routine(tasks: std::ops::Range<u64>) -> Vec<Entry> {
    tasks.map(|task| entry(task, 1, Urgency::LOWEST)).collect()
}

fn contents(batch: &Batch) -> Vec<(u64, u64)> {
    batch.reports.iter().map(|report| (report.task.0, report.status.seq)).collect()
}

#[test]
fn a_failure_passes_a_backlog_of_routine_statuses() {
    let statuses = Statuses::default();
    for node in 0..100 {
        lock(&statuses.backlog).add(&source(node), routine(0..200), now());
    }
    let mut in_flight = InFlight::default();
    while let Some((lane, batch)) = statuses.next(&in_flight) {
        assert_eq!(lane, Lane::Reports);
        in_flight.routine += batch.reports.len();
    }
    assert!(in_flight.routine < MAX_ROUTINE + MAX_WRITE, "the rest waits");
    lock(&statuses.backlog).add(&source(98), vec![entry(6, 2, Urgency::SESSION)], now());
    lock(&statuses.backlog).add(&source(99), vec![entry(7, 2, Urgency::HIGHEST)], now());
    for expected in [(7, 2), (6, 2)] {
        let (lane, batch) = statuses.next(&in_flight).unwrap();
        assert_eq!((lane, contents(&batch)), (Lane::Urgent, vec![expected]));
    }
    assert!(statuses.next(&in_flight).is_none());
    lock(&statuses.backlog).add(&source(99), vec![entry(8, 2, Urgency::HIGHEST)], now());
    in_flight.urgent = MAX_URGENT;
    assert!(statuses.next(&in_flight).is_none(), "a mass failure does not fill the urgent lane");
}

#[test]
fn the_statuses_of_large_jobs_ration_no_other_work() {
    let mut backlog = Backlog::default();
    backlog.add(&source(1), routine(0..10), now());
    assert_eq!(backlog.waiting_since(), None);
    let later = now();
    backlog.add(&source(1), vec![entry(10, 1, Urgency::SESSION)], later);
    assert_eq!(backlog.waiting_since(), Some(later));
    backlog.take_most_urgent();
    assert_eq!(backlog.waiting_since(), None);
}

#[test]
fn the_newest_status_of_a_task_waits_in_the_place_of_its_first() {
    let mut backlog = Backlog::default();
    let first = source(1);
    backlog.add(&first, vec![entry(9_000, 1, Urgency::HIGHEST)], now());
    backlog.add(&first, routine(0..MAX_WRITE as u64), now());
    backlog.add(&source(2), routine(0..1), now());
    backlog.add(&first, vec![entry(9_000, 3, Urgency::LOWEST), entry(9_000, 2, Urgency::LOWEST)], now());
    assert!(backlog.waiting_since().is_some());
    let batches: Vec<Batch> = std::iter::from_fn(|| backlog.take_oldest()).collect();
    let sizes: Vec<_> = batches.iter().map(|batch| (batch.source.node.0, batch.reports.len())).collect();
    assert_eq!(sizes, [(1, MAX_WRITE), (2, 1), (1, 1)], "nodes take turns");
    assert_eq!(contents(&batches[0])[0], (9_000, 3));
    assert_eq!(backlog.waiting_since(), None);
    assert!(backlog.take_most_urgent().is_none());
}

#[test]
fn a_write_is_bounded_in_bytes_and_a_new_session_starts_clean() {
    let mut backlog = Backlog::default();
    let large = (0..5).map(|task| Entry { bytes: MAX_WRITE_BYTES / 2, ..entry(task, 1, Urgency::HIGHEST) });
    backlog.add(&source(1), large.collect(), now());
    assert_eq!(backlog.take_most_urgent().unwrap().reports.len(), 2);
    backlog.forget(NodeId(1));
    assert!(backlog.take_most_urgent().is_none() && backlog.take_oldest().is_none());
}

#[test]
fn a_resent_status_needs_no_write_and_a_waiting_one_is_not_acknowledged() {
    let mut lab = lab::Lab::new();
    let node = lab.node(1, Resources { cpu_millis: 1_000, memory_bytes: 1 << 30 }).unwrap();
    let job = lab.job(lab::spec("web", JobKind::Service { replicas: 1 }).unwrap()).unwrap();
    let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before: lab.now }];
    lab.done(Command::CreateTasks { job, version: JobVersion(1), groups }).unwrap();
    let task = lab.state.tasks().next().unwrap().id;
    lab.done(Command::AssignTasks { placements: vec![(task, node)] }).unwrap();
    lab.report(task, TaskState::Running).unwrap();
    let statuses = Statuses::default();
    let source = source(node.0);
    let receive = |seq, reason| {
        let status = pb::TaskStatus { task_id: task.0, state: 512, seq, reason, ..pb::TaskStatus::default() };
        statuses.receive(&lab.state, &source, pb::StatusBatch { statuses: vec![status] }, now());
        source.acks.next().now_or_never().map(|ack| ack.marks)
    };
    assert_eq!(receive(1, String::new()), Some(vec![pb::StatusMark { task_id: task.0, seq: 1 }]));
    assert!(receive(2, "x".repeat(MAX_WRITE_BYTES)).is_some(), "one that can never be written");
    assert!(statuses.next(&InFlight::default()).is_none());

    assert_eq!(receive(3, String::new()), None);
}

#[tokio::test]
async fn statuses_of_an_older_term_are_counted_and_not_acknowledged() {
    let metrics = recorder::install().unwrap();
    let group = TaskGroup::new("test", |failure| eprintln!("{failure}"));
    let core = alone(&group).await;
    let term = core.node.leadership().borrow().term;
    let source = source(0);
    let reports = routine(0..2).into_iter().map(|entry| entry.report).collect();
    commit(&core, Term(term.0 - 1), Lane::Reports, Batch { source: source.clone(), reports }).await;
    assert!(metrics.render().contains("quorate_agent_statuses_refused_total{reason=\"fence\"} 2\n"));
    assert_eq!(source.acks.count(), 0);
}
