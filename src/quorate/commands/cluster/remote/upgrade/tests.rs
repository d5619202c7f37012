//! The decisions of an upgrade, on clusters and machines that are described in a few words.

use quorate_client::ManagerAnswer;
use quorate_wire::api::{GetClusterStatusResponse, Node, NodeCondition, Task, TaskState};
use semver::Version;

use super::health::{Baseline, Fate, lost_peer, process_problem};
use super::survey::{Service, Survey};
use super::way_back::WayBack;
use super::{order, preflight};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::commands::cluster::remote::package::Kind;
use crate::commands::cluster::upgrade::observe::Cluster;
use crate::commands::cluster::upgrade::plan::{Member, Role};

static TARGET: Version = Version::new(0, 10, 0);

/// `+` marks an upgraded machine and `!` an unhealthy one. Managers start with `m`, and `m1` leads.
fn name_and_version(word: &str) -> (&str, &str) {
    (word.trim_end_matches(['+', '!']), if word.contains('+') { "0.10.0" } else { "0.9.0" })
}

fn cluster(words: &str) -> Cluster {
    let mut cluster = Cluster { id: "ours".into(), ..Cluster::default() };
    for word in words.split(' ') {
        let (name, version) = name_and_version(word);
        let problem = word.contains('!').then(|| "is down".to_owned());
        let agent = Member { name: name.into(), role: Role::Agent, version: version.into(), problem };
        if name.starts_with('m') {
            let role = if name == "m1" { Role::Leader } else { Role::Follower };
            cluster.members.push(Member { role, ..agent.clone() });
        }
        cluster.members.push(agent);
        cluster.nodes.push(Node { name: name.into(), hostname: name.into(), ..Node::default() });
    }
    cluster
}

fn reporting(words: &str, status: GetClusterStatusResponse) -> Cluster {
    Cluster {
        responses: vec![ManagerAnswer { endpoint: String::new(), answer: Ok(status) }],
        ..cluster(words)
    }
}

fn machine(word: &str) -> Survey {
    let (name, version) = name_and_version(word);
    let manager =
        if name.starts_with('m') { format!("manager={name}\ncluster=ours\n") } else { String::new() };
    let output = format!(
        "hostname={name}\nclaim=\nfree=409600 /var\n\nunit=quorate-agent.service\nbaseline=\n\n\
         unit=quorate.service\npid=7\nexecutable=/usr/bin/quorate\nrunning=quorate {version}\nagent={name}\n{manager}"
    );
    Survey::parse(&format!("root@{name}"), &output)
}

fn changed(word: &str, change: impl FnOnce(&mut Service)) -> Survey {
    let mut survey = machine(word);
    change(&mut survey.services[0]);
    survey
}

fn order_of(cluster: &Cluster, listed: &str) -> Result<String, Failure> {
    let surveys: Vec<Survey> = listed.split(' ').map(machine).collect();
    let surveys: Vec<&Survey> = surveys.iter().collect();
    preflight::check_machines(&surveys, cluster, &[], &TARGET)?;
    let steps = order::steps(&surveys, cluster, &TARGET)?;
    Ok(steps.iter().map(|step| surveys[step.host].hostname.as_str()).collect::<Vec<_>>().join(" "))
}

#[test]
fn each_listed_machine_restarts_once_in_the_safe_order() {
    for (members, listed, order) in [
        ("a1 m1 m2 m3", "a1 m1 m3 m2", "m2 m3 m1 a1"),
        ("a1 m1 m2+ m3", "a1 m1 m2+ m3", "m3 m1 a1"),
        ("a1! a2 m1 m2+ m3", "m1 m3", "m3 m1"),
        ("a1 a2 m1+", "a2", "a2"),
        ("m1+", "m1+", ""),
    ] {
        assert_eq!(order_of(&cluster(members), listed).unwrap(), order, "{members}");
    }
}

#[test]
fn separate_services_restart_apart_and_a_small_cluster_has_an_outage() {
    let mut survey = changed("m1", |service| service.manager = None);
    survey.services.extend(changed("m1", |service| service.agent = None).services);
    let steps = order::steps(&[&survey], &cluster("m1"), &TARGET).unwrap();
    assert_eq!(steps.iter().map(|step| step.service.manager.is_some()).collect::<Vec<_>>(), [true, false]);
    assert!(order::causes_outage(&steps, &cluster("m1 m2+")));
    assert!(!order::causes_outage(&steps, &cluster("m1 m2+ m3+")));
    assert!(!order::causes_outage(&steps[1..], &cluster("m1")));
}

