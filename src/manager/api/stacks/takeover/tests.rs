use quorate_model::{
    Constraint, JobKind, JobSpec, Mount, Name, Resources, Volume, VolumeOptions, capability,
    job::SERVICE_LABEL,
    options::{FilesOptions, MountOptions},
};
use quorate_state::{
    lab::{self, Lab},
    pb::{VolumeCreate, volume_operation::Action},
    volume,
};
use quorate_wire::{
    agent::LocatedData,
    common::{ComposeContainer, ComposeMount, ComposeProject},
};

use super::{super::survey::Survey, plan::Site};

const ANONYMOUS: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

fn cluster() -> Lab {
    let mut lab = Lab::new();
    for number in 0..2 {
        let mut facts = lab::facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
        facts.capabilities = capability::supported();
        lab.node_with(number, facts).unwrap();
    }
    lab
}

/// The service `db`. A source is a cluster volume, an absolute path, or a directory of the project.
fn job(mounts: &[(&str, &str)]) -> JobSpec {
    let mut spec = lab::spec("shop-db", JobKind::Service { replicas: 1 }).unwrap();
    spec.labels.insert(SERVICE_LABEL.to_owned(), "db".to_owned());
    "shop".clone_into(&mut spec.job_options.stack);
    for (index, (source, target)) in mounts.iter().enumerate() {
        let key: Name = format!("v{index}").parse().unwrap();
        let options = VolumeOptions { managed: true, ..VolumeOptions::default() };
        let volume = if source.starts_with('/') {
            Volume::Bind { source: (*source).to_owned() }
        } else {
            Volume::Named { source: source.replace("./", "shop_"), options }
        };
        spec.volumes.insert(key.clone(), volume);
        let container = spec.containers.values_mut().next().unwrap();
        container.mounts.push(Mount { volume: key, target: (*target).to_owned(), read_only: false });
        if source.starts_with("./") {
            let files = Some(FilesOptions { source: (*source).to_owned(), ..FilesOptions::default() });
            container.options.mount_options.push(MountOptions {
                target: (*target).to_owned(),
                files,
                ..Default::default()
            });
        }
    }
    spec
}

fn project(running: bool, mounts: &[(&str, &str)]) -> ComposeProject {
    let mount = |(source, target): &(&str, &str)| {
        let is_path = source.starts_with('/');
        ComposeMount {
            target: (*target).to_owned(),
            volume: if is_path { String::new() } else { (*source).to_owned() },
            path: if is_path { (*source).to_owned() } else { format!("/docker/{source}") },
            has_content: true,
            changing: source.contains("data"),
            ..ComposeMount::default()
        }
    };
    let db = ComposeContainer {
        service: "db".to_owned(),
        number: 1,
        running,
        mounts: mounts.iter().map(mount).collect(),
        ..ComposeContainer::default()
    };
    ComposeProject {
        name: "shop".to_owned(),
        directory: "/srv/shop".to_owned(),
        containers: vec![db],
        ..Default::default()
    }
}

/// One line for each item: its treatment, its source, its volume, and whether it holds data.
fn plan(lab: &Lab, spec: JobSpec, project: &ComposeProject, is_filled: bool) -> Result<Vec<String>, String> {
    let site = Site { state: &lab.state, node: volume::node(&lab.state, "n0").unwrap(), project };
    let items = site.plan(&[spec], &|_, _| Some(is_filled))?;
    let line = |item: super::plan::Item| {
        let data = item.data;
        let holds_data = if data.holds_data { " data" } else { "" };
        let source = data.source.clone().unwrap().title();
        format!("{:?} {source} > {}{holds_data}", data.treatment(), data.volume)
    };
    Ok(items.into_iter().map(line).collect())
}

fn create(lab: &mut Lab, name: &str, node: &str) {
    let create = VolumeCreate {
        namespace: "default".into(),
        name: name.into(),
        node: node.into(),
        ..Default::default()
    };
    lab.done(Action::Create(create).into()).unwrap();
}

#[test]
fn a_replica_gets_the_host_name_of_the_container_whose_data_it_takes() {
    let lab = cluster();
    let names = |source: &str, hostname: &str| {
        let mounts = [(source, "/data")];
        let mut project = project(false, &mounts);
        project.containers[0].hostname = hostname.to_owned();
        let site =
            Site { state: &lab.state, node: volume::node(&lab.state, "n0").unwrap(), project: &project };
        let jobs = [job(if source == "unused" { &[] } else { &mounts })];
        let items = site.plan(&jobs, &|_, _| Some(false)).unwrap();
        let names = site.hostnames(&jobs, &items).into_iter();
        Vec::from_iter(names.map(|one| format!("{}/{} {}", one.job, one.slot, one.hostname)))
    };
    for source in ["shop_rows", "/srv/rows"] {
        assert_eq!(names(source, "3f2a09c1d7e4"), ["shop-db/0 3f2a09c1d7e4"]);
    }
    assert_eq!(names("unused", "3f2a09c1d7e4"), [""; 0]);
    assert_eq!(names("shop_rows", ""), [""; 0]);
}

