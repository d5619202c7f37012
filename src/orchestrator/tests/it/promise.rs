//! What `survive: node-loss` does to data, replicas and images, and how the promise is admitted and watched.

use std::{collections::BTreeSet, time::Duration};

use quorate_base::Clock;
use quorate_model::{
    ImagePull, JobKind, JobSpec, Name, NodeCondition, NodeId, NodeStatus, Task, TaskStatus, Volume,
    survival::{MAX_RETRY_DELAY, NODE_LOSS},
};
use quorate_orchestrator::{
    image_copies,
    promises::{admission, watch},
    survival::{Inputs, Member},
};
use quorate_state::{
    lab,
    pb::{self, stack_operation, volume_operation::Action},
    preemption,
    volume::standby,
};
use quorate_wire::{agent::ImageVolume, api::SurvivalVerdict};

use crate::{
    alerts::{add_webhook, pass},
    cluster::{Cluster, service},
    conditions::{in_shop, summary},
    paths::{following, mount, named, only_on, writing},
    scenario::{Scenario, apply, drain, release, reserving},
    shutdown,
    volume_copies::{lead, places, state},
    volumes::{database, has, scenario, storage},
};

fn promising(mut spec: JobSpec) -> JobSpec {
    spec.job_options.survive = NODE_LOSS.into();
    in_shop(spec)
}

fn deployed(specs: impl IntoIterator<Item = JobSpec>) -> Scenario {
    let mut s = scenario(&[4, 4, 4]);
    specs.into_iter().for_each(|spec| s.run(apply(spec), 0));
    lead(&mut s, 20);
    s
}

fn tasks<'a>(s: &'a Scenario, job: &str) -> Vec<&'a Task> {
    let job = state(s).job_named(&Name::default_namespace(), &job.parse().unwrap()).unwrap();
    state(s).tasks_of(job.id).filter(|task| state(s).is_ready(task)).map(AsRef::as_ref).collect()
}

fn is_fenced(s: &Scenario, job: &str) -> bool {
    state(s).is_fenced(tasks(s, job)[0])
}

fn standby_node(s: &Scenario, job: &str) -> String {
    standby::copy_for(state(s), tasks(s, job)[0]).unwrap().home().unwrap().to_owned()
}

fn confirm_controls(s: &mut Scenario) {
    for task in state(s).clone().tasks().filter(|task| task.is_control_pending()) {
        s.cluster
            .tell(task.id, TaskStatus { control_done: task.control().generation(), ..task.status.clone() });
    }
}

fn set_status(s: &mut Scenario, node: u32, status: NodeStatus) {
    s.cluster.judge(NodeId(node), status);
    lead(s, 70);
}

#[test]
fn the_line_comes_and_goes_without_a_restart_and_a_fence_counts_once_it_is_confirmed() {
    let mut s = deployed([in_shop(database(1, 0))]);
    let before = s.ids();
    s.run(apply(promising(database(1, 0))), 0);
    lead(&mut s, 5);
    assert_eq!(places(&s), "Standby@n1 web.data.0@n0");
    assert!(state(&s).needs_lease(&s.ready()[0]) && !is_fenced(&s, "web"));
    confirm_controls(&mut s);
    assert!(is_fenced(&s, "web"));
    assert_eq!(s.ready()[0].control().max_restart_delay(), Some(MAX_RETRY_DELAY));

    s.run(apply(in_shop(database(1, 0))), 0);
    lead(&mut s, 5);
    assert_eq!(places(&s), "web.data.0@n0");
    assert!(!state(&s).needs_lease(&s.ready()[0]));
    assert_eq!(s.ready()[0].control().max_restart_delay(), None);
    assert_eq!(s.ids(), before);
}

#[test]
fn a_copy_is_not_promoted_over_a_task_that_never_heard_of_its_fence() {
    let mut s = deployed([in_shop(database(1, 0))]);
    s.run(apply(promising(database(1, 0))), 0);
    lead(&mut s, 5);
    set_status(&mut s, 0, NodeStatus::Down);
    assert_eq!(places(&s), "Standby@n1 web.data.0@n0");
}

#[test]
fn all_users_of_a_path_are_fenced_and_follow_it_through_repeated_losses() {
    let mut reader = in_shop(named("reader", following(service(1), "/srv/app", true)));
    reader.job_options.survive = "none".into();
    let stateless =
        release(named("front", service(1)), "app:1", |update| update.order = "start-first".into());
    let mut s = deployed([promising(writing("/srv/app"))]);
    for spec in [reader, promising(stateless)] {
        s.run(apply(spec), 20);
    }
    for _ in 0..4 {
        assert_eq!(["web", "reader", "front"].map(|job| is_fenced(&s, job)), [true, true, false]);
        let home = s.nodes()[0];
        set_status(&mut s, home, NodeStatus::Down);
        assert_eq!(tasks(&s, "reader")[0].node, tasks(&s, "web")[0].node);
        set_status(&mut s, home, NodeStatus::Ready);
        assert_eq!(summary(&s.cluster), "Healthy");
    }
}

