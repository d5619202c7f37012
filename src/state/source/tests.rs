use quorate_model::{JobKind, JobSpec, Name};
use quorate_proto::api::{SourceRunState::Failed, SourceSettings};

use super::*;
use crate::{
    access::Permission,
    lab::{Lab, shop_service},
    pb::{self, rollout_operation::Kind as Rollout},
    stack::MAX_REVISIONS,
    stack_intent::IntentKind,
};

fn web(tag: &str) -> JobSpec {
    shop_service("web", &format!("web:{tag}")).unwrap()
}

fn deployed() -> Lab {
    let mut lab = Lab::new();
    lab.add_source(SourceSettings::default()).unwrap();
    lab.deploy_commit("a", web("a")).unwrap();
    lab
}

fn commits(lab: &Lab) -> Vec<&str> {
    lab.state.stack_revisions(&Name::default_namespace(), "shop").map(|one| one.commit.as_str()).collect()
}

fn update(settings: SourceSettings) -> pb::SourceUpdate {
    pb::SourceUpdate { settings: Some(settings), key_id: "k".into(), ..Default::default() }
}

#[test]
fn revisions_name_their_commit_and_an_empty_change_is_deployed_too() {
    let mut lab = deployed();
    lab.deploy_commit("b", web("a")).unwrap();
    assert_eq!((lab.source().deployed_commit.as_str(), lab.source().deployed_revision), ("b", 1));
    let origin = lab.begin_run("c").unwrap();
    lab.apply_shop(web("c"), origin, 0).unwrap();
    assert!(lab.source().is_unsettled);
    lab.apply_shop(web("a"), origin, 1).unwrap();
    assert!(!lab.source().is_unsettled && !is_paused(&lab.source()));
    lab.apply_shop(web("manual"), None, 0).unwrap();
    assert_eq!(commits(&lab), ["a", "c", "a", ""]);
}

#[test]
fn however_a_run_ends_it_loses_its_token_and_cannot_write() {
    let mut busy = deployed();
    let origin = busy.begin_run("b").unwrap();
    assert_eq!(busy.state.access_tokens().next().unwrap().name, "source:default/shop");
    let progress = Some(pb::SourceProgress { run_id: origin.unwrap().run_id, ..Default::default() });
    for ending in [
        Action::End(pb::SourceEnd { progress, state: Failed.into(), ..Default::default() }),
        Action::Begin(pb::SourceBegin {
            generation: busy.source().generation,
            number: 3,
            ..Default::default()
        }),
        Action::Update(update(SourceSettings::default())),
        Action::Pause(pb::SourcePause {}),
        Action::Delete(pb::SourceDelete {}),
    ] {
        let mut lab = busy.clone();
        lab.on_source(ending).unwrap();
        assert_eq!(lab.state.access_tokens().count(), 0);
        assert!(lab.apply_shop(web("b"), origin, 0).unwrap_err().to_string().contains("has ended"));
        assert_eq!(commits(&lab), ["a"]);
    }
}

#[test]
fn a_role_stays_in_its_namespace_and_cannot_extend_itself() {
    use Permission::{
        DeleteSource, DeleteVolume, UseHostMount, WriteJob, WritePolicy, WriteSecret, WriteSource, WriteToken,
    };
    let state = State::new();
    let default = grants(&state, "shop", &SourceSettings::default());
    let admin =
        grants(&state, "shop", &SourceSettings { policies: vec!["admin".into()], ..Default::default() });
    for role in [&default, &admin] {
        assert!(role.allows(WriteSecret, Some("shop")) && !role.allows(WriteJob, Some("other")));
        for permission in [WriteSource, DeleteSource, WriteToken, WritePolicy] {
            assert!(!role.allows(permission, Some("shop")), "{permission}");
        }
    }
    for permission in [DeleteVolume, UseHostMount] {
        assert!(admin.allows(permission, Some("shop")) && !default.allows(permission, Some("shop")));
    }
    assert!(crate::access::check_bindings(&state, &["@source:shop".to_owned()]).is_err());
}

#[test]
fn the_fallback_outlasts_many_failed_commits() {
    let mut lab = deployed();
    for commit in (0..25).map(|number| number.to_string()) {
        let origin = lab.begin_run(&commit).unwrap();
        lab.apply_shop(web(&commit), origin, 0).unwrap();
        lab.end_run(Failed).unwrap();
    }
    assert_eq!((lab.source().fallback_revision, lab.source().runs.len()), (1, MAX_RUNS));
    assert_eq!((commits(&lab)[0], commits(&lab).len()), ("a", MAX_REVISIONS));
}

