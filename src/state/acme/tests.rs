use super::*;
use crate::{
    lab::Lab,
    pb::{AcmeChallenge, AcmeIssued, SecretKeyringInit, secret_operation},
};

const DAY: u64 = 86_400_000;

fn configure(lab: &mut Lab, directory: &str, email: &str) {
    let settings = AcmeSettings { directory: directory.into(), email: email.into(), ca_pem: String::new() };
    lab.done(Action::Configure(settings).into()).unwrap();
}

fn registered() -> Lab {
    let mut lab = Lab::new();
    let key = SecretKeyringInit { key_id: "k".into(), ..Default::default() };
    lab.done(secret_operation::Action::InitKeyring(key).into()).unwrap();
    configure(&mut lab, "first", "");
    let account = AcmeAccount { directory: "first".into(), key_id: "k".into(), ..Default::default() };
    lab.done(Action::Register(account).into()).unwrap();
    lab
}

fn progress(step: Step) -> AcmeProgress {
    AcmeProgress { host: "a.test".into(), directory: "first".into(), step: Some(step), retry_after_ms: 0 }
}

fn step(step: Step) -> Command {
    Action::Progress(progress(step)).into()
}

fn issued(lab: &Lab) -> Command {
    let now = lab.state.now().as_millis();
    step(Step::Issued(AcmeIssued {
        key_id: "k".into(),
        not_before_ms: now,
        not_after_ms: now + 90 * DAY,
        ..Default::default()
    }))
}

fn due_in(lab: &Lab) -> u64 {
    certificate(&lab.state, "a.test").due_ms.saturating_sub(lab.state.now().as_millis())
}

#[test]
fn failed_renewals_back_off_and_keep_the_certificate() {
    let mut lab = registered();
    assert!(lab.state.keyring_in_use());
    lab.done(issued(&lab)).unwrap();
    assert_eq!(due_in(&lab).div_ceil(DAY), 60);
    for minutes in [1, 3, 9, 27, 81, 243].into_iter().chain([360; 60]) {
        lab.done(step(Step::Challenge(AcmeChallenge::default()))).unwrap();
        lab.done(step(Step::Failed("refused".into()))).unwrap();
        assert_eq!(due_in(&lab), minutes * 60_000);
    }
    let stored = certificate(&lab.state, "a.test");
    assert!(stored.issued.is_some() && stored.challenge.is_none());
    lab.done(Action::Renew("a.test".into()).into()).unwrap();
    assert_eq!(due_in(&lab), 0);
}

#[test]
fn only_another_directory_replaces_certificates() {
    let mut lab = registered();
    lab.done(issued(&lab)).unwrap();
    configure(&mut lab, "", "");
    configure(&mut lab, "first", "ops@example.com");
    assert_eq!(due_in(&lab).div_ceil(DAY), 60);
    configure(&mut lab, "second", "");
    assert!(lab.done(issued(&lab)).is_err());
    assert_eq!(due_in(&lab), 0);
}

#[test]
fn retry_after_only_lengthens_the_back_off() {
    let mut lab = registered();
    for (retry_after_ms, expected) in [(DAY, DAY), (1, 3 * FIRST_RETRY_MS)] {
        let failed = AcmeProgress { retry_after_ms, ..progress(Step::Failed("rate limited".into())) };
        lab.done(Action::Progress(failed).into()).unwrap();
        assert_eq!(due_in(&lab), expected);
    }
}

#[test]
fn advice_moves_only_the_regular_renewal_of_its_certificate() {
    let mut lab = registered();
    lab.done(issued(&lab)).unwrap();
    let expiry = certificate(&lab.state, "a.test").issued.unwrap().not_after_ms;
    let advise = |lab: &mut Lab, not_after_ms, days| {
        let due_ms = lab.state.now().as_millis() + days * DAY;
        let advice = AcmeReschedule { host: "a.test".into(), not_after_ms, due_ms };
        lab.done(Action::Reschedule(advice).into()).unwrap();
        due_in(lab).div_ceil(DAY)
    };
    assert_eq!(advise(&mut lab, expiry + 1, 5), 60, "another certificate");
    assert_eq!(advise(&mut lab, expiry, 5), 5);
    lab.done(Action::Renew("a.test".into()).into()).unwrap();
    assert_eq!(advise(&mut lab, expiry, 5), 0, "a requested order");
    lab.done(step(Step::Failed("refused".into()))).unwrap();
    assert_eq!(advise(&mut lab, expiry, 5), 1, "a back-off");
}
