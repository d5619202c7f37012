use super::*;
use crate::{Options, load_isolated};

const FILE: &str = "
name: shop
services:
  db:
    image: postgres
    volumes: [replica:/data]
  web:
    image: web
    command: [serve]
    environment: {A: file, B: file}
    ports: ['8080:80']
    volumes: [uploads:/uploads, /cache]
    depends_on: [db]
    deploy: {replicas: 3}
    healthcheck: {test: [CMD, check]}
    x-quorate: {routes: [{host: shop.example.com}]}
  vpn:
    image: vpn
    network_mode: service:db
volumes:
  uploads:
  replica: {x-quorate: {perSlot: true}}
";

fn convert(service: &str, overrides: &Overrides, one_off: &OneOff) -> (JobSpec, Vec<String>) {
    let options = Options { overlay: Some(overrides.to_source(service)), ..Options::default() };
    let project = load_isolated("compose.yaml", FILE, &options).unwrap();
    let service = project.services.iter().find(|one| one.name == service).unwrap();
    let (spec, warnings) = OneOff { suffix: "0a".to_owned(), ..one_off.clone() }.job(service, None);
    assert_eq!(spec.validate(), Ok(()));
    (spec, warnings)
}

fn words(text: &str) -> Vec<String> {
    text.split(' ').map(str::to_owned).collect()
}

#[test]
fn it_runs_once_with_the_services_data_and_none_of_its_traffic() {
    let (spec, warnings) =
        convert("web", &Overrides::default(), &OneOff { remove: true, ..OneOff::default() });
    assert_eq!((spec.name.as_str(), warnings.len()), ("shop-web-run-0a", 0));
    assert!(spec.runs_at_most_once());
    assert!(spec.ports.is_empty() && spec.job_options.routes.is_empty() && spec.replica_name().is_none());
    assert!(spec.task_options.networks.iter().all(|network| network.aliases.is_empty()));
    assert_eq!(spec.job_options.depends_on[0].job, "shop-db");
    assert_eq!(spec.volume_requests().map(|one| one.source).collect::<Vec<_>>(), ["shop_uploads"]);
    assert_eq!(spec.main_container().unwrap().probes().count(), 0);
    let expected = OneOffOptions {
        job: "shop-web".to_owned(),
        attach: true,
        remove: true,
        anonymous_volumes: words("/cache"),
    };
    assert_eq!(spec.task_options.one_off, Some(expected));
}

#[test]
fn flags_override_the_file_and_are_not_interpolated() {
    let command = vec!["sh".to_owned(), "echo \"$HOME\" ${x:?}\n, }".to_owned()];
    let overrides = Overrides {
        command: command.clone(),
        environment: words("A B=$flag"),
        ports: words("9090:90"),
        ..Overrides::default()
    };
    let (spec, _) = convert("web", &overrides, &OneOff { keeps_ports: true, ..OneOff::default() });
    let container = spec.main_container().unwrap();
    assert_eq!(container.args, command);
    assert_eq!((container.env["A"].as_str(), container.env["B"].as_str()), ("file", "$flag"));
    assert_eq!(spec.ports.values().filter_map(|port| port.host).collect::<Vec<_>>(), [9090]);

    let overrides = Overrides { entrypoint: Some("sh -c 'a b'".to_owned()), ..Overrides::default() };
    let (spec, _) = convert("web", &overrides, &OneOff::default());
    let container = spec.main_container().unwrap();
    assert_eq!(container.command, ["sh", "-c", "a b"]);
    assert!(container.args.is_empty());
}

#[test]
fn a_replicas_own_volume_is_only_read_and_its_sidecars_are_left_out() {
    let (spec, warnings) = convert("db", &Overrides::default(), &OneOff::default());
    let names: Vec<String> = spec.volume_requests().map(|one| one.name(&spec, Slot(0))).collect();
    assert_eq!(names, ["shop-db.shop_replica.0"]);
    assert!(spec.main_container().unwrap().mounts[0].read_only);
    assert_eq!((spec.containers.len(), warnings.len()), (1, 1));
}
