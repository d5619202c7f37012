//! Tests of policies, tokens, spec requirements and the audit log.

use std::sync::Arc;

use quorate_base::Rng;
use quorate_model::{
    ContainerOptions, JobKind, JobSpec, RuntimeKind, Volume, VolumeOptions, options::SecurityOptions,
};
use quorate_proto::{
    api::{AuditEvent, AuditResult, PolicyRule},
    state::{AuditContext, access_operation::Kind as Op},
};

use super::{Permission::*, *};
use crate::{Actor, Envelope, lab::Lab};

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn custom(verbs: &str, resources: &str, namespaces: &str) -> Policy {
    let rule = PolicyRule { verbs: words(verbs), resources: words(resources), namespaces: words(namespaces) };
    Policy { name: "p".to_owned(), rules: vec![rule], ..Policy::default() }
}

fn error(lab: &mut Lab, operation: Op) -> Option<ErrorKind> {
    match lab.apply(operation.into()).outcome.err()? {
        Rejection::Operation { kind, .. } => Some(kind),
        other => panic!("{other}"),
    }
}

#[test]
fn only_admin_and_explicit_rules_give_root_on_a_node() {
    let state = State::new();
    assert!(state.grants(&words("admin")).is_admin());
    for grants in
        [state.grants(&words("operator submitter reader gone")), Grants::of(&custom("*", "*", "").rules)]
    {
        assert!(grants.allows(ExecTask, None) && !grants.iter().any(|(one, _)| one.is_root_equivalent()));
    }
    let confined = state.grants(&words("admin:shop"));
    assert!(confined.allows(WriteJob, Some("shop")) && !confined.allows(ReadJob, Some("other")));
    let cluster_wide = confined.iter().filter(|(one, space)| space.is_none() || !one.is_namespaced());
    assert_eq!(cluster_wide.collect::<Vec<_>>(), [(ReadNode, None), (ReadCluster, None)]);
}

#[test]
fn a_word_that_grants_nothing_is_an_error() {
    let typed = policy::accept(custom("READ", "Jobs policies", "*"));
    assert_eq!(typed, Ok(custom("read", "job policy", "*")));
    for (policy, expected) in [
        (custom("read", "pod", ""), "rules[0].resources[0]: unknown resource"),
        (custom("read list", "job", ""), "rules[0].verbs[1]: \"list\" is not a verb"),
        (custom("exec", "task job", ""), "rules[0].resources[1]: no verb"),
        (custom("read", "node", "shop"), "node is cluster-wide"),
        (custom("read", "job", "shop-*"), "rules[0].namespaces[0]"),
        (custom("", "job", ""), "rules[0].verbs: must not be empty"),
        (custom("read", &"job ".repeat(2000), ""), "larger than 8 KiB"),
    ] {
        let found = policy::accept(policy).unwrap_err().to_string();
        assert!(found.contains(expected), "{found}");
    }
}

#[test]
fn fuzzed_policies_stay_within_their_namespaces() {
    let mut rng = Rng::seeded(9);
    let mut accepted = 0;
    for _ in 0..3000 {
        let [verbs, resources, namespaces] =
            ["* read USE exec é", "* host-* jobs node task s host-", "a b * a:b"].map(|all| {
                (0..rng.below(3)).map(|_| rng.pick(&words(all)).unwrap().clone() + " ").collect::<String>()
            });
        let Ok(policy) = policy::accept(custom(&verbs, &resources, &namespaces)) else { continue };
        accepted += 1;
        let grants = Grants::of(&policy.rules);
        assert!(grants.iter().next().is_some() && Grants::of(&grants.rules()) == grants, "{policy:?}");
        let confined = !namespaces.is_empty() && !namespaces.contains('*');
        assert_eq!(Permission::ALL.iter().any(|one| grants.allows(*one, Some("c"))), !confined, "{policy:?}");
    }
    assert!(accepted > 100, "{accepted}");
}

#[test]
fn a_token_holds_its_name_and_policy_until_it_expires() {
    let mut lab = Lab::new();
    let expire_time = Some(timestamp(lab.now.saturating_add(Duration::from_secs(60))));
    let token = |id: &str, policies| {
        let id = id.to_owned();
        let name = "ci".to_owned();
        let policies = words(policies);
        let info = AccessToken { id, name, policies, expire_time, ..AccessToken::default() };
        Op::CreateToken(AccessTokenRecord { info: Some(info), sha256: vec![0; 32].into() })
    };
    for (operation, expected) in [
        (token("1", "p"), Some(ErrorKind::NotFound)),
        (Op::ApplyPolicy(custom("read", "job", "")), None),
        (token("1", "p:"), Some(ErrorKind::Invalid)),
        (token("1", "p:shop"), None),
        (token("2", "reader"), Some(ErrorKind::AlreadyExists)),
        (Op::DeletePolicy("p".to_owned()), Some(ErrorKind::InUse)),
        (
            Op::ApplyPolicy(Policy { name: "reader".to_owned(), ..custom("*", "*", "") }),
            Some(ErrorKind::Invalid),
        ),
    ] {
        assert_eq!(error(&mut lab, operation.clone()), expected, "{operation:?}");
    }
    lab.pass(Duration::from_secs(60));
    assert_eq!(error(&mut lab, Op::DeletePolicy("p".to_owned())), None);
    assert_eq!(error(&mut lab, token("2", "reader")), None);
    assert_eq!(lab.state.access_tokens().map(|token| token.id.as_str()).collect::<Vec<_>>(), ["2"]);
}