#[test]
fn a_stack_that_is_taken_over_is_the_fallback_if_it_is_healthy() {
    // No task runs here, so only a service without replicas is healthy.
    for (replicas, fallback) in [(0, 1), (1, 0)] {
        let mut lab = Lab::new();
        lab.job(JobSpec { kind: JobKind::Service { replicas }, ..web("old") }).unwrap();
        lab.add_source(SourceSettings::default()).unwrap();
        lab.begin_run("a").unwrap();
        assert_eq!(lab.source().fallback_revision, fallback);
    }
}

#[test]
fn a_manual_rollback_or_removal_pauses_the_source() {
    let mut lab = deployed();
    lab.deploy_commit("b", web("b")).unwrap();
    let reason_after = |command: Command| {
        let mut lab = lab.clone();
        lab.done(command).unwrap();
        lab.source().pause_reason
    };
    let revert = |version| {
        Rollout::Revert(pb::RolloutRevert {
            namespace: "default".into(),
            job: "web".into(),
            version,
            expect: None,
        })
    };
    let down = |whole_stack| {
        let intent = pb::StackIntent {
            namespace: "default".into(),
            stack: "shop".into(),
            kind: IntentKind::Down.into(),
            whole_stack,
            ..Default::default()
        };
        pb::intent_operation::Action::Record(pb::IntentRecord { intent: Some(intent), ..Default::default() })
    };
    assert!(reason_after(revert(1).into()).ends_with("rolled back job web"));
    assert_eq!(reason_after(revert(2).into()), "");
    assert!(reason_after(down(true).into()).ends_with("took the stack down"));
    assert_eq!(reason_after(down(false).into()), "");
    lab.apply_shop(web("a"), None, 1).unwrap();
    let refusal = lab.on_source(Action::Sync(pb::SourceSync {})).unwrap_err();
    assert!(refusal.to_string().contains("back to revision 1"), "{refusal}");
    assert!(lab.begin_run("c").is_err());
    lab.on_source(Action::Resume(pb::SourceResume {})).unwrap();
    lab.begin_run("c").unwrap();
    assert_eq!(lab.source().fallback_revision, 3, "revision 2 was rejected");
}

#[test]
fn credentials_do_not_follow_a_new_url() {
    let mut lab = deployed();
    let moved = update(SourceSettings { url: "https://other.test/a".into(), ..Default::default() });
    assert!(lab.on_source(Action::Update(moved.clone())).unwrap_err().to_string().contains("credentials"));
    lab.on_source(Action::Update(pb::SourceUpdate { credentials: Some("new".into()), ..moved })).unwrap();
    assert!(lab.source().needs_run);
}

#[test]
fn a_namespace_has_a_cap_on_sources() {
    let mut lab = deployed();
    let create = pb::SourceCreate {
        settings: lab.source().settings,
        keys: lab.source().keys,
        paused: true,
        ..Default::default()
    };
    let mut add =
        |number: u64| lab.done(command("default", &format!("s{number}"), Action::Create(create.clone())));
    for number in 1..quorate_model::caps::Cap::Sources.default_value() {
        add(number).unwrap();
    }
    assert!(add(0).unwrap_err().to_string().contains("cap on sources"));
}

#[test]
fn a_log_keeps_its_tail_and_takes_repeated_output_once() {
    let mut lab = deployed();
    let run_id = lab.begin_run("b").unwrap().unwrap().run_id;
    let mut append = |log: &str, log_offset| {
        let progress = pb::SourceProgress { run_id, log: log.into(), log_offset, ..Default::default() };
        lab.on_source(Action::Progress(progress)).unwrap();
        lab.state.source_log(&lab.source(), 2).cloned().unwrap()
    };
    append("one\n", 0);
    assert_eq!(append("one\ntwo\n", 0).text, "one\ntwo\n");
    let long = append(&"€".repeat(10_000), 8);
    assert_eq!((long.text.len(), long.offset + long.text.len() as u64), (MAX_LOG_BYTES - 1, 30_008));
    assert_eq!(append("late\n", 50_000).offset, 50_000);
    lab.on_source(Action::Delete(pb::SourceDelete {})).unwrap();
    assert_eq!(lab.state.count::<SourceLog>(), 0);
}
