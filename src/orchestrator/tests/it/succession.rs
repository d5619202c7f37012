//! A job serves until others of its stack can take over.

use std::collections::BTreeSet;

use quorate_base::time::Timestamp;
use quorate_model::{Job, JobKind, JobSpec, JobStatus, Mount, Name, Port, TaskId, TaskState};
use quorate_orchestrator::{conditions, stack};
use quorate_state::{
    Command, State, lab,
    pb::{
        ImageOperation, NetworkPeer, Preparation, PreparationFailure, PreparationState, StackApply,
        Succession, network_operation, stack_operation::Action,
    },
    stack::{
        succession::{self, Need, Release},
        write_of,
    },
};
use quorate_wire::{
    agent::network_map,
    api::ServiceVerdict,
    common::{NetworkSettings, Route},
};

use crate::{
    cluster::Cluster,
    scenario::{apply, reserving, with_volume},
};

fn service(name: &str) -> JobSpec {
    let mut spec = lab::spec(name, JobKind::Service { replicas: 1 }).unwrap();
    spec.job_options.stack = "shop".to_owned();
    spec
}

fn publishing(mut spec: JobSpec, number: u16) -> JobSpec {
    let mut port = Port { container: 80, host: Some(number), ..Port::default() };
    port.options.publish.get_or_insert_default().mode = "ingress".to_owned();
    spec.ports.insert("http".parse().unwrap(), port);
    spec
}

fn site(name: &str) -> JobSpec {
    let mut spec = publishing(service(name), 8101);
    spec.job_options.routes.push(Route { host: "shop.test".into(), ..Default::default() });
    spec
}

/// The job with a volume that it writes.
fn writing(spec: JobSpec) -> JobSpec {
    let mut spec = with_volume(spec);
    let mount = Mount { volume: "data".parse().unwrap(), target: "/data".into(), read_only: false };
    spec.containers.values_mut().for_each(|container| container.mounts.push(mount.clone()));
    spec
}

struct Shop(Cluster);

impl Shop {
    fn of(specs: &[JobSpec]) -> Self {
        Self::on(Cluster::new(1), specs)
    }

    fn on(mut cluster: Cluster, specs: &[JobSpec]) -> Self {
        let settings = NetworkSettings { mode: "overlay".into(), ..Default::default() };
        cluster.run(network_operation::Action::Configure(settings).into());
        let peer =
            NetworkPeer { node: cluster.nodes[0].0, address: "192.0.2.1".into(), ..Default::default() };
        cluster.run(network_operation::Action::Announce(peer).into());
        let mut shop = Self(cluster);
        shop.up(specs);
        shop.0.wait_out();
        shop
    }

    fn state(&self) -> &State {
        &self.0.lab.state
    }

    fn job(&self, name: &str) -> Option<&Job> {
        self.state().job_named(&Name::default_namespace(), &name.parse().unwrap()).map(AsRef::as_ref)
    }

    /// Writes what `up --remove-orphans` does.
    fn up(&mut self, specs: &[JobSpec]) {
        let namespace = Name::default_namespace();
        let started: BTreeSet<&str> = specs.iter().map(|spec| spec.name.as_str()).collect();
        let stored = self.state().stack_services(&namespace, "shop");
        let orphans: Vec<_> = stored.filter(|job| !started.contains(job.name.as_str())).cloned().collect();
        let removed = orphans.iter().map(|job| job.id).collect();
        let release =
            Release { namespace: &namespace, stack: "shop", specs, started, removed, keeps_serving: true };
        let records = succession::plan(self.state(), &release);
        let mut commands = Vec::new();
        for job in &orphans {
            let planned = records.iter().find(|record| record.job == job.name.as_str());
            if planned
                .or_else(|| self.state().succession(job))
                .is_none_or(|record| record.successors.is_empty())
            {
                let name = job.name.clone();
                commands.push(Command::DeleteJob {
                    namespace: namespace.clone(),
                    name,
                    purge: true,
                    expect: None,
                });
            }
        }
        commands.extend(records.into_iter().map(|record| Command::from(Action::PlanSuccession(record))));
        commands.extend(specs.iter().cloned().map(apply));
        let writes = commands.iter().filter_map(|command| write_of(command, None)).collect();
        let change =
            StackApply { namespace: "default".into(), stack: "shop".into(), writes, ..Default::default() };
        self.0.run(Action::Apply(change).into());
    }

    /// One pass of the leader, while the agents do nothing.
    fn lead(&mut self) {
        self.0.lab.pass(stack::POLL);
        self.0.settle();
        // One step can make another stale, which the leader then plans again.
        let plan = |shop: &Self| stack::reconcile(shop.state(), shop.0.lab.now, Timestamp::EPOCH);
        for _ in 0..plan(self).len() {
            if let Some(command) = plan(self).into_iter().next() {
                self.0.run(command);
            }
        }
        self.0.settle();
        let attempts = self.state().list::<Preparation>("");
        let running = attempts.filter(|one| one.state() == PreparationState::Running);
        let report: Vec<_> =
            running.map(|one| Preparation { state: PreparationState::Ready.into(), ..one.clone() }).collect();
        if !self.0.prepares && !report.is_empty() {
            self.0.run(ImageOperation { report, ..Default::default() }.into());
            self.lead();
        }
    }