#[test]
fn a_wrong_list_or_an_unhealthy_cluster_is_refused() {
    for (members, listed, code, cause) in [
        ("m1 m2 m3", "m2", exit::INVALID, "need the upgrade: m1, m3"),
        ("m1", "m1 m1", exit::INVALID, "are both m1"),
        ("m1", "m1 m2", exit::CONFLICT, "not a member"),
        ("m1 m2+! m3", "m1 m3", exit::QUORUM_AT_RISK, "follower m2 is down"),
        ("m1 a1!", "m1 a1", exit::QUORUM_AT_RISK, "agent a1 is down"),
        ("m1+ a1+! a2", "a2", exit::QUORUM_AT_RISK, "agent a1 is down"),
        ("m1 m2 m3", "m1 m2 m3+", exit::QUORUM_AT_RISK, "m3 unexpectedly reports"),
        ("m1 m2+ m3+", "m1 m2 m3+", exit::QUORUM_AT_RISK, "m2 unexpectedly reports"),
    ] {
        let failure = order_of(&cluster(members), listed).unwrap_err();
        assert!(failure.exit == code && failure.message().contains(cause), "{members}: {failure:?}");
    }
    let fragile = || GetClusterStatusResponse { failure_tolerance: Some(0), ..Default::default() };
    assert_eq!(
        order_of(&reporting("m1 m2 m3", fragile()), "m1 m2 m3").unwrap_err().exit,
        exit::QUORUM_AT_RISK
    );
    assert_eq!(order_of(&reporting("m1", fragile()), "m1").unwrap(), "m1");
}

#[test]
fn a_namesake_from_another_cluster_and_a_downgrade_are_refused() {
    let check = |survey: Survey| {
        preflight::check_machines(&[&survey], &cluster("m1+ a1"), &["known".into()], &TARGET)
    };
    assert!(check(changed("a1", |service| service.key = Some("known".into()))).is_ok());
    for (survey, cause) in [
        (changed("a1", |service| service.key = Some("other".into())), "not a member"),
        (changed("m1", |service| service.cluster = Some("theirs".into())), "not a member"),
        (Survey { hostname: "staging".into(), ..machine("a1") }, "not a member"),
        (changed("a1", |service| service.running = Some(Version::new(1, 0, 0))), "downgrade"),
        (changed("a1", |service| service.installed = Some(Version::new(1, 0, 0))), "downgrade"),
    ] {
        assert!(check(survey).unwrap_err().message().contains(cause), "{cause}");
    }
}

#[test]
fn an_executable_from_before_the_floor_is_refused() {
    let old = || Some(Version::new(0, 4, 0));
    for (survey, who) in [
        (changed("a1", |service| service.running = old()), "agent a1"),
        (changed("a1", |service| service.installed = old()), "agent a1"),
        (changed("m1+", |service| service.installed = old()), "manager m1"),
    ] {
        let failure = preflight::check_machines(&[&survey], &cluster("m1+ a1"), &[], &TARGET).unwrap_err();
        assert!(failure.message().starts_with(&format!("{who} runs a release before 0.5.0")), "{failure:?}");
    }
}

#[test]
fn a_machine_needs_a_replaceable_executable_and_room() {
    let kind = |path: &str| {
        preflight::installed_kind(&changed("m1", |service| service.executable = path.into())).ok()
    };
    assert_eq!(kind("/usr/bin/quorate"), Some(Kind::Deb));
    assert_eq!(kind("/usr/local/bin/quorate"), Some(Kind::Tarball));
    assert_eq!(kind("/root/.cargo/bin/quorate"), None);
    assert_eq!(preflight::installed_kind(&Survey::default()).unwrap_err().exit, exit::UNAVAILABLE);
    assert!(preflight::check_space(&machine("m1"), 40 << 20).is_ok());
    let failure = preflight::check_space(&machine("m1"), 50 << 20).unwrap_err();
    assert_eq!(failure.message(), "root@m1 has 400 MiB free on /var, but the upgrade needs 406 MiB");
}

fn task(id: &str) -> Task {
    let running = TaskState::Running.into();
    Task {
        id: id.into(),
        job: "web".into(),
        state: running,
        desired_state: running,
        ready: true,
        ..Task::default()
    }
}

#[test]
fn tasks_must_be_as_healthy_as_before() {
    let before = [task("t1"), Task { ready: false, slot: 1, ..task("t0") }];
    let baseline = Baseline::new(&Service::default(), &cluster("m1"), &before, Vec::new());
    assert_eq!(baseline.tasks.len(), 1);
    let ended = |state: TaskState| Task { state: state.into(), ready: false, ..task("t1") };
    for (now, fate) in [
        (before.to_vec(), Fate::Unharmed),
        (vec![], Fate::Unharmed),
        (vec![ended(TaskState::Complete)], Fate::Unharmed),
        (vec![Task { job_version: 2, ..task("t2") }], Fate::Unharmed),
        (vec![Task { restarts: 1, ..task("t1") }], Fate::Restarted),
        (vec![ended(TaskState::Failed), task("t2")], Fate::Restarted),
        (vec![ended(TaskState::Failed), Task { slot: 1, ..task("t2") }], Fate::NotReady),
        (vec![Task { ready: false, ..task("t1") }], Fate::NotReady),
        (vec![Task { runtime_down: true, ..task("t1") }], Fate::NotReady),
        (vec![Task { ready: false, ..task("t2") }], Fate::NotReady),
    ] {
        assert_eq!(baseline.tasks[0].fate(&now), fate, "{now:?}");
    }
}

