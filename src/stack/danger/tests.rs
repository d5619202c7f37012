use quorate_compose::{Options, load_isolated};

use super::*;

fn load(services: &str, password: Option<&str>) -> Project {
    let text = format!("name: s\nservices: {{{services}}}\nvolumes: {{data: {{}}, other: {{}}}}");
    let environment = password.map(|value| ("PASSWORD".to_owned(), value.to_owned())).into_iter().collect();
    load_isolated("compose.yaml", &text, &Options { environment, ..Options::default() }).unwrap()
}

/// The stack of `old` with a password, before it becomes `new` without one.
fn change(old: &str, new: &str) -> (Project, Before) {
    let variables = old.contains("PASSWORD").then(|| "PASSWORD".to_owned()).into_iter().collect();
    let old = load(old, Some("hunter2"));
    let new = load(new, None);
    let jobs: Vec<JobSpec> = old.services.into_iter().map(|service| service.spec).collect();
    let names = jobs.iter().map(|spec| spec.name.to_string());
    let removed_jobs = names.filter(|job| crate::service_of(&new, job).is_none()).collect();
    (new, Before { jobs, removed_jobs, variables, ..Before::default() })
}

fn kinds((project, before): &(Project, Before)) -> Vec<DangerKind> {
    let found = dangers(project, before);
    assert!(!format!("{found:?}").contains("hunter2"));
    found.iter().map(Danger::kind).collect()
}

#[test]
fn a_variable_that_is_still_used_must_not_lose_its_value() {
    for environment in
        ["{PASSWORD: '${PASSWORD}'}", "[PASSWORD]", "{URL: 'db://a:${PASSWORD}@db'}", "{P: '${PASSWORD:-x}'}"]
    {
        let file = format!("app: {{image: a, environment: {environment}}}");
        assert_eq!(kinds(&change(&file, &file)), [DangerKind::EmptiedVariable], "{environment}");
    }
    let emptied = change("app: {image: a, environment: {A: b}}", "app: {image: a, environment: {A: ''}}");
    assert_eq!(kinds(&emptied), [DangerKind::EmptiedVariable]);
}

#[test]
fn a_deleted_variable_or_service_is_a_danger_only_at_a_takeover() {
    let mut deleted = change("app: {image: a, environment: {A: b}}, tool: {image: b}", "app: {image: a}");
    assert_eq!(kinds(&deleted), []);
    deleted.1.foreign_jobs = ["s-app".to_owned(), "s-tool".to_owned()].into();
    assert_eq!(kinds(&deleted), [DangerKind::EmptiedVariable, DangerKind::RemovedService]);
}

#[test]
fn a_service_and_its_successor_must_find_their_data_in_the_same_place() {
    for (new, is_dangerous) in [
        ("db: {image: 'pg:2', volumes: ['data:/d', 'other:/o']}", false),
        ("postgres: {image: 'pg:1', volumes: ['data:/d']}", false),
        ("web: {image: web}", false),
        ("report: {image: 'pg:1', command: psql}", false),
        ("db: {image: 'pg:1'}", true),
        ("db: {image: 'pg:1', volumes: ['other:/d']}", true),
        ("db: {image: 'pg:1', volumes: ['data:/elsewhere']}", true),
        ("postgres: {image: 'mirror/pg:2'}", true),
        ("postgres: {image: other, volumes: ['other:/d']}", true),
    ] {
        let found = kinds(&change("db: {image: 'pg:1', volumes: ['data:/d']}", new));
        assert_eq!(found, Vec::from_iter(is_dangerous.then_some(DangerKind::DroppedData)), "{new}");
    }
}

#[test]
fn the_volume_of_an_image_is_lost_by_a_new_name_another_image_or_a_mount_over_it() {
    for (new, count) in [
        ("db: {image: 'pg:2'}", 0),
        ("postgres: {image: pg}", 1),
        ("db: {image: other}", 1),
        ("db: {image: pg, volumes: ['data:/d']}", 1),
    ] {
        let mut changed = change("db: {image: pg}", new);
        changed.1.image_volumes.push(ImageVolume { job: "s-db".into(), target: "/d".into() });
        assert_eq!(kinds(&changed).len(), count, "{new}");
    }
}

#[test]
fn a_built_service_has_a_successor_although_its_image_has_another_name() {
    let built = |job: &str| format!("{job}: {{image: '{PREFIX}default/s-{job}:1'}}");
    let mut changed = change(&built("db"), &built("pg"));
    changed.1.image_volumes.push(ImageVolume { job: "s-db".into(), target: "/d".into() });
    assert_eq!(kinds(&changed), [DangerKind::DroppedData]);
}

#[test]
fn many_removed_files_are_counted() {
    let paths = (1..=7).map(|number| number.to_string()).collect();
    let found = of_files(&RemovedFiles { service: "web".into(), source: "./site".into(), paths });
    assert_eq!(found.message, "service web would lose 1, 2, 3, 4, 5 and 2 more files from ./site");
}