    /// Two minutes in which every task of `broken` fails to start. `check` must hold throughout.
    fn work(&mut self, broken: &str, check: impl Fn(&Self)) {
        for _ in 0..480 {
            self.lead();
            check(self);
            for task in self.placed(broken) {
                self.0.end(task, TaskState::Failed);
            }
            self.0.step_agents();
        }
    }

    fn placed(&self, name: &str) -> Vec<TaskId> {
        let tasks = self.job(name).into_iter().flat_map(|job| self.state().tasks_of(job.id));
        tasks.filter(|task| task.holds_resources()).map(|task| task.id).collect()
    }

    /// The jobs whose ready tasks the network map gives the port to.
    fn at_port(&self, number: u32) -> String {
        let map = network_map(self.state());
        let serves = |id: u32| {
            let mut ready = map.endpoints.values().filter(|task| task.service == id && task.ready);
            ready.any(|task| task.ports.iter().any(|port| port.ingress == number))
        };
        let publishing =
            map.services.iter().filter(|(_, one)| one.ingress.iter().any(|port| port.port == number));
        publishing.filter(|(id, _)| serves(**id)).map(|(_, one)| one.name.as_str()).collect()
    }

    /// The jobs that have a route in the network map.
    fn at_route(&self) -> String {
        let map = network_map(self.state());
        map.services.values().filter(|one| !one.routes.is_empty()).map(|one| one.name.as_str()).collect()
    }

    fn verdict(&self, name: &str) -> ServiceVerdict {
        let all = conditions::services(self.state(), &Name::default_namespace(), "shop", 0, self.0.lab.now);
        all.iter().find(|status| status.job == name).unwrap().verdict()
    }

    fn is_settled(&self) -> bool {
        self.state().count::<Succession>() == 0
    }

    /// Ends the only running preparation.
    fn prepare(&mut self, failure: Option<&str>) {
        let [mut attempt] = Vec::from_iter(self.state().list::<Preparation>("").cloned()).try_into().unwrap();
        attempt.set_state(if failure.is_some() { PreparationState::Failed } else { PreparationState::Ready });
        let node = attempt.node;
        let failure = failure.map(|reason| PreparationFailure {
            node,
            reason: reason.into(),
            permanent: true,
            ..Default::default()
        });
        attempt.failures.extend(failure);
        self.0.run(ImageOperation { report: vec![attempt], ..Default::default() }.into());
    }
}

fn has_one_writer(shop: &Shop) {
    assert!(shop.placed("db").is_empty() || shop.placed("postgres").is_empty());
}

fn is_always_served(shop: &Shop) {
    assert!(["web", "app"].contains(&shop.at_port(8101).as_str()), "{:?}", shop.at_port(8101));
    assert_eq!(shop.at_route(), shop.at_port(8101));
}

#[test]
fn a_renamed_service_serves_until_its_successor_is_healthy() {
    let mut shop = Shop::of(&[site("web")]);
    shop.up(&[site("app")]);
    let revision = shop.state().stack_revision(&Name::default_namespace(), "shop").unwrap();
    assert_eq!(Vec::from_iter(revision.jobs.iter().map(|job| job.name.as_str())), ["app"]);

    shop.work("nothing", is_always_served);
    assert_eq!(shop.at_port(8101), "app");
    assert!(shop.job("web").is_none() && shop.is_settled());
}

#[test]
fn it_outlasts_a_broken_release_and_gives_way_to_the_fixed_one() {
    let mut shop = Shop::of(&[site("web")]);
    let old = shop.placed("web");
    shop.up(&[site("app")]);
    shop.work("app", is_always_served);
    assert_eq!(shop.placed("web"), old);

    shop.up(&[lab::with_image(site("app"), "app:2")]);
    shop.work("nothing", is_always_served);
    assert!(shop.job("web").is_none());
}

#[test]
fn going_back_after_a_broken_rename_restarts_nothing() {
    let mut shop = Shop::of(&[site("web")]);
    let old = shop.placed("web");
    shop.up(&[site("app")]);
    shop.work("app", is_always_served);
    shop.up(&[site("web")]);
    shop.work("app", is_always_served);
    assert_eq!(shop.placed("web"), old);
    assert!(shop.job("app").is_none() && shop.is_settled());
}

#[test]
fn a_job_that_gives_up_a_port_keeps_its_tasks_until_the_port_has_moved() {
    let mut shop = Shop::of(&[site("web")]);
    let old = shop.placed("web");
    shop.up(&[site("app"), service("web")]);
    shop.work("app", is_always_served);
    assert_eq!(shop.placed("web"), old);

    shop.up(&[lab::with_image(site("app"), "app:2"), service("web")]);
    shop.work("nothing", is_always_served);
    assert_eq!(shop.at_port(8101), "app");
    assert_ne!(shop.placed("web"), old);
    assert!(shop.is_settled());
}