#[test]
fn a_service_is_healthy_only_with_the_new_version_everywhere_and_no_new_condition() {
    let service = machine("a1+").services.remove(0);
    let problems = |before: &Cluster, now: &Cluster| {
        Baseline::new(&service, before, &[], Vec::new()).problems(&service, now, &[], &TARGET)
    };
    let mut full = cluster("a1+");
    full.nodes[0].conditions.push(NodeCondition { kind: "disk-pressure".into(), message: String::new() });
    assert!(problems(&full, &full).is_empty());
    assert_eq!(problems(&cluster("a1"), &full), ["the node has the condition disk-pressure"]);
    assert_eq!(
        problems(&full, &cluster("a1!")),
        ["agent a1 is down", "agent a1 has not reported version 0.10.0"]
    );

    assert_eq!(process_problem(&service, &service, &TARGET), None);
    for (now, cause) in [
        (machine("a1"), "not running 0.10.0"),
        (changed("a1+", |now| now.pid = Some("8".into())), "keeps restarting"),
        (changed("a1+", |now| now.network_daemon = Some(Version::new(0, 9, 0))), "network daemon"),
    ] {
        assert!(process_problem(&service, &now.services[0], &TARGET).unwrap().contains(cause));
    }
}

#[test]
fn a_service_is_not_blamed_for_the_loss_of_another_manager() {
    let service = machine("m2+").services.remove(0);
    let members = cluster("m1! m2+! m3").members;
    assert_eq!(lost_peer("manager m1", &service, &members).unwrap().name, "m1");
    for check in ["manager m2", "manager m3", "docker"] {
        assert!(lost_peer(check, &service, &members).is_none(), "{check}");
    }
}

#[test]
fn the_old_executable_is_promised_only_while_an_old_manager_holds_the_version() {
    let way = |members: &str, cluster_version| {
        let cluster = reporting(members, GetClusterStatusResponse { cluster_version, ..Default::default() });
        WayBack::of_manager(&machine("m3"), Some(&cluster), Some(3), &TARGET)
    };
    assert_eq!(way("m1 m2+ m3+", 3), WayBack::RollBack);
    assert_eq!(way("m1+ m2+ m3+ a1", 4), WayBack::Restore);
    assert_eq!(way("m1+ m2+ m3", 3), WayBack::Unknown);
    assert_eq!(way("m1+ m2+ m3+", 3), WayBack::Unknown);
    assert_eq!(WayBack::of_manager(&machine("m3"), None, Some(3), &TARGET), WayBack::Unknown);
}

#[test]
fn a_machine_that_boots_into_a_half_installed_version_is_unverified() {
    let survey = |dpkg: &str, running: &str| {
        let baseline = r#"{"unless_running":"0.9.0"}"#;
        let output = format!(
            "dpkg={dpkg}\n\nunit=quorate.service\nbaseline={baseline}\npid=7\nrunning=quorate {running}\n"
        );
        Survey::parse("m1", &output)
    };
    let rebooted = survey("unpacked", "0.10.0");
    assert!(rebooted.is_half_installed);
    assert!(rebooted.services[0].unverified(&TARGET).is_some());
    let undisturbed = survey("installed", "0.9.0");
    assert!(!undisturbed.is_half_installed);
    assert!(undisturbed.services[0].baseline.is_none());
}

/// Runs only the check of `roll-back.sh`, on `m2` and with `status` as the output of `cluster status`.
fn may_roll_back(status: &serde_json::Value, option: &str) -> bool {
    let (functions, _) = include_str!("roll-back.sh").split_once("\nexec 9>").unwrap();
    let script = format!("mock() {{ echo \"$response\"; }}\n{functions}\ncheck_cluster");
    let response = format!("{status:#}");
    let variables = [
        ("state", "unused"),
        ("executable", "mock"),
        ("units", "unused"),
        ("managers", "m2"),
        ("manager_dirs", ""),
        ("cluster_version", "3"),
        ("option", option),
        ("response", response.as_str()),
    ];
    std::process::Command::new("sh").arg("-c").arg(script).envs(variables).output().unwrap().status.success()
}

#[test]
fn a_rollback_spares_the_quorum_and_respects_the_cluster_version() {
    for (voters, tolerates, responding, version, option, is_allowed) in [
        (3, 1, "m2", 3, "", true),
        (3, 0, "m2", 3, "", false),
        (3, 0, "m2", 3, "--force", true),
        (3, 0, "m3", 3, "", true),
        (2, 0, "m2", 3, "", true),
        (3, 1, "m2", 4, "--force", false),
    ] {
        let status = serde_json::json!({
            "leader": "m1",
            "voters": voters,
            "tolerates": tolerates,
            "managers": [{"clusterVersion": version, "meta": {"manager": responding}}],
        });
        assert_eq!(may_roll_back(&status, option), is_allowed, "{option} {status}");
    }
}
