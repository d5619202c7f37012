//! Clocks that go wrong, and are corrected.

use std::time::Duration;

use quorate_base::Timestamp;
use quorate_model::{JobId, Slot, proto::timestamp};
use quorate_proto::api::{AccessToken, AuditEvent};
use quorate_state::{
    Command, NewTasks, Object, Record, Resource as _,
    access::is_expired,
    clock::TOLERANCE,
    lab::Lab,
    pb::{self, access_operation::Kind as Access, clock_operation::Action},
};

use crate::{batch, generator, properties::check_events, refusal, service, truth};

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_hours(1);
const YEAR: Duration = Duration::from_hours(365 * 24);
const START: Timestamp = Timestamp::from_millis(1_800_000_000_000);

fn cluster() -> Lab {
    let mut lab = Lab { now: START, ..Lab::new() };
    set_ahead(&mut lab, Duration::ZERO);
    lab
}

fn set_ahead(lab: &mut Lab, span: Duration) {
    lab.pass(span);
    lab.done(Action::Tick(pb::ClockTick {}).into()).unwrap();
}

fn run_minutes(lab: &mut Lab, minutes: u32) {
    (0..minutes).for_each(|_| set_ahead(lab, MINUTE));
}

fn rewind(lab: &Lab) -> Command {
    Action::Rewind(pb::ClockRewind { from_ms: lab.state.now().as_millis(), to_ms: lab.now.as_millis() })
        .into()
}

fn set_back(lab: &mut Lab, span: Duration) {
    lab.now = lab.now.saturating_sub(span);
    lab.done(rewind(lab)).unwrap();
    assert_eq!(lab.state.now(), lab.now);
}

fn create_token(lab: &mut Lab, name: &str, ttl: Duration) {
    let info = AccessToken {
        id: name.to_owned(),
        name: name.to_owned(),
        policies: vec!["admin".to_owned()],
        expire_time: Some(timestamp(lab.now.saturating_add(ttl))),
        ..AccessToken::default()
    };
    let record = pb::AccessTokenRecord { info: Some(info), ..Default::default() };
    lab.done(Access::CreateToken(record).into()).unwrap();
}

/// The tokens that are accepted when the clock shows `clock`.
fn valid_at(lab: &Lab, clock: Timestamp) -> String {
    let now = lab.state.credential_time(clock);
    let valid = lab.state.access_tokens().filter(|token| !is_expired(token, now));
    valid.map(|token| token.name.as_str()).collect::<Vec<_>>().join(" ")
}

fn create_task(lab: &mut Lab, job: JobId, not_before: Timestamp) {
    let version = lab.job_record(job).unwrap().version;
    let groups = vec![NewTasks { first: Slot(0), count: 1, attempt: 0, not_before }];
    lab.done(Command::CreateTasks { job, version, groups }).unwrap();
}

fn periodic_job(lab: &mut Lab) -> JobId {
    let mut spec = batch(1);
    spec.job_options.periodic.get_or_insert_default().cron = vec!["* * * * *".to_owned()];
    lab.job(spec).unwrap()
}

fn cursor(lab: &Lab, job: JobId) -> Timestamp {
    Timestamp::from_millis(lab.state.template(job).unwrap().cursor_ms)
}

fn start_run(lab: &mut Lab, job: JobId) {
    let tick = pb::BatchTick {
        job: job.0,
        version: lab.job_record(job).unwrap().version.0,
        cursor_ms: cursor(lab, job).as_millis(),
        time_ms: lab.now.as_millis(),
        ..Default::default()
    };
    lab.done(pb::batch_operation::Action::Tick(tick).into()).unwrap();
}

#[test]
fn a_correction_moves_only_the_times_of_the_wrong_clock() {
    for error in [HOUR, YEAR * 30] {
        let mut lab = cluster();
        let job = lab.job(service(1)).unwrap();
        run_minutes(&mut lab, 1);
        set_ahead(&mut lab, error);
        let not_before = lab.now.saturating_add(MINUTE * 3);
        create_task(&mut lab, job, not_before);
        run_minutes(&mut lab, 1);
        set_back(&mut lab, error);
        let task = lab.state.tasks().next().unwrap();
        assert_eq!(lab.job_record(job).unwrap().created_at, START);
        assert_eq!((task.created_at.since(START), task.not_before.since(START)), (MINUTE, MINUTE * 4));
        truth::check_indexes(&lab.state);
    }
}