#[test]
fn a_volume_of_the_image_is_protected_once_it_is_found_and_is_not_dropped_with_the_line() {
    let mut s = deployed([promising(service(1))]);
    assert!(!state(&s).needs_lease(&s.ready()[0]));
    let found = ImageVolume {
        engine_name: "a".repeat(64),
        path: "/data".into(),
        container: "app".into(),
        task_id: s.ids()[0].0,
    };
    s.run(Action::Report(pb::StorageReport { found: vec![found], ..storage(0, 4) }), 0);
    lead(&mut s, 5);
    confirm_controls(&mut s);
    set_status(&mut s, 0, NodeStatus::Down);
    assert_eq!(s.nodes(), [1]);
    assert!(is_fenced(&s, "web"));
    has(&s.refused(apply(in_shop(service(1)))), "choose keep or discard");
}

#[test]
fn data_that_gets_no_copy_gets_no_fence() {
    let mut disabled = promising(database(1, 0));
    disabled.job_options.standby.get_or_insert_default().disabled = true;
    let global = promising(JobSpec { kind: JobKind::Global, ..named("agent", database(1, 0)) });
    let s = deployed([disabled, global]);
    assert!(!places(&s).contains("Standby"), "{}", places(&s));
    assert!(!is_fenced(&s, "web") && !is_fenced(&s, "agent"));
    assert_eq!(summary(&s.cluster), "Healthy");
}

#[test]
fn replicas_share_the_last_machine_and_part_again_when_another_returns() {
    let with_clock = mount(service(2), Volume::Bind { source: "/etc/localtime".into() }, false);
    for spec in [with_clock, database(2, 0)] {
        let mut s = deployed([promising(spec)]);
        set_status(&mut s, 0, NodeStatus::Down);
        set_status(&mut s, 1, NodeStatus::Down);
        assert_eq!(s.nodes(), [2, 2]);
        set_status(&mut s, 0, NodeStatus::Ready);
        assert_eq!(BTreeSet::from_iter(s.nodes()), [0, 2].into());

        let spread = s.ids();
        s.run(apply(only_on("n2", reserving(named("busy", service(1)), 700))), 0);
        set_status(&mut s, 1, NodeStatus::Ready);
        assert_eq!(s.ids(), spread, "load moves nothing");
    }
}

/// The jobs on n0, deployed while the other nodes were away.
fn gathered(specs: impl IntoIterator<Item = JobSpec>) -> Scenario {
    let mut s = scenario(&[4, 4, 4]);
    (1..3).for_each(|node| s.cluster.judge(NodeId(node), NodeStatus::Down));
    specs.into_iter().for_each(|spec| s.run(apply(promising(spec)), 20));
    (1..3).for_each(|node| s.cluster.judge(NodeId(node), NodeStatus::Ready));
    s
}

fn fill(s: &mut Scenario, node: &str, cpu_millis: u64) {
    s.run(apply(only_on(node, reserving(named(&format!("on-{node}"), service(1)), cpu_millis))), 0);
}

#[test]
fn copies_of_one_machine_do_not_count_on_the_same_room() {
    let mut s = gathered(["web", "db"].map(|name| reserving(named(name, database(1, 0)), 400)));
    ["n1", "n2"].into_iter().for_each(|node| fill(&mut s, node, 500));
    lead(&mut s, 20);
    assert_ne!(standby_node(&s, "web"), standby_node(&s, "db"));
    set_status(&mut s, 0, NodeStatus::Down);
    assert_eq!(["web", "db"].map(|job| tasks(&s, job).len()), [1, 1]);
}

#[test]
fn only_the_copy_whose_task_gets_the_room_is_promoted() {
    let mut s = gathered(["web", "db"].map(|name| reserving(named(name, database(1, 0)), 400)));
    fill(&mut s, "n1", 500);
    fill(&mut s, "n2", 900);
    lead(&mut s, 20);
    set_status(&mut s, 0, NodeStatus::Down);
    assert_eq!(places(&s).matches("Kept").count(), 1, "{}", places(&s));
    set_status(&mut s, 0, NodeStatus::Ready);
    assert_eq!(["web", "db"].map(|job| tasks(&s, job).len()), [1, 1]);
}

#[test]
fn the_copies_of_a_placement_group_are_on_one_node() {
    let member = |name| {
        let mut spec = promising(named(name, database(1, 0)));
        spec.job_options.placement.get_or_insert_default().group = "machine".into();
        spec
    };
    let mut s = deployed([member("web")]);
    fill(&mut s, "n1", 100);
    s.run(apply(member("db")), 0);
    lead(&mut s, 20);
    assert_eq!(["web", "db"].map(|job| standby_node(&s, job)), ["n1", "n1"]);
}

