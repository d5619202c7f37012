use quorate_model::{JobKind, JobSpec, Name, Port, PortOptions, options::DataReference, secret::DataKind};

use super::*;
use crate::{
    Actor, Builder, Command, Envelope,
    lab::{self, Lab},
    pb::{AuditContext, QuotaSet, SecretContent, SecretWrite, quota_operation, secret_operation::Action},
    secret::DataId,
};

const SCRIPT: DataId<'static> = DataId { kind: DataKind::Config, namespace: "default", name: "script" };

fn service(name: &str, replicas: u32) -> JobSpec {
    lab::spec(name, JobKind::Service { replicas }).unwrap()
}

fn apply(spec: JobSpec) -> Command {
    Command::ApplyJob { spec: Arc::new(spec), expect: None }
}

fn stop(name: &str) -> Command {
    let namespace = Name::default_namespace();
    Command::DeleteJob { namespace, name: name.parse().unwrap(), purge: false, expect: None }
}

fn publishing(name: &str, first: u16, count: u32) -> JobSpec {
    let options = PortOptions { count, ..Default::default() };
    let port = Port { container: first, host: Some(first), udp: false, options };
    JobSpec { ports: [("p".parse().unwrap(), port)].into(), ..service(name, 0) }
}

fn config(size: u32, value: &'static str) -> SecretWrite {
    let content = Some(SecretContent { data: value.into(), size, ..Default::default() });
    SecretWrite { id: Some(SCRIPT.stored()), content, ..Default::default() }
}

fn set(lab: &mut Lab, cap: Cap, value: u64) {
    let limits = [(cap.name().to_owned(), value)].into();
    let change = QuotaSet { namespace: "default".into(), limits, remove: Vec::new() };
    lab.done(quota_operation::Action::Set(change).into()).unwrap();
}

fn as_confined(lab: &mut Lab, command: Command) -> Result<(), String> {
    let envelope = Envelope {
        proposed_at: lab.now,
        fence: None,
        actor: Actor::User("eve".into()),
        request: None,
        trace: None,
        audit: Some(Arc::new(AuditContext { confined: true, ..Default::default() })),
        command,
    };
    lab.push(&envelope).outcome.map(drop).map_err(|rejection| rejection.to_string())
}

fn used(lab: &Lab, cap: Cap) -> u64 {
    lab.state.cap_usage(&Name::default_namespace())[cap]
}

#[test]
fn stopped_jobs_keep_their_ports_and_the_refusal_says_how_to_raise_the_cap() {
    let mut lab = Lab::new();
    for (name, first) in [("a", 10_000), ("b", 12_000)] {
        lab.job(publishing(name, first, 1024)).unwrap();
        lab.done(stop(name)).unwrap();
    }
    let before = lab.state.clone();
    assert_eq!(
        lab.job(publishing("c", 14_000, 1)).unwrap_err().to_string(),
        "namespace default would exceed its cap on ports (published ports): 2049 of 2048. Remove some, or ask an \
         administrator to run: quorate quota set default --cap ports=4096"
    );
    assert!(before.records().skip(1).eq(lab.state.records().skip(1)));
    lab.job(JobSpec { namespace: "other".parse().unwrap(), ..publishing("c", 14_000, 1) }).unwrap();
    set(&mut lab, Cap::Ports, 4096);
    lab.job(publishing("c", 14_000, 1)).unwrap();
}

#[test]
fn a_version_that_cannot_return_frees_what_it_had() {
    let mut lab = Lab::new();
    set(&mut lab, Cap::Ports, 10);
    lab.job(publishing("a", 10_000, 10)).unwrap();
    lab.job(service("a", 0)).unwrap();
    assert_eq!(used(&lab, Cap::Ports), 0);
    lab.job(publishing("b", 10_000, 10)).unwrap();
}

#[test]
fn some_defaults_bind_only_confined_callers_and_a_set_cap_binds_everyone() {
    let mut lab = Lab::new();
    assert!(as_confined(&mut lab, apply(service("web", 10_001))).unwrap_err().contains("cap on replicas"));
    lab.job(service("web", 10_002)).unwrap();
    // Usage above a cap may stay or fall.
    as_confined(&mut lab, apply(lab::with_image(service("web", 10_001), "app:2"))).unwrap();
    lab.done(stop("web")).unwrap();
    assert_eq!([Cap::Replicas, Cap::StoredJobs].map(|cap| used(&lab, cap)), [0, 1]);
    set(&mut lab, Cap::StoredJobs, 1);
    assert!(lab.job(service("db", 0)).unwrap_err().to_string().contains("cap on stored-jobs"));
}

