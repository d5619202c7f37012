//! The conditions of backups, and the settings that outlive a job.

use std::time::Duration;

use quorate_model::{
    JobSpec,
    options::{BackupOptions, RetentionOptions},
    protection::is_scheduled,
};
use quorate_orchestrator::volumes::backups::checks;
use quorate_state::{
    Command,
    pb::{self, backup_report::Outcome, secret_operation, volume_operation::Action},
    secret::DataId,
    volume::{VolumePolicy, groups::Group, policies},
};
use quorate_wire::common::TargetCheck;

use crate::{
    conditions::{in_shop, summary},
    scenario::Scenario,
    volume_copies::{DATA, at, running, state},
    volumes::database,
};

fn with_backup(options: BackupOptions) -> JobSpec {
    let mut spec = in_shop(database(1, 1));
    spec.job_options.backup = Some(options.into());
    spec
}

fn hourly() -> BackupOptions {
    BackupOptions { schedule: "@hourly".into(), ..BackupOptions::default() }
}

fn group(s: &Scenario) -> Group<'_> {
    Group::containing(state(s), "default", DATA)
}

fn options(s: &Scenario) -> BackupOptions {
    policies::backup(state(s), "default", &group(s))
}

fn set_policy(s: &mut Scenario, backup: BackupOptions) {
    s.run(
        Action::SetPolicy(VolumePolicy {
            namespace: "default".into(),
            backup: Some(backup),
            ..Default::default()
        }),
        0,
    );
}

pub(crate) fn set_target(s: &mut Scenario, target: &str) {
    set_policy(
        s,
        BackupOptions { target: target.into(), password_secret: "restic".into(), ..Default::default() },
    );
}

pub(crate) fn create_secret(s: &mut Scenario) {
    let keyring = pb::SecretKeyringInit { key_id: "k".into(), wrapped: "w".into(), ..Default::default() };
    s.run(secret_operation::Action::InitKeyring(keyring), 0);
    let id = DataId { kind: quorate_model::secret::DataKind::Secret, namespace: "default", name: "restic" };
    let content = Some(pb::SecretContent { data: "sealed".into(), size: 1, ..Default::default() });
    let write = pb::SecretWrite { id: Some(id.stored()), content, key_id: "k".into(), ..Default::default() };
    s.run(secret_operation::Action::Create(write), 0);
}

fn record(s: &mut Scenario, outcome: Outcome) {
    let report =
        pb::BackupReport { namespace: "default".into(), names: vec![DATA.into()], outcome: Some(outcome) };
    s.run(Action::BackupReport(report), 0);
}

fn due_check(s: &Scenario) -> Option<u64> {
    checks::due(state(s), "default", &group(s), &options(s), at(s).now)
}

#[test]
fn a_stack_is_degraded_while_its_backup_cannot_be_made_or_is_overdue() {
    let mut s = running(with_backup(hourly()));
    assert_eq!(summary(&s.cluster), "Degraded backup/no-target");
    create_secret(&mut s);
    set_target(&mut s, "/backups");
    assert_eq!(summary(&s.cluster), "Healthy");

    let settings_hash = due_check(&s).unwrap();
    record(
        &mut s,
        Outcome::Checked(TargetCheck { settings_hash, error: "no restic".into(), ..Default::default() }),
    );
    assert_eq!((summary(&s.cluster).as_str(), due_check(&s)), ("Degraded backup/unusable-target", None));
    s.wait(61);
    assert_eq!(due_check(&s), Some(settings_hash));
    record(
        &mut s,
        Outcome::Checked(TargetCheck { settings_hash, warning: "here".into(), ..Default::default() }),
    );
    assert_eq!(summary(&s.cluster), "Healthy backup/own-machine");

    set_target(&mut s, "/mnt/nas");
    assert_eq!(summary(&s.cluster), "Healthy");
    assert!(due_check(&s).is_some());
    s.cluster.lab.pass(Duration::from_secs(3 * 3600));
    assert_eq!(summary(&s.cluster), "Degraded backup/overdue");
}

#[test]
fn a_volume_keeps_the_exemption_and_the_retention_of_its_last_job() {
    let keep = Some(RetentionOptions { yearly: 7, ..Default::default() });
    let spec = with_backup(BackupOptions { disabled: true, keep, ..Default::default() });
    let purge = Command::DeleteJob {
        namespace: spec.namespace.clone(),
        name: spec.name.clone(),
        purge: true,
        expect: None,
    };
    let mut s = running(spec);
    set_policy(
        &mut s,
        BackupOptions { keep: Some(RetentionOptions { last: 1, ..Default::default() }), ..hourly() },
    );
    let settings = policies::job_protection(state(&s), &group(&s)).unwrap();
    record(&mut s, Outcome::JobSettings(settings));
    s.run(purge, 60);
    assert!(group(&s).jobs.is_empty());
    assert_eq!((is_scheduled(&options(&s)), options(&s).keep), (false, keep));
}
