use quorate_compose::{Options, load_isolated};

use super::*;
use crate::fingerprint;

/// A source and its stack, which runs change as a worker would.
#[derive(Default)]
struct World {
    deployed: Vec<JobSpec>,
    memory: SourceMemory,
}

fn load(services: &str) -> (Vec<JobSpec>, Fingerprints) {
    let text = format!("name: s\nservices: {{{services}}}");
    let project = load_isolated("compose.yaml", &text, &Options::default()).unwrap();
    let of_service = |service: &quorate_compose::Service| {
        (service.spec.name.to_string(), fingerprint(&project, service, &[]))
    };
    let fingerprints = project.services.iter().map(of_service).collect();
    (project.services.into_iter().map(|service| service.spec).collect(), fingerprints)
}

impl World {
    fn with(services: &str) -> Self {
        let mut world = Self::default();
        world.push(services);
        world
    }

    /// Returns what the run has applied and removed. A job fails if its image is `bad`.
    fn run(&mut self, services: &str, is_requested: bool) -> String {
        let (wanted, fingerprints) = load(services);
        let basis = SourceBasis { memory: Some(self.memory.clone()), is_requested, ..SourceBasis::default() };
        let selection = select(&Vec::from_iter(&wanted), fingerprints, &self.deployed, &basis);
        let applied: Vec<JobSpec> =
            wanted.into_iter().filter(|spec| selection.applied.contains(spec.name.as_str())).collect();
        let is_bad =
            |spec: &&JobSpec| spec.containers.values().any(|one| one.image.as_deref() == Some("bad"));
        let unhealthy = names(applied.iter().filter(is_bad));
        if unhealthy.is_empty() {
            self.deployed.retain(|spec| selection.untouched.contains(spec.name.as_str()));
            self.deployed.extend(applied);
            self.memory = selection.after_success(self.memory.clone());
        } else {
            self.memory.failed.clone_from(&selection.held);
            self.memory.failed.extend(selection.failed_changes(&selection.changed, &unhealthy));
        }
        let removed = selection.removed.iter().map(|job| format!("-{job}"));
        Vec::from_iter(selection.applied.iter().cloned().chain(removed)).join(" ").replace("s-", "")
    }

    fn push(&mut self, services: &str) -> String {
        self.run(services, false)
    }
}

#[test]
fn a_commit_touches_only_what_differs_and_a_sync_everything() {
    let mut world = World::with("db: {image: a}, web: {image: a, depends_on: [db]}");
    assert_eq!(world.push("db: {image: a}, web: {image: a, depends_on: [db]}"), "");
    assert_eq!(world.push("db: {image: b}, web: {image: a, depends_on: [db]}"), "db");
    assert_eq!(world.push("db: {image: b}"), "-web");
    assert_eq!(world.run("db: {image: b}", true), "db");
}

#[test]
fn failed_inputs_wait_until_they_change_or_someone_asks() {
    let mut world = World::with("db: {image: a}, web: {image: a}");
    assert_eq!(world.push("db: {image: bad}, web: {image: a}"), "db");
    assert_eq!(world.push("db: {image: bad}, web: {image: a}"), "");
    assert_eq!(world.push("db: {image: bad}, web: {image: b, ports: ['8080:80']}"), "web");
    assert_eq!(world.memory.failed.len(), 1);
    assert_eq!(world.run("db: {image: bad}, web: {image: b, ports: ['8080:80']}", true), "db web");
    assert_eq!(world.push("db: {image: a}, web: {image: b, ports: ['8080:80']}"), "");
    assert!(world.memory.failed.is_empty());
}

#[test]
fn the_rest_of_a_failed_commit_goes_out_with_its_fix() {
    let mut world = World::with("db: {image: a}, web: {image: a}");
    assert_eq!(world.push("postgres: {image: bad}, web: {image: b}"), "postgres web -db");
    assert_eq!(world.push("postgres: {image: bad}, web: {image: b}"), "");
    assert_eq!(world.push("postgres: {image: bad}, web: {image: c, depends_on: [postgres]}"), "");
    assert_eq!(world.push("postgres: {image: a}, web: {image: b}"), "postgres web -db");
}

#[test]
fn a_job_is_tried_again_if_the_dependency_that_changed_with_it_is_corrected() {
    let mut world = World::with("db: {image: a}, web: {image: a, depends_on: [db]}");
    assert_eq!(world.push("db: {image: b}, web: {image: bad, depends_on: [db]}"), "db web");
    assert_eq!(world.push("db: {image: c}, web: {image: bad, depends_on: [db]}"), "db web");
}

#[test]
fn one_shots_followers_and_moving_tags_are_applied_with_a_change() {
    let file = |db: &str, web: &str| {
        format!(
            "db: {{image: {db}}}, migrate: {{image: a}}, edge: {{image: a, pull_policy: always}}, \
             cache: {{image: a, depends_on: {{db: {{condition: service_started, restart: true}}}}}}, \
             web: {{image: {web}, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
        )
    };
    let mut world = World::with(&file("a", "a"));
    assert_eq!(world.push(&file("a", "b")), "edge migrate web");
    assert_eq!(world.push(&file("b", "b")), "cache db edge");
}

#[test]
fn a_service_waits_for_its_failed_migration() {
    let file = |migrate: &str, web: &str| {
        format!(
            "migrate: {{image: {migrate}}}, \
             web: {{image: {web}, depends_on: {{migrate: {{condition: service_completed_successfully}}}}}}"
        )
    };
    let mut world = World::with(&file("a", "a"));
    assert_eq!(world.push(&file("bad", "b")), "migrate web");
    assert_eq!(world.push(&file("bad", "c")), "");
    assert_eq!(world.push(&file("b", "c")), "migrate web");
}

#[test]
fn a_job_that_was_held_before_the_source_had_a_memory_can_be_removed() {
    let mut world = World { deployed: load("db: {image: a}, web: {image: a}").0, ..World::default() };
    world.push("db: {image: a}, web: {image: bad}");
    world.push("db: {image: b}, web: {image: bad}");
    assert_eq!(world.push("db: {image: b}"), "-web");
}

#[test]
fn an_unchanged_job_is_not_blamed_beside_a_changed_one() {
    let fingerprints = load("migrate: {image: a}, web: {image: a}").1;
    let all: Jobs = fingerprints.keys().cloned().collect();
    let selection = Selection { fingerprints, changed: ["s-web".to_owned()].into(), ..Selection::default() };
    let failed = selection.failed_changes(&all, &["s-migrate".to_owned()].into()).unwrap();
    assert_eq!(failed.culprits, ["s-web"]);
}

#[test]
fn what_was_added_or_removed_by_hand_stays_until_a_sync() {
    let mut world = World::with("db: {image: a}, web: {image: a}");
    world.deployed = load("db: {image: a}, tool: {image: a}").0;
    assert_eq!(world.push("db: {image: a}, web: {image: a}"), "");
    assert_eq!(world.run("db: {image: a}, web: {image: a}", true), "db web -tool");
}