#[test]
fn credentials_keep_their_real_lifetimes_over_a_clock_that_was_ahead() {
    let mut lab = cluster();
    create_token(&mut lab, "before", HOUR);
    create_token(&mut lab, "before-short", MINUTE);
    set_ahead(&mut lab, YEAR);
    create_token(&mut lab, "during", HOUR);
    create_token(&mut lab, "during-short", MINUTE);
    run_minutes(&mut lab, 2);
    set_back(&mut lab, YEAR);
    assert_eq!(valid_at(&lab, lab.now), "before during");
    assert_eq!(valid_at(&lab, START.saturating_add(HOUR)), "");
}

#[test]
fn a_clock_that_is_set_back_revives_no_credential() {
    for (outage, error) in [(Duration::ZERO, HOUR), (HOUR * 2, HOUR), (HOUR * 2, YEAR)] {
        let mut lab = cluster();
        create_token(&mut lab, "expired", outage + MINUTE);
        create_token(&mut lab, "valid", outage + HOUR);
        set_ahead(&mut lab, outage);
        run_minutes(&mut lab, 2);
        assert_eq!(valid_at(&lab, lab.now.saturating_sub(error)), "valid", "before the rewind");
        set_back(&mut lab, error);
        assert_eq!(valid_at(&lab, lab.now), "valid");
        set_ahead(&mut lab, error);
        assert_eq!(valid_at(&lab, lab.now), "valid", "after the correction");
    }
}

#[test]
fn a_correction_in_two_steps_expires_no_credential() {
    let mut lab = cluster();
    create_token(&mut lab, "valid", HOUR);
    set_back(&mut lab, YEAR);
    for step in [YEAR - HOUR * 2, HOUR * 2] {
        set_ahead(&mut lab, step);
        assert_eq!(valid_at(&lab, lab.now), "valid");
    }
    assert_eq!(valid_at(&lab, START.saturating_add(HOUR)), "");
}

#[test]
fn an_outage_of_another_length_does_not_undo_a_setback() {
    for (leap, valid) in [(MINUTE * 90, ""), (HOUR * 3, ""), (HOUR * 2 + MINUTE, "token")] {
        let mut lab = cluster();
        set_back(&mut lab, HOUR * 2);
        create_token(&mut lab, "token", HOUR);
        set_ahead(&mut lab, leap);
        assert_eq!(valid_at(&lab, lab.now), valid, "after {leap:?}");
    }
}

#[test]
fn only_a_step_back_that_no_leap_explains_may_leave_the_clock_behind() {
    for (leap, lag) in [(Duration::ZERO, YEAR), (YEAR, Duration::ZERO)] {
        let mut lab = cluster();
        set_ahead(&mut lab, leap);
        assert_eq!(lab.state.possible_lag(lab.now), Duration::ZERO);
        assert_eq!(lab.state.possible_lag(lab.now.saturating_sub(YEAR)), lag, "before the rewind");
        set_back(&mut lab, YEAR);
        assert_eq!(lab.state.possible_lag(lab.now), lag);
    }
}

#[test]
fn a_time_that_an_earlier_release_left_ahead_is_corrected() {
    let mut lab = Lab { now: START, ..Lab::new() };
    let job = periodic_job(&mut lab);
    lab.pass(YEAR);
    start_run(&mut lab, job);
    create_token(&mut lab, "during", HOUR);
    lab.now = START.saturating_add(MINUTE);
    create_token(&mut lab, "after", HOUR);
    set_back(&mut lab, Duration::ZERO);
    assert_eq!((lab.job_record(job).unwrap().created_at, cursor(&lab, job)), (START, lab.now));
    assert_eq!(valid_at(&lab, lab.now), "after during");
    assert_eq!(valid_at(&lab, lab.now.saturating_add(HOUR)), "");
}

#[test]
fn a_schedule_goes_on_after_a_correction_and_repeats_no_tick() {
    let mut lab = cluster();
    let job = periodic_job(&mut lab);
    set_ahead(&mut lab, HOUR);
    start_run(&mut lab, job);
    set_back(&mut lab, HOUR);
    assert_eq!(cursor(&lab, job), START);

    run_minutes(&mut lab, 90);
    start_run(&mut lab, job);
    let last_tick = lab.now;
    set_back(&mut lab, HOUR);
    assert_eq!(cursor(&lab, job), last_tick, "it has run the ticks of that hour");
    set_back(&mut lab, YEAR);
    assert_eq!(cursor(&lab, job), lab.now);
    set_ahead(&mut lab, YEAR + HOUR);
    assert_eq!(cursor(&lab, job), last_tick);
}