#[test]
fn a_copy_leaves_a_full_node_only_for_one_with_room() {
    let mut s = deployed([promising(reserving(database(1, 0), 400))]);
    for node in ["n1", "n2"] {
        fill(&mut s, node, 700);
        lead(&mut s, 20);
        assert_eq!(places(&s), "Standby@n2 web.data.0@n0");
    }
}

#[test]
fn a_stateless_replacement_leaves_the_room_of_a_promotion() {
    let mut s = gathered([reserving(database(1, 0), 600), reserving(named("front", service(1)), 300)]);
    fill(&mut s, "n1", 200);
    fill(&mut s, "n2", 600);
    lead(&mut s, 20);
    set_status(&mut s, 0, NodeStatus::Down);
    assert_eq!(["web", "front"].map(|job| tasks(&s, job)[0].node), [1, 2].map(|id| Some(NodeId(id))));
}

#[test]
fn a_stateless_task_that_escapes_a_shutdown_leaves_the_room_of_a_promotion() {
    let mut s = gathered([reserving(database(1, 0), 600), reserving(named("front", service(1)), 300)]);
    fill(&mut s, "n1", 200);
    fill(&mut s, "n2", 600);
    lead(&mut s, 20);
    assert_eq!(standby_node(&s, "web"), "n1");
    shutdown::shut_down(&mut s);
    s.wait(1);
    assert_eq!(tasks(&s, "front")[0].node, Some(NodeId(2)));
}

#[test]
fn a_replacement_that_may_preempt_leaves_the_room_of_a_promotion() {
    let front = reserving(named("front", service(1)), 300);
    let mut s = gathered([reserving(database(1, 0), 600), front.clone()]);
    s.run(apply(in_shop(front)), 0);
    s.run(preemption::configure(true), 0);
    fill(&mut s, "n1", 200);
    let mut victim = only_on("n2", reserving(named("victim", service(1)), 800));
    victim.priority = 10;
    s.run(apply(victim), 0);
    lead(&mut s, 20);
    set_status(&mut s, 0, NodeStatus::Down);
    assert_eq!(["web", "front"].map(|job| tasks(&s, job)[0].node), [1, 2].map(|id| Some(NodeId(id))));
}

#[test]
fn a_replica_leaves_a_node_where_a_promotion_would_lack_its_room() {
    for (used, node) in [(300, 1), (400, 2), (700, 1)] {
        let mut data = reserving(database(1, 0), 500);
        data.job_options.standby.get_or_insert_default().node = "n1".into();
        let mut s = gathered([data, reserving(named("front", service(2)), 200)]);
        s.cluster.judge(NodeId(2), NodeStatus::Down);
        lead(&mut s, 120);
        fill(&mut s, "n1", used);
        set_status(&mut s, 2, NodeStatus::Ready);
        let nodes = BTreeSet::from_iter(tasks(&s, "front").iter().filter_map(|task| task.node));
        assert_eq!(nodes, [0, node].map(NodeId).into(), "with {used} used");
    }
}

#[test]
fn spreading_leaves_the_room_of_a_promotion() {
    for (used, nodes) in [(300, 2), (400, 1)] {
        let mut s = gathered([reserving(database(1, 0), 500), reserving(named("front", service(2)), 200)]);
        fill(&mut s, "n1", used);
        fill(&mut s, "n2", 900);
        lead(&mut s, 120);
        assert_eq!(standby_node(&s, "web"), "n1");
        assert_eq!(BTreeSet::from_iter(tasks(&s, "front").iter().map(|task| task.node)).len(), nodes);
    }
}

#[test]
fn an_image_that_is_never_pulled_gets_a_spare_only_under_the_promise() {
    let mut spec = in_shop(service(1));
    spec.containers.values_mut().for_each(|container| container.pull = ImagePull::Never);
    let mut cluster = Cluster::preparing(3);
    for (spec, copies) in [(spec.clone(), 0), (promising(spec), 2)] {
        cluster.submit(spec);
        cluster.converge();
        assert_eq!(image_copies::plan(&cluster.lab.state, cluster.lab.now).wanted.len(), copies);
    }
}

/// The kinds of the gaps for which a spec is refused.
fn objections(cluster: &Cluster, spec: JobSpec) -> Vec<String> {
    let before = &cluster.lab.state;
    let mut after = cluster.lab.clone();
    after.job(promising(spec)).unwrap();
    let inputs = Inputs::new(before, after.now);
    let judged = admission::judge(before, &after.state, &inputs, &Name::default_namespace(), "stack shop");
    judged.introduced.into_iter().map(|gap| gap.kind).collect()
}

