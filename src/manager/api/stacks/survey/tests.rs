use quorate_model::{
    Constraint, JobKind, Mount, Resources, Volume, VolumeOptions, capability, job::SERVICE_LABEL,
};
use quorate_state::{
    lab::{self, Lab},
    pb::{VolumeLocate, volume_operation::Action},
};

use super::*;

fn cluster() -> Lab {
    let mut lab = Lab::new();
    for number in 0..3 {
        let mut facts = lab::facts(Resources { cpu_millis: 1000, memory_bytes: 1 << 30 });
        facts.capabilities = capability::supported();
        lab.node_with(number, facts).unwrap();
    }
    lab
}

/// A service that writes a path or an external volume.
fn writing(location: &str) -> JobSpec {
    let source = location.to_owned();
    let volume = if location.starts_with('/') {
        Volume::Bind { source }
    } else {
        Volume::Named { source, options: VolumeOptions::default() }
    };
    let mut spec = lab::spec("web", JobKind::Service { replicas: 1 }).unwrap();
    let key: Name = "data".parse().unwrap();
    spec.labels.insert(SERVICE_LABEL.to_owned(), "web".to_owned());
    spec.volumes.insert(key.clone(), volume);
    let mount = Mount { volume: key, target: "/data".into(), read_only: false };
    spec.containers.values_mut().next().unwrap().mounts.push(mount);
    spec.job_options.placement.get_or_insert_default().with_data = vec![location.to_owned()];
    spec
}

fn only_on(node: &str, mut spec: JobSpec) -> JobSpec {
    spec.placement.constraints = vec![Constraint::parse("", &format!("node.name == {node}")).unwrap()];
    spec
}

/// One letter for each node: `f` if the location has files there, `e` if it is empty, `-` if absent, `?` if silent.
fn choose(lab: &Lab, spec: &JobSpec, location: &str, nodes: &str) -> Result<String, String> {
    let respond = |(number, letter): (usize, char)| {
        let found = "fe".contains(letter).then(|| (location.to_owned(), letter == 'f'));
        let data = LocatedData { found: found.into_iter().collect(), ..LocatedData::default() };
        (format!("n{number}").parse().unwrap(), (letter != '?').then_some(data))
    };
    let survey = Survey(nodes.chars().enumerate().map(respond).collect());
    let records = survey.locate(&lab.state, spec, false, &mut Vec::new()).map_err(|why| why.reason)?;
    assert_eq!((records.len(), records[0].location.as_str(), records[0].written), (1, location, true));
    Ok(records[0].node.clone())
}

fn record(lab: &mut Lab, location: &str, node: &str) {
    let locate = VolumeLocate {
        namespace: "default".into(),
        location: location.into(),
        node: node.into(),
        written: true,
        ..VolumeLocate::default()
    };
    lab.done(Action::Locate(locate).into()).unwrap();
}

#[test]
fn the_node_with_the_data_is_chosen_in_any_spelling() {
    let lab = cluster();
    assert_eq!(choose(&lab, &writing("/srv//a/."), "/srv/a", "ef?").unwrap(), "n1");
    assert_eq!(choose(&lab, &writing("legacy"), "legacy", "--f").unwrap(), "n2");
    assert_eq!(choose(&lab, &writing("/srv/a"), "/srv/a", "---").unwrap(), "");
}

#[test]
fn an_empty_stand_in_is_refused() {
    let mut lab = cluster();
    let refusal =
        |lab: &Lab, spec: &JobSpec, nodes| choose(lab, spec, &spec.data_neighbors()[0], nodes).unwrap_err();
    assert!(
        refusal(&lab, &only_on("n0", writing("/srv/a")), "ef-").contains("n1, which the constraints exclude")
    );
    assert!(refusal(&lab, &writing("/srv/a"), "e-?").contains("n2 did not respond"));
    assert_eq!(choose(&lab, &only_on("n0", writing("/srv/a")), "/srv/a", "--?").unwrap(), "");
    assert!(refusal(&lab, &writing("legacy"), "---").contains("does not exist"));

    let mut declared = writing("shop_data");
    for volume in declared.volumes.values_mut() {
        let options = VolumeOptions { managed: true, ..VolumeOptions::default() };
        *volume = Volume::Named { source: "shop_data".into(), options };
    }
    let reason = refusal(&lab, &declared, "-f-");
    assert!(reason.contains("would start empty") && !reason.contains("restore"), "{reason}");
    declared.job_options.backup.get_or_insert_default().target = "/mnt/backups".into();
    let reason = refusal(&lab, &declared, "-f-");
    assert!(reason.find("compose restore").unwrap() < reason.find("volume import").unwrap(), "{reason}");

    record(&mut lab, "/srv", "n0");
    assert!(refusal(&lab, &writing("/srv/a"), "-f-").contains("/srv is on n0"));
    assert_eq!(choose(&lab, &writing("/srv/a"), "/srv/a", "---").unwrap(), "n0");
}

#[test]
fn every_path_within_a_mount_must_be_on_its_node() {
    let mut lab = cluster();
    record(&mut lab, "/srv/a", "n0");
    record(&mut lab, "/srv/b", "n1");
    let check = |spec: &JobSpec| check_nodes(&lab.state, spec, &mut Vec::new()).map_err(|why| why.reason);
    assert!(check(&writing("/srv")).unwrap_err().contains("/srv/b is on n1, but /srv/a is on n0"));
    assert!(check(&only_on("n2", writing("/srv/a"))).unwrap_err().contains("the constraints exclude"));
    assert_eq!(check(&writing("/srv/b/c")), Ok(()));
}

#[test]
fn a_refusal_names_the_mount_of_its_location() {
    let mut spec = writing("/srv/a");
    let key: Name = "other".parse().unwrap();
    spec.volumes.insert(key.clone(), Volume::Bind { source: "/srv//b/".into() });
    let mount = Mount { volume: key, target: "/other".into(), read_only: false };
    spec.containers.values_mut().next().unwrap().mounts.push(mount);
    let field = |location: &str| mount_refusal(&spec, location, String::new()).path;
    assert!(field("/srv/a").ends_with(".mounts[0]"));
    assert!(field("/srv/b").ends_with(".mounts[1]"));
    assert_eq!(field("/srv/c"), "mounts");
}