#[test]
fn two_jobs_swap_their_ports() {
    let mut shop = Shop::of(&[publishing(service("a"), 8111), publishing(service("b"), 8112)]);
    shop.up(&[publishing(service("a"), 8112), publishing(service("b"), 8111)]);
    assert_eq!([shop.at_port(8111), shop.at_port(8112)], ["a", "b"]);
    shop.work("nothing", |_| {});
    assert_eq!([shop.at_port(8111), shop.at_port(8112)], ["b", "a"]);
    assert!(shop.is_settled());
}

#[test]
fn a_successor_on_the_same_data_waits_for_its_image_and_then_for_the_old_task() {
    let mut shop = Shop::on(Cluster::preparing(1), &[writing(service("db"))]);
    shop.up(&[writing(service("postgres"))]);
    shop.work("nothing", has_one_writer);
    assert_eq!(shop.verdict("db"), ServiceVerdict::Healthy);

    shop.prepare(None);
    (0..40).for_each(|_| shop.lead());
    assert_eq!(shop.job("db").unwrap().status, JobStatus::Stopped);
    assert_eq!(shop.placed("postgres"), []);

    shop.work("nothing", has_one_writer);
    assert_eq!(shop.verdict("postgres"), ServiceVerdict::Healthy);
    assert!(shop.job("db").is_none());
}

#[test]
fn a_missing_image_stops_nothing() {
    let mut shop = Shop::on(Cluster::preparing(1), &[writing(service("db"))]);
    let old = shop.placed("db");
    shop.up(&[writing(service("postgres"))]);
    shop.lead();
    shop.prepare(Some("no such image"));
    shop.work("nothing", has_one_writer);
    assert_eq!(shop.placed("db"), old);
    assert_eq!(shop.verdict("postgres"), ServiceVerdict::Failed);
}

#[test]
fn the_old_writer_comes_back_if_its_successor_fails() {
    let database = |name| writing(publishing(service(name), 5432));
    let mut shop = Shop::of(&[database("db")]);
    let old = shop.placed("db");
    shop.up(&[database("postgres")]);
    shop.work("postgres", has_one_writer);
    assert_ne!(shop.placed("db"), old);
    assert_eq!(shop.at_port(5432), "db");
    assert_eq!(shop.verdict("postgres"), ServiceVerdict::Failed);

    shop.up(&[database("postgres")]);
    shop.work("nothing", has_one_writer);
    assert_eq!(shop.at_port(5432), "postgres");
    assert!(shop.is_settled());
}

#[test]
fn all_writers_come_back_if_one_of_their_successors_fails() {
    let mut shop = Shop::of(&[writing(site("web")), writing(service("worker"))]);
    shop.up(&[writing(site("front")), writing(service("jobs"))]);
    shop.work("front", |_| {});
    assert_eq!([shop.verdict("web"), shop.verdict("worker")], [ServiceVerdict::Healthy; 2]);
}

#[test]
fn a_job_stops_first_if_its_successor_needs_its_room() {
    let mut shop = Shop::of(&[reserving(service("web"), 700)]);
    shop.up(&[reserving(service("app"), 700)]);
    shop.work("nothing", |_| {});
    assert_eq!(shop.verdict("app"), ServiceVerdict::Healthy);
    assert!(shop.job("web").is_none());
}

#[test]
fn it_does_not_stop_for_a_successor_that_fits_nowhere() {
    let mut shop = Shop::of(&[site("web")]);
    shop.up(&[reserving(site("app"), 5000)]);
    shop.work("nothing", |shop| assert_eq!(shop.at_port(8101), "web"));
}

#[test]
fn removing_the_successor_leaves_the_old_job_as_an_orphan() {
    let mut shop = Shop::of(&[site("web")]);
    shop.up(&[site("app")]);
    shop.0.delete("app", true);
    shop.work("nothing", |shop| assert_eq!(shop.at_port(8101), "web"));
    assert!(shop.is_settled());
}

#[test]
fn an_orphan_is_in_the_way_only_of_what_the_file_did_not_share_before() {
    let shop = Shop::of(&[site("web"), writing(service("db")), writing(service("backup"))]);
    let need = |orphan, spec| succession::need_of_orphan(shop.state(), shop.job(orphan).unwrap(), &spec);
    assert_eq!(need("web", site("app")), Some(Need::Port(8101)));
    assert_eq!(need("web", publishing(site("app"), 8102)), Some(Need::Route("shop.test/".into())));
    assert_eq!(need("db", writing(service("postgres"))), Some(Need::Data("data".into())));
    assert_eq!(need("db", writing(service("backup"))), None);
    assert_eq!(need("db", site("app")), None);
}
