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
    let mut lab = Lab::newest();
    let key = SecretKeyringInit { key_id: "k".into(), ..Default::default() };
    lab.done(secret_operation::Action::InitKeyring(key).into()).unwrap();
    configure(&mut lab, "first", "");
    let account = AcmeAccount { directory: "first".into(), key_id: "k".into(), ..Default::default() };
    lab.done(Action::Register(account).into()).unwrap();
    lab
}

fn step(step: Step) -> Command {
    Action::Progress(AcmeProgress { host: "a.test".into(), directory: "first".into(), step: Some(step) })
        .into()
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