#[test]
fn a_change_is_refused_for_its_own_gaps_and_not_for_an_outage() {
    let mut cluster = Cluster::preparing(2);
    assert_eq!(objections(&cluster, service(1)), [""; 0]);
    assert_eq!(objections(&cluster, only_on("n0", service(1))), ["constraint"]);
    cluster.judge(NodeId(1), NodeStatus::Down);
    assert_eq!(objections(&cluster, service(1)), [""; 0], "the gap ends with the outage");
    assert_eq!(objections(&cluster, only_on("n0", service(1))), ["constraint"]);

    cluster.submit(promising(service(1)));
    cluster.converge();
    assert_eq!(objections(&cluster, lab::with_image(service(1), "app:2")), [""; 0]);
    assert_eq!(objections(&cluster, named("fix", service(1))), [""; 0]);
    cluster.judge(NodeId(1), NodeStatus::Ready);
    assert_eq!(objections(&cluster, only_on("n0", service(1))), ["constraint"]);
}

#[test]
fn a_first_promise_counts_on_a_machine_that_was_drained_and_shut_down() {
    let mut cluster = Cluster::preparing(2);
    cluster.run(drain("n1", None).into());
    assert_eq!(objections(&cluster, service(1)), [""; 0]);
    let mut facts = cluster.lab.state.node(NodeId(1)).unwrap().facts.clone();
    facts.conditions.insert(NodeCondition::ShuttingDown, "test".to_owned());
    cluster.lab.node_with(1, facts).unwrap();
    cluster.judge(NodeId(1), NodeStatus::Down);
    assert_eq!(objections(&cluster, service(1)), [""; 0]);
    assert_eq!(objections(&cluster, reserving(service(1), 2000)), ["capacity"]);
}

#[test]
fn a_manager_that_is_down_counts_for_a_first_promise_and_may_have_its_device() {
    for (machines, expected) in [(3, &[][..]), (2, &["quorum"][..])] {
        let mut cluster = Cluster::preparing(machines);
        cluster.judge(NodeId(1), NodeStatus::Down);
        let mut spec = promising(service(1));
        spec.containers.values_mut().next().unwrap().options.devices.push("/dev/ttyUSB0".into());
        let mut after = cluster.lab.clone();
        after.job(spec).unwrap();
        let paths = vec![pb::DevicePath { path: "/dev/ttyUSB0".into(), nodes: vec![0] }];
        after.done(pb::DeviceOperation { paths }.into()).unwrap();
        let before = &cluster.lab.state;
        let member = |id: u32| Member { name: format!("n{id}"), is_voter: true, is_healthy: id != 1 };
        let inputs =
            Inputs { members: (0..machines).map(member).collect(), ..Inputs::new(before, after.now) };
        let judged =
            admission::judge(before, &after.state, &inputs, &Name::default_namespace(), "stack shop");
        assert_eq!(Vec::from_iter(judged.introduced.iter().map(|gap| gap.kind.as_str())), expected);
        assert_eq!(judged.forecast.promise(), SurvivalVerdict::Fails);
    }
}

#[test]
fn only_a_lasting_breach_of_the_promise_is_recorded_and_it_ends_at_once() {
    let (mut cluster, _) = Cluster::with(2, promising(service(2)));
    add_webhook(&mut cluster);
    let mut seen = watch::Watch::default();
    let mut now = Clock::system().monotonic();
    // Returns the number of writes and the notifications.
    let mut spend = |cluster: &mut Cluster, status, passes| {
        cluster.judge(NodeId(1), status);
        let mut writes = 0;
        for _ in 0..passes {
            cluster.converge();
            now = now.saturating_add(Duration::from_secs(5));
            let view = &cluster.lab.state;
            let changes = seen.changes(view, &watch::reports(view, &Inputs::new(view, cluster.lab.now)), now);
            writes += changes.broken.len() + changes.ended.len();
            cluster.run(stack_operation::Action::RecordPromises(changes).into());
        }
        let alerts = pass(cluster).into_iter().filter(|line| line.contains("promise-broken"));
        (writes, String::from_iter(alerts))
    };
    for status in [NodeStatus::Down, NodeStatus::Ready] {
        assert_eq!(spend(&mut cluster, status, 4), (0, String::new()));
    }
    let (writes, alert) = spend(&mut cluster, NodeStatus::Down, 30);
    assert_eq!(writes, 1);
    has(&alert, "+promise-broken stack shop: ");
    has(&alert, "would not survive the loss of n0");
    has(&summary(&cluster), "Degraded survival/");
    let (writes, alert) = spend(&mut cluster, NodeStatus::Ready, 1);
    assert_eq!(writes, 1);
    has(&alert, "-promise-broken stack shop: ");
    assert_eq!(summary(&cluster), "Healthy");
}
