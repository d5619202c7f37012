use quorate_model::{JobId, JobKind, JobSpec, options::DataReference, secret::env_value};

use super::*;
use crate::{
    lab::{self, Lab},
    pb::{SecretContent, SecretKeyringInit, SecretWrite},
};

const DB: DataId<'static> = DataId { kind: DataKind::Secret, namespace: "default", name: "db" };
const SERVICE: JobKind = JobKind::Service { replicas: 1 };

fn init(key_id: &str, replaces: &str) -> Action {
    Action::InitKeyring(SecretKeyringInit {
        key_id: key_id.into(),
        replaces: replaces.into(),
        wrapped: "w".into(),
    })
}

fn write(value: &str) -> SecretWrite {
    let fits_env = env_value(value.as_bytes()).is_some();
    let fingerprint = value.to_owned().into();
    let content = Some(SecretContent { data: "sealed".into(), fingerprint, size: 1, fits_env });
    SecretWrite { id: Some(DB.stored()), content, key_id: "k".into(), ..SecretWrite::default() }
}

fn with_secret() -> Lab {
    let mut lab = Lab::new();
    lab.done(init("k", "").into()).unwrap();
    lab.done(Action::Create(write("one")).into()).unwrap();
    lab
}

fn rotate(lab: &mut Lab, value: &str) {
    lab.done(Action::Rotate(write(value)).into()).unwrap();
}

fn refusal(lab: &mut Lab, action: Action) -> String {
    lab.done(action.into()).unwrap_err().to_string()
}

fn spec(name: &str, kind: JobKind, source: &str, env: &str) -> JobSpec {
    let mut spec = lab::spec(name, kind).unwrap();
    let reference = DataReference { name: source.into(), env: env.into(), ..DataReference::default() };
    spec.containers.values_mut().next().unwrap().options.secrets.push(reference);
    spec
}

/// The pinned version of each job version.
fn history(lab: &Lab, job: JobId) -> Vec<u32> {
    let specs = lab.state.job(job).unwrap().specs.values();
    specs.flat_map(|spec| pins::pinned(spec, DataKind::Secret)).map(|(_, version)| version).collect()
}

#[test]
fn a_rotation_updates_only_following_services_and_resubmission_changes_nothing() {
    let mut lab = with_secret();
    let batch = JobKind::Batch { completions: 1, parallelism: 1 };
    let specs =
        [spec("web", SERVICE, "db", ""), spec("fixed", SERVICE, "db@1", ""), spec("once", batch, "db", "")];
    let jobs = specs.clone().map(|spec| lab.job(spec).unwrap());
    rotate(&mut lab, "two");
    rotate(&mut lab, "two");
    assert_eq!(DB.version(&lab.state, None).unwrap().updated_jobs, [("web".to_owned(), 2)].into());
    assert_eq!(specs.map(|spec| lab.job(spec).unwrap()), jobs);
    assert_eq!(jobs.map(|job| history(&lab, job)), [vec![1, 2], vec![1], vec![1]]);
}

#[test]
fn a_value_that_one_job_cannot_take_changes_nothing() {
    let mut lab = with_secret();
    let first = lab.job(spec("a", SERVICE, "db", "")).unwrap();
    lab.job(spec("b", SERVICE, "db", "PASSWORD")).unwrap();
    assert!(refusal(&mut lab, Action::Rotate(write("\0"))).contains("job b cannot take the new value"));
    assert_eq!((history(&lab, first), DB.versions(&lab.state).len()), (vec![1], 1));
}

#[test]
fn a_job_sees_only_existing_versions_of_its_own_namespace() {
    let mut lab = with_secret();
    let elsewhere = JobSpec { namespace: "other".parse().unwrap(), ..spec("web", SERVICE, "db", "") };
    assert!(lab.job(elsewhere).unwrap_err().to_string().contains("there is no secret other/db"));
    assert!(lab.job(spec("web", SERVICE, "db@2", "")).unwrap_err().to_string().contains("has no version 2"));
}

#[test]
fn versions_stay_while_they_are_pinned() {
    let mut lab = with_secret();
    let web = spec("web", SERVICE, "db@1", "");
    lab.job(web.clone()).unwrap();
    (2..=14).for_each(|value| rotate(&mut lab, &value.to_string()));
    let kept: Vec<u32> = DB.versions(&lab.state).iter().map(|one| one.version).collect();
    assert_eq!(kept, [1, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14]);
    assert!(refusal(&mut lab, Action::Delete(DB.stored())).contains("in use by web"));
    lab.done(Command::DeleteJob { namespace: web.namespace, name: web.name, purge: true, expect: None })
        .unwrap();
    lab.done(Action::Delete(DB.stored()).into()).unwrap();
    assert_eq!((lab.state.count::<SecretRecord>(), lab.state.count::<SecretVersion>()), (0, 0));
}

#[test]
fn only_an_unused_key_can_be_replaced() {
    let mut lab = with_secret();
    assert!(refusal(&mut lab, init("new", "k")).contains("keyring changed"));
    lab.done(Action::Delete(DB.stored()).into()).unwrap();
    assert!(refusal(&mut lab, init("new", "")).contains("keyring changed"));
    lab.done(init("new", "k").into()).unwrap();
    assert!(refusal(&mut lab, Action::Create(write("one"))).contains("keyring changed"));
}

#[test]
fn a_new_pull_secret_replaces_no_task() {
    let mut lab = with_secret();
    let mut puller = lab::spec("puller", SERVICE).unwrap();
    let options = &mut puller.containers.values_mut().next().unwrap().options;
    options.image_pull.get_or_insert_default().secret = "db".into();
    let pulling = lab.job(puller.clone()).unwrap();
    let mounting = lab.job(spec("web", SERVICE, "db", "")).unwrap();
    rotate(&mut lab, "two");
    lab.job(puller).unwrap();
    assert_eq!((history(&lab, pulling), history(&lab, mounting)), (vec![1], vec![1, 2]));
}
