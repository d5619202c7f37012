use std::time::Duration;

use quorate_model::proto::duration;

use super::*;
use crate::{
    lab::Lab,
    pb::{AlertTransitions, SecretKeyringInit, secret_operation},
};

const WAIT: Duration = Duration::from_secs(10);

fn endpoint(name: &str, settings: NotificationSettings) -> Command {
    let settings = Some(NotificationSettings { group_wait: Some(duration(WAIT)), ..settings });
    Action::Set(WebhookEndpoint { name: name.into(), key_id: "k".into(), settings, ..Default::default() })
        .into()
}

fn lab_with(names: &[&str]) -> Lab {
    let mut lab = Lab::new();
    let init = SecretKeyringInit { key_id: "k".into(), ..Default::default() };
    lab.done(secret_operation::Action::InitKeyring(init).into()).unwrap();
    for name in names {
        lab.done(endpoint(name, NotificationSettings::default())).unwrap();
    }
    lab
}

fn change(namespace: &str, subject: &str, occurrence: &str, resolved: bool) -> AlertTransition {
    let alert = Alert {
        kind: "crash-loop".into(),
        namespace: namespace.into(),
        subject: subject.into(),
        ..Default::default()
    };
    AlertTransition { alert: Some(alert), occurrence: occurrence.into(), resolved }
}

fn apply_all(lab: &mut Lab, transitions: impl IntoIterator<Item = AlertTransition>) {
    let transitions = transitions.into_iter().collect();
    lab.done(Action::Transitions(AlertTransitions { transitions }).into()).unwrap();
}

fn attempt(lab: &mut Lab, name: &str, through: u64, error: &str) {
    let dropped = webhook(lab, name).dropped;
    lab.done(
        Action::Attempt(WebhookAttempt {
            name: name.into(),
            through,
            dropped,
            error: error.into(),
            substitute: false,
        })
        .into(),
    )
    .unwrap();
}

fn webhook<'a>(lab: &'a Lab, name: &str) -> &'a Webhook {
    find(&lab.state, name).unwrap()
}

/// The pending events as `+subject` and `-subject`.
fn pending(lab: &Lab, name: &str) -> Vec<String> {
    let show = |event: &AlertEvent| {
        format!("{}{}", if event.resolved { '-' } else { '+' }, event.alert.as_ref().unwrap().subject)
    };
    queue::pending(&lab.state, webhook(lab, name)).map(show).collect()
}

fn due(lab: &Lab, name: &str) -> usize {
    queue::due(&lab.state, webhook(lab, name), lab.now).len()
}

#[test]
fn an_alert_is_announced_once_per_occurrence_and_resolved_once() {
    let mut lab = lab_with(&["ops"]);
    for (occurrence, resolved) in
        [("", true), ("1", false), ("1", false), ("2", false), ("", true), ("", true)]
    {
        apply_all(&mut lab, [change("shop", "web", occurrence, resolved)]);
    }
    assert_eq!(pending(&lab, "ops"), ["+web", "+web", "-web"]);
    assert_eq!(lab.state.count::<OpenAlert>(), 0);
}

#[test]
fn events_share_a_message_and_a_failure_delays_only_its_own_webhook() {
    let mut lab = lab_with(&["up", "down"]);
    apply_all(&mut lab, [change("", "a", "", false)]);
    lab.pass(WAIT / 2);
    apply_all(&mut lab, [change("", "b", "", false)]);
    assert_eq!(due(&lab, "up"), 0);
    lab.pass(WAIT / 2);
    assert_eq!((due(&lab, "up"), due(&lab, "down")), (2, 2));

    attempt(&mut lab, "up", 2, "");
    attempt(&mut lab, "down", 2, "refused");
    attempt(&mut lab, "down", 2, "refused");
    lab.pass(Duration::from_secs(9));
    assert_eq!((due(&lab, "up"), due(&lab, "down")), (0, 0));
    lab.pass(Duration::from_secs(1));
    assert_eq!((due(&lab, "up"), due(&lab, "down")), (0, 2));
    attempt(&mut lab, "down", 2, "");
    assert_eq!(lab.state.count::<AlertEvent>(), 0);
}