#[test]
fn a_leap_does_not_count_for_retention() {
    let mut lab = cluster();
    let audit = |lab: &mut Lab| {
        lab.done(Access::RecordAction(AuditEvent::default()).into()).unwrap();
        lab.state.count::<pb::AuditRecord>()
    };
    audit(&mut lab);
    assert_eq!(lab.state.planning_time(START.saturating_add(YEAR)), START);
    lab.pass(YEAR);
    assert_eq!(audit(&mut lab), 2);
    assert_eq!(lab.state.after_running(START, HOUR), lab.now.saturating_add(HOUR));
    (0..92 * 24 * 12).for_each(|_| set_ahead(&mut lab, MINUTE * 5));
    assert_eq!(audit(&mut lab), 1);
    assert!(lab.state.clock_history().unwrap().leaps.is_empty());
}

#[test]
fn plans_from_before_a_rewind_do_no_harm() {
    let mut lab = cluster();
    let job = lab.job(service(1)).unwrap();
    lab.now = START.saturating_sub(YEAR);
    let repeated = rewind(&lab);
    set_back(&mut lab, Duration::ZERO);
    refusal(&mut lab, repeated);
    create_task(&mut lab, job, START);
    assert_eq!(lab.state.tasks().next().unwrap().not_before, lab.now.saturating_add(TOLERANCE));
}

/// States with all kinds of records.
fn random_clusters() -> impl Iterator<Item = Lab> {
    (0..32).map(|script| {
        let mut lab = cluster();
        for command in 0..400 {
            let envelope = generator::envelope(&lab, script * 400 + command);
            lab.push(&envelope);
        }
        Lab { now: lab.state.now(), ..lab }
    })
}

/// Fails for a stored time that was added without a line in `clock/rewrite.rs`.
#[test]
fn a_rewind_leaves_no_time_in_the_future() {
    let exempt =
        [pb::AuditRecord::KIND, pb::AuditRefusal::KIND, pb::BatchRun::KIND, pb::IncidentRecord::KIND];
    let old_millis = START.saturating_sub(YEAR).as_millis()..START.saturating_add(YEAR).as_millis();
    for mut lab in random_clusters() {
        set_back(&mut lab, YEAR * 10);
        for record in lab.state.records() {
            let text = match record {
                Record::Resource(stored) if exempt.contains(&stored.kind()) => continue,
                Record::Resource(stored) => match stored.downcast::<pb::VolumeRecord>() {
                    Some(volume) => format!("{:?}", pb::VolumeRecord { created_ms: 0, ..volume.clone() }),
                    None => format!("{stored:?}"),
                },
                Record::Task(task) => format!("{task:?}").replace(&format!("{:?}", task.status), ""),
                Record::Request(request) => format!("{:?}", request.at),
                other => format!("{other:?}"),
            };
            // Nodes compare these with the values that they have stored, so they never go back.
            let stamps = ["role_changed_ms", "accepted_ms"];
            let fields = text.split(',').filter(|field| !stamps.iter().any(|stamp| field.contains(stamp)));
            let words = fields.flat_map(|field| field.split(|c: char| !c.is_ascii_digit()));
            for number in words.filter_map(|word| word.parse::<u64>().ok()) {
                let is_old =
                    old_millis.contains(&number) || old_millis.contains(&number.saturating_mul(1_000));
                assert!(!is_old, "{number} in {text}");
            }
        }
    }
}

#[test]
fn the_correction_of_a_setback_restores_jobs_and_nodes() {
    for mut lab in random_clusters() {
        let before = lab.state.clone();
        set_back(&mut lab, YEAR * 10);
        set_ahead(&mut lab, YEAR * 10);
        assert_eq!(Vec::from_iter(lab.state.jobs()), Vec::from_iter(before.jobs()));
        assert_eq!(Vec::from_iter(lab.state.nodes()), Vec::from_iter(before.nodes()));
    }
}

#[test]
fn watchers_learn_of_rewritten_times() {
    for mut lab in random_clusters() {
        let before = lab.state.clone();
        lab.now = lab.now.saturating_sub(YEAR);
        let applied = lab.apply(rewind(&lab));
        check_events(&before, &lab.state, &applied);
        for deployment in lab.state.scan(pb::Deployment::KIND, "", None) {
            assert!(applied.events.iter().any(|event| event.object == Object::Resource(deployment.clone())));
        }

        // Any command can carry the correction, even one that is refused.
        let before = lab.state.clone();
        lab.pass(YEAR);
        let applied = lab.apply(pb::ClockOperation { action: None }.into());
        assert!(applied.outcome.is_err());
        check_events(&before, &lab.state, &applied);
    }
}