#[test]
fn a_namespace_at_its_size_cap_can_still_update_its_jobs() {
    let mut lab = Lab::new();
    lab.job(service("web", 1)).unwrap();
    let size = used(&lab, Cap::JobBytes);
    set(&mut lab, Cap::JobBytes, size);
    for round in 0..30 {
        lab.job(lab::with_image(service("web", 1), &format!("app:{}", round % 2))).unwrap();
    }
    let larger = lab::with_image(service("web", 1), "app:long");
    assert!(lab.job(larger).unwrap_err().to_string().contains("cap on job-bytes"));
}

#[test]
fn every_retained_version_of_a_config_counts_and_a_snapshot_rebuilds_the_usage() {
    let mut lab = Lab::new();
    set(&mut lab, Cap::ConfigBytes, 25_000);
    lab.job(publishing("a", 10_000, 3)).unwrap();
    lab.done(Action::Create(config(10_000, "one")).into()).unwrap();
    lab.done(Action::Rotate(config(10_000, "two")).into()).unwrap();
    let refusal = lab.done(Action::Rotate(config(10_000, "three")).into()).unwrap_err();
    assert!(refusal.to_string().contains("cap on config-bytes"));
    assert_eq!(SCRIPT.record(&lab.state).unwrap().version, 2);

    let mut builder = Builder::default();
    lab.state.records().for_each(|record| builder.push(record).unwrap());
    assert_eq!(builder.finish().unwrap().cap_bounds, lab.state.cap_bounds);
    lab.done(Action::Delete(SCRIPT.stored()).into()).unwrap();
    assert_eq!([Cap::Configs, Cap::ConfigBytes].map(|cap| used(&lab, cap)), [0, 0]);
}

#[test]
fn a_recreated_config_never_has_a_version_that_an_old_spec_pins() {
    let mut lab = Lab::new();
    lab.done(Action::Create(config(3, "one")).into()).unwrap();
    let mut first = service("tool", 0);
    let reference = DataReference { name: "script".into(), ..Default::default() };
    first.containers.values_mut().next().unwrap().options.configs.push(reference);
    let job = lab.job(first).unwrap();
    lab.job(service("tool", 0)).unwrap();
    lab.done(stop("tool")).unwrap();
    lab.done(Action::Delete(SCRIPT.stored()).into()).unwrap();
    lab.done(Action::Create(config(3, "two")).into()).unwrap();
    let oldest = lab.state.job(job).unwrap().specs.values().next().unwrap();
    assert!(crate::secret::check_pins(&lab.state, oldest).unwrap_err().to_string().contains("no version 1"));
}

#[test]
fn entries_of_version_2_are_replayed_without_caps() {
    let mut lab = Lab::at_version(quorate_model::ClusterVersion::V2);
    as_confined(&mut lab, apply(service("web", 10_001))).unwrap();
    assert_eq!(used(&lab, Cap::Replicas), 10_001);
}

#[test]
fn volumes_count_from_the_submission_of_their_job() {
    let mut lab = Lab::new();
    set(&mut lab, Cap::Volumes, 2);
    let mounting = |job: &str, source: &str| {
        let options = quorate_model::VolumeOptions { managed: true, ..Default::default() };
        let volume = quorate_model::Volume::Named { source: source.to_owned(), options };
        let mut spec = JobSpec { volumes: [("v".parse().unwrap(), volume)].into(), ..service(job, 1) };
        let mount =
            quorate_model::Mount { volume: "v".parse().unwrap(), target: "/v".into(), read_only: false };
        spec.containers.values_mut().next().unwrap().mounts.push(mount);
        spec
    };
    for (job, source) in [("a", "one"), ("b", "two"), ("c", "two")] {
        lab.job(mounting(job, source)).unwrap();
    }
    assert!(lab.job(mounting("d", "three")).unwrap_err().to_string().contains("cap on volumes"));
}