#[test]
fn a_substitute_settles_its_event_and_is_counted_once() {
    let mut lab = lab_with(&["ops"]);
    apply_all(&mut lab, [change("", "a", "", false), change("", "b", "", false)]);
    let sent = WebhookAttempt { name: "ops".into(), through: 1, substitute: true, ..Default::default() };
    lab.done(Action::Attempt(sent.clone()).into()).unwrap();
    lab.done(Action::Attempt(sent).into()).unwrap();
    assert_eq!(pending(&lab, "ops"), ["+b"]);
    assert_eq!(webhook(&lab, "ops").refused, 1);
}

#[test]
fn a_clock_behind_replicated_time_holds_nothing_back() {
    let mut lab = lab_with(&["ops"]);
    apply_all(&mut lab, [change("", "a", "", false)]);
    let corrected = lab.now.saturating_sub(Duration::from_secs(1_800));
    assert_eq!(queue::due(&lab.state, webhook(&lab, "ops"), corrected).len(), 1);
}

#[test]
fn a_corrected_webhook_gets_what_it_missed_at_once() {
    let mut lab = lab_with(&["ops"]);
    apply_all(&mut lab, [change("", "a", "", false)]);
    lab.pass(WAIT);
    attempt(&mut lab, "ops", 1, "refused");
    lab.done(endpoint("ops", NotificationSettings::default())).unwrap();
    assert_eq!(due(&lab, "ops"), 1);
}

#[test]
fn a_new_webhook_hears_of_the_open_alerts_that_pass_its_filter() {
    let mut lab = lab_with(&["ops"]);
    apply_all(&mut lab, [change("shop", "web", "", false), change("", "n1", "", false)]);
    attempt(&mut lab, "ops", 2, "");
    lab.done(endpoint(
        "shop",
        NotificationSettings { namespaces: vec!["shop".into()], ..Default::default() },
    ))
    .unwrap();
    lab.done(endpoint(
        "disks",
        NotificationSettings { kinds: vec!["disk-filling".into()], ..Default::default() },
    ))
    .unwrap();
    assert_eq!(["ops", "shop", "disks"].map(|name| pending(&lab, name).concat()), ["", "+web", ""]);

    attempt(&mut lab, "shop", 3, "");
    lab.done(endpoint("shop", NotificationSettings::default())).unwrap();
    assert_eq!(pending(&lab, "shop"), ["+n1"], "a wider filter");
}

#[test]
fn a_webhook_that_is_down_loses_the_oldest_events_and_is_told_so() {
    let mut lab = lab_with(&["up", "down"]);
    let flood = |range: std::ops::Range<usize>| range.map(|n| change("shop", &n.to_string(), "", false));
    apply_all(&mut lab, flood(0..10));
    attempt(&mut lab, "up", 10, "");
    apply_all(&mut lab, flood(10..queue::MAX_EVENTS + 3));
    assert_eq!(lab.state.count::<AlertEvent>(), queue::MAX_EVENTS);
    assert_eq!((webhook(&lab, "up").dropped, webhook(&lab, "down").dropped), (0, 3));
    assert_eq!(pending(&lab, "down")[0], "+3");
    attempt(&mut lab, "down", 50, "");
    assert_eq!(webhook(&lab, "down").dropped, 0);
}

#[test]
fn alerts_outlast_the_last_webhook_and_numbers_are_not_reused() {
    let mut lab = lab_with(&["ops"]);
    assert!(lab.state.keyring_in_use());
    apply_all(&mut lab, [change("", "a", "", false)]);
    lab.done(Action::Delete("ops".into()).into()).unwrap();
    apply_all(&mut lab, [change("", "b", "", false)]);
    assert_eq!((lab.state.count::<OpenAlert>(), lab.state.count::<AlertEvent>()), (2, 0));

    // A new webhook hears of both.
    lab.done(endpoint("ops", NotificationSettings::default())).unwrap();
    assert_eq!(lab.state.list::<AlertEvent>("").map(|event| event.number).collect::<Vec<_>>(), [3, 4]);
}

#[test]
fn webhooks_are_limited() {
    let mut lab = lab_with(&[]);
    let accepted =
        (0..20).filter(|n| lab.done(endpoint(&format!("w{n}"), Default::default())).is_ok()).count();
    assert_eq!(accepted, MAX_WEBHOOKS);
}
