//! A source is synced only while its whole commit is in effect.

use quorate_model::{
    JobSpec, Mount, TaskEvent, TaskEventKind,
    options::{FilesOptions, MountOptions},
    survival::NODE_LOSS,
};
use quorate_orchestrator::source::{Detail, describe};
use quorate_state::pb::{self, rollout_operation, stack_operation};
use quorate_wire::api::{Source, SourceSettings, SourceState};

use crate::{
    conditions::{in_shop, report, summary},
    scenario::Scenario,
    volume_copies::lead,
    volumes::{database, has, scenario},
};

fn committed(spec: JobSpec) -> Scenario {
    let mut s = scenario(&[4, 4, 4]);
    let name = spec.name.clone();
    s.cluster.lab.add_source(SourceSettings::default()).unwrap();
    s.cluster.lab.deploy_commit("a", in_shop(spec)).unwrap();
    s.job = s.cluster.lab.state.job_named(&"default".parse().unwrap(), &name).unwrap().id;
    s.wait(5);
    s
}

fn source(s: &Scenario) -> Source {
    describe(&s.cluster.lab.state, &s.cluster.lab.source(), Detail::Summary)
}

#[test]
fn an_undelivered_file_is_named_until_a_new_task_gets_it() {
    let mut spec = database(1, 1);
    for container in spec.containers.values_mut() {
        let files = FilesOptions { source: "./config".to_owned(), ..Default::default() };
        let target = "/config".to_owned();
        container.mounts.push(Mount {
            volume: "data".parse().unwrap(),
            target: target.clone(),
            read_only: false,
        });
        container.options.mount_options.push(MountOptions {
            target,
            files: Some(files),
            ..Default::default()
        });
    }
    let job = spec.name.to_string();
    let mut s = committed(spec);
    assert_eq!(source(&s).state(), SourceState::Synced);

    let task = s.ready().remove(0);
    let detail = Some("./config/app.yml".into());
    let conflict = TaskEvent { kind: TaskEventKind::Conflict, at: s.cluster.lab.now, code: None, detail };
    s.cluster.tell(task.id, task.status.clone().with_event(conflict));
    assert_eq!(source(&s).state(), SourceState::Drifted);
    has(&source(&s).drift.concat(), "./config/app.yml");
    has(&summary(&s.cluster), "files/conflict");
    has(&report(&s.cluster).conditions.pop().unwrap().remedy, &format!("quorate job restart {job}"));

    let restart = pb::RolloutRestart { namespace: "default".to_owned(), job, ..Default::default() };
    s.run(rollout_operation::Kind::Restart(restart), 30);
    assert_eq!((source(&s).state(), summary(&s.cluster).as_str()), (SourceState::Synced, "Healthy"));
}

#[test]
fn a_promise_needs_its_first_copy_and_must_not_be_broken() {
    let mut spec = database(1, 1);
    spec.job_options.survive = NODE_LOSS.into();
    let mut s = committed(spec);
    assert_eq!(source(&s).state(), SourceState::Deploying);
    has(&source(&s).message, "first standby copy");
    lead(&mut s, 20);
    assert_eq!(source(&s).state(), SourceState::Synced);

    let broken = pb::BrokenPromise {
        namespace: "default".to_owned(),
        subject: "stack shop".to_owned(),
        message: "the loss of n0: no room".to_owned(),
        ..Default::default()
    };
    s.run(
        stack_operation::Action::RecordPromises(pb::PromiseChanges {
            broken: vec![broken],
            ended: Vec::new(),
        }),
        0,
    );
    assert_eq!(source(&s).state(), SourceState::Drifted);
    assert_eq!(source(&s).drift, ["the stack would not survive the loss of n0: no room"]);
}