#[test]
fn each_kind_of_data_finds_its_place() {
    let spec = job(&[
        ("shop_rows", "/rows"),
        ("shop_renamed", "/index"),
        ("./pgdata", "/moved"),
        ("./conf", "/conf"),
        ("/srv/media", "/media"),
    ]);
    let old = project(
        true,
        &[
            ("shop_rows", "/elsewhere"),
            ("shop_index", "/index"),
            ("/srv/shop/pgdata", "/var/lib/postgresql"),
            ("/srv/shop/conf", "/conf"),
            ("/srv/media", "/media"),
            (ANONYMOUS, "/cache"),
            ("/srv/dropped", "/dropped"),
        ],
    );
    let container = spec.containers.keys().next().unwrap().to_string();
    let of_image = volume::image_volumes::name_of(&spec, quorate_model::Slot(0), &container, "/cache");
    assert_eq!(
        plan(&cluster(), spec, &old, false).unwrap(),
        [
            &format!("Copy the anonymous volume at /cache > {of_image}"),
            "Copy the Docker volume shop_index > shop_renamed",
            "Copy the Docker volume shop_rows > shop_rows",
            "Copy /srv/shop/conf > shop_conf",
            "Copy /srv/shop/pgdata > shop_pgdata data",
            "InPlace /srv/media > ",
            "Unused /srv/dropped > ",
        ]
    );
}

#[test]
fn a_volume_with_data_is_never_overwritten_nor_preferred_to_a_running_project() {
    let mut lab = cluster();
    create(&mut lab, "shop_rows", "n0");
    let mounts = [("shop_rows", "/rows")];
    let outcome = |running, is_filled| plan(&lab, job(&mounts), &project(running, &mounts), is_filled);
    assert!(outcome(true, false).unwrap()[0].starts_with("Copy "));
    assert!(outcome(false, true).unwrap()[0].starts_with("Filled "));
    assert!(
        outcome(true, true).unwrap_err().contains("the project still writes the Docker volume shop_rows")
    );
}

#[test]
fn data_that_could_not_reach_its_tasks_is_refused() {
    let mounts = [("shop_rows", "/rows")];
    let old = project(true, &mounts);
    let mut elsewhere = job(&mounts);
    elsewhere.placement.constraints = vec![Constraint::parse("", "node.name == n1").unwrap()];
    assert!(
        plan(&cluster(), elsewhere, &old, false).unwrap_err().contains("constraints of job shop-db exclude")
    );

    let mut unreadable = old.clone();
    "the agent cannot read it".clone_into(&mut unreadable.containers[0].mounts[0].problem);
    assert!(plan(&cluster(), job(&mounts), &unreadable, false).unwrap_err().ends_with("cannot read it"));

    let mut lab = cluster();
    create(&mut lab, "shop_rows", "n1");
    assert!(plan(&lab, job(&mounts), &old, false).unwrap_err().contains("volume shop_rows is on n1"));
}

#[test]
fn a_size_must_leave_room_for_the_file_system() {
    let mounts = [("shop_rows", "/rows")];
    let mut old = project(true, &mounts);
    old.containers[0].mounts[0].size_bytes = 30 << 20;
    let with_size = |mebibytes: u64| {
        let mut spec = job(&mounts);
        for volume in spec.volumes.values_mut() {
            if let Volume::Named { options, .. } = volume {
                options.size = mebibytes << 20;
            }
        }
        plan(&cluster(), spec, &old, false)
    };
    assert!(with_size(32).unwrap_err().ends_with("a size of at least 48MiB"));
    assert_eq!(with_size(48).unwrap().len(), 1);
}

#[test]
fn a_stack_that_is_applied_without_a_takeover_leaves_no_data_behind() {
    let lab = cluster();
    let project = Some(project(false, &[("/srv/shop/data", "/data")]));
    let survey =
        Survey([("n0".parse().unwrap(), Some(LocatedData { project, ..LocatedData::default() }))].into());
    let mut spec = job(&[("./data", "/data")]);
    let refusal = survey.locate(&lab.state, &spec, false, &mut Vec::new()).unwrap_err();
    assert!(refusal.reason.contains("has its data in /srv/shop/data on n0"), "{refusal}");

    let options = &mut spec.containers.values_mut().next().unwrap().options.mount_options[0];
    options.files.as_mut().unwrap().size = 8;
    assert!(survey.locate(&lab.state, &spec, false, &mut Vec::new()).is_ok(), "it brings its own files");
}

#[test]
fn a_path_that_an_outside_container_writes_gets_no_second_writer() {
    let lab = cluster();
    let located = LocatedData {
        found: [("/srv/db".to_owned(), true)].into(),
        outside_writers: [("/srv/db".to_owned(), "old-db-1".to_owned())].into(),
        ..LocatedData::default()
    };
    let survey = Survey([("n0".parse().unwrap(), Some(located))].into());
    let mut spec = job(&[("/srv/db", "/data")]);
    spec.job_options.placement.get_or_insert_default().with_data = vec!["/srv/db".to_owned()];
    let refusal = survey.locate(&lab.state, &spec, false, &mut Vec::new()).unwrap_err();
    assert!(refusal.reason.contains("container old-db-1 on n0 writes /srv/db"), "{refusal}");

    spec.containers.values_mut().next().unwrap().mounts[0].read_only = true;
    assert!(survey.locate(&lab.state, &spec, false, &mut Vec::new()).is_ok());
}