type Edit = fn(&mut JobSpec);

fn edited(edit: Edit) -> JobSpec {
    let mut spec = crate::lab::spec("web", JobKind::Service { replicas: 1 }).unwrap();
    edit(&mut spec);
    spec
}

fn options(spec: &mut JobSpec) -> &mut ContainerOptions {
    &mut spec.containers.values_mut().next().unwrap().options
}

fn security(spec: &mut JobSpec) -> &mut SecurityOptions {
    options(spec).security.get_or_insert_default()
}

fn privileged_hook() -> quorate_model::options::Hook {
    quorate_model::options::Hook { exec: words("true"), privileged: true, ..Default::default() }
}

fn named(spec: &mut JobSpec, source: &str, device: Option<&str>) {
    let driver_options = device.map(|path| ("device".to_owned(), path.to_owned())).into_iter().collect();
    let options = VolumeOptions { driver_options, ..VolumeOptions::default() };
    spec.volumes.insert("data".parse().unwrap(), Volume::Named { source: source.to_owned(), options });
}

#[test]
fn each_sensitive_field_needs_its_own_permission() {
    let mut lab = Lab::new();
    lab.job(edited(|s| named(s, "default_host", Some("/")))).unwrap();
    let base = Grants::of(&custom("*", "job volume", "default").rules);
    let table: [(Edit, Option<Permission>); 22] = [
        (|s| s.containers.values_mut().for_each(|c| c.runtime = RuntimeKind::Process), Some(UseHostProcess)),
        (|s| s.volumes = [(s.name.clone(), Volume::Bind { source: "/".into() })].into(), Some(UseHostMount)),
        (|s| named(s, "default_data", Some("/")), Some(UseHostDriver)),
        (|s| named(s, "default_host", None), Some(UseHostDriver)),
        (|s| named(s, "other_data", None), Some(UseVolume)),
        (|s| named(s, "data", None), Some(UseVolume)),
        (|s| named(s, "default_data", None), None),
        (|s| security(s).privileged = true, Some(UseHostPrivileged)),
        (|s| options(s).post_start.push(privileged_hook()), Some(UseHostPrivileged)),
        (
            |s| options(s).stop.get_or_insert_default().pre_stop = Some(privileged_hook()),
            Some(UseHostPrivileged),
        ),
        (|s| options(s).stop.get_or_insert_default().hooks.push(privileged_hook()), Some(UseHostPrivileged)),
        (|s| security(s).options = words("systempaths=unconfined"), Some(UseHostPrivileged)),
        (|s| security(s).options = words("no-new-privileges=true"), None),
        (|s| security(s).cap_add = words("SYS_ADMIN"), Some(UseHostCapability)),
        (|s| options(s).devices = words("/dev/sda"), Some(UseHostDevice)),
        (|s| options(s).pid = "host".into(), Some(UseHostNamespace)),
        (|s| options(s).ipc = "host".into(), Some(UseHostNamespace)),
        (|s| s.task_options.network.get_or_insert_default().mode = "host".into(), Some(UseHostNamespace)),
        (|s| options(s).logs.get_or_insert_default().driver = "syslog".into(), Some(UseHostDriver)),
        (|s| options(s).secrets.push(Default::default()), Some(UseSecret)),
        (|s| options(s).image_pull.get_or_insert_default().secret = "login".into(), Some(UseSecret)),
        (|s| options(s).configs.push(Default::default()), Some(UseConfig)),
    ];
    for (row, (edit, needed)) in table.into_iter().enumerate() {
        let job = edited(edit);
        let missing = |extra| {
            spec::missing(&lab.state, &job, |one, space| base.allows(one, space) || Some(one) == extra)
        };
        assert_eq!(missing(None).map(|missing| missing.permission), needed, "row {row}");
        assert_eq!(missing(needed), None, "row {row}");
    }
}

#[test]
fn a_command_is_audited_with_its_outcome_in_its_own_entry() {
    let mut lab = Lab::new();
    for expected in [AuditResult::Ok, AuditResult::Failed] {
        let applied = lab.push(&Envelope {
            proposed_at: lab.now,
            fence: None,
            actor: Actor::User("ci".into()),
            request: None,
            trace: None,
            audit: Some(Arc::new(AuditContext::default())),
            command: Command::ApplyJob {
                spec: Arc::new(edited(|_| {})),
                expect: Some(quorate_model::Revision(0)),
            },
        });
        let event = lab.state.audit_events(0..u64::MAX, true).next().unwrap();
        assert_eq!(
            (event.user.as_str(), event.result(), event.revision),
            ("ci", expected, applied.revision.0)
        );
    }
}

#[test]
fn refusals_evict_only_refusals_and_old_events_expire() {
    let mut lab = Lab::new();
    let sequences = |lab: &Lab, newest_first| -> Vec<u64> {
        lab.state.audit_events(0..u64::MAX, newest_first).map(|event| event.sequence).collect()
    };
    let record = |lab: &mut Lab, kind: fn(AuditEvent) -> Op, count| {
        (0..count).for_each(|_| assert_eq!(error(lab, kind(AuditEvent::default())), None));
    };
    record(&mut lab, Op::RecordAction, 1);
    record(&mut lab, Op::RecordRefusal, audit_log::MAX_REFUSALS + 5);
    record(&mut lab, Op::RecordAction, 1);
    let expected: Vec<u64> = [1].into_iter().chain(7..=10_007).collect();
    assert_eq!(sequences(&lab, false), expected);
    assert!(sequences(&lab, true).into_iter().rev().eq(expected));
    lab.pass(audit_log::MAX_AGE + Duration::from_secs(1));
    record(&mut lab, Op::RecordAction, 40);
    assert!(sequences(&lab, false).into_iter().eq(10_008..10_048));
    record(&mut lab, Op::RecordAction, audit_log::MAX_ACTIONS);
    assert_eq!(lab.state.count::<AuditRecord>(), audit_log::MAX_ACTIONS);
}

#[test]
fn a_cluster_volume_needs_its_namespace_and_the_permission_for_its_driver() {
    let mut lab = Lab::new();
    let options =
        VolumeOptions { driver_options: [("device".into(), "/".into())].into(), ..Default::default() };
    let namespace = "default".into();
    let name = "host".into();
    let create = crate::pb::VolumeCreate { namespace, name, options: Some(options), ..Default::default() };
    lab.done(crate::pb::volume_operation::Action::Create(create).into()).unwrap();
    let in_engine = lab.state.volume("default", "host").unwrap().spec().engine_name();
    for (resources, source, managed, expected) in [
        ("job volume", "other_data", true, None),
        ("job", "data", true, Some(UseVolume)),
        ("job volume", "host", true, Some(UseHostDriver)),
        ("job volume", "host", false, Some(UseHostDriver)),
        ("job volume", in_engine.as_str(), false, Some(UseHostDriver)),
    ] {
        let grants = Grants::of(&custom("*", resources, "default").rules);
        let mut job = edited(|_| {});
        let options = VolumeOptions { managed, ..Default::default() };
        job.volumes.insert("data".parse().unwrap(), Volume::Named { source: source.into(), options });
        let missing = super::spec::missing(&lab.state, &job, |one, within| grants.allows(one, within));
        assert_eq!(missing.map(|one| one.permission), expected, "{source}");
    }
}

#[test]
fn the_data_of_volumes_needs_its_own_verbs_unless_everything_else_is_allowed() {
    let state = State::new();
    let of_policy = |verbs, resources| {
        let mut grants = Grants::default();
        grants.add(&Grants::of(&custom(verbs, resources, "").rules), None);
        grants
    };
    let earlier_verbs = "read write delete exec use";
    for permission in [ExportVolume, ImportVolume] {
        assert!(state.grants(&words("operator")).allows(permission, None));
        assert!(!state.grants(&words("reader submitter")).allows(permission, None));
        assert!(!of_policy(earlier_verbs, "*").allows(permission, None));
    }
    assert!(of_policy(earlier_verbs, "* host-*").is_admin());
}

#[test]
fn forwarding_a_port_is_less_than_exec() {
    use super::Permission::{ExecTask, ForwardTask};
    let of_verbs = |verbs| Grants::of(&custom(verbs, "task", "").rules);
    assert!(of_verbs("forward").allows(ForwardTask, None) && !of_verbs("forward").allows(ExecTask, None));
    assert!(!State::new().grants(&words("reader submitter")).allows(ForwardTask, None));
    // Whoever spelled out these verbs in 0.2.0 could grant `*`, and still can.
    assert_eq!(of_verbs("read write exec"), of_verbs("*"));
}
