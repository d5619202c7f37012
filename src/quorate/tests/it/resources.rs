//! Networks, services, volumes, configs and the gateway's settings through the CLI. No container runs.

use quorate_base::test_util::ReservedPort;

use crate::support::cluster::Cluster;

#[test]
fn resources_are_created_listed_and_removed_only_when_unused() {
    let cluster = Cluster::start(0);
    network_settings(&cluster);
    networks_and_services(&cluster);
    volumes(&cluster);
    configs(&cluster);
    gateway(&cluster);
}

fn network_settings(cluster: &Cluster) {
    let dynamic_ports = "31000-31099";
    cluster.expect(2, "network configure", &["no setting to change"]);
    cluster.expect(5, "network configure --task-range 10.224.0.0/16", &["overlap"]);
    cluster.expect(
        0,
        &format!("network configure --dynamic-ports {dynamic_ports} --dry-run"),
        &[dynamic_ports],
    );
    assert!(!cluster.ok("network status").contains(dynamic_ports));
    cluster.ok(&format!("network configure --dynamic-ports {dynamic_ports}"));
    cluster.expect(0, "network status", &["bridge", dynamic_ports]);
}

fn networks_and_services(cluster: &Cluster) {
    cluster.expect(0, "service ls", &["no services"]);
    cluster.ok("network create back --internal --label tier=data");
    cluster.expect(7, "network create back", &["back"]);
    assert_eq!(cluster.ok("network ls -q --selector tier=data"), "default/back\n");
    cluster.expect(0, "network ls --selector tier=web", &["no networks"]);

    cluster.run(0, &["name: db, replicas: 0, image: db, networks: [back]"], &[]);
    assert_eq!(cluster.json("network inspect back")["network"]["internal"], true);
    cluster.expect(0, "network inspect back", &["tier=data", "db"]);
    cluster.expect(0, "service ls", &["db", "0/0", "back"]);
    cluster.expect(0, "service inspect db", &["service default/db", "0 of 0 ready", "back"]);
    cluster.expect(7, "network rm back", &["db"]);

    cluster.ok("job rm db --yes");
    cluster.expect(6, "service inspect db", &["db"]);
    cluster.ok("network rm back");
    cluster.expect(6, "network inspect back", &["back"]);
}

fn volumes(cluster: &Cluster) {
    cluster.until("volume classes -q", "dev/local");
    cluster.expect(5, "volume create data --size much", &["--size"]);
    cluster.expect(0, "volume create data", &["its first task decides its node"]);
    cluster.expect(0, "volume inspect data", &["volume default/data"]);
    cluster.expect(6, "volume inspect dta", &["did you mean data?"]);
    cluster.expect(2, "volume rm data", &["--yes"]);
    assert_eq!(cluster.ok("volume ls -q"), "default/data\n");
    cluster.ok("volume rm data --yes");
    assert_eq!(cluster.ok("volume ls"), "no volumes\n");
    cluster.expect(6, "volume inspect data", &["data"]);
}

fn configs(cluster: &Cluster) {
    cluster.home.write("first", "one");
    cluster.home.write("second", "two");
    cluster.expect(6, "config rotate site second", &["site"]);
    cluster.ok("config create site first");
    cluster.expect(0, "config rotate site second", &["version 2"]);
    assert_eq!(cluster.ok("config inspect site --value"), "two");
    assert_eq!(cluster.ok("config ls -q"), "default/site\n");
    cluster.ok("config rm site --yes");
    assert_eq!(cluster.ok("config ls"), "no configs\n");
}

fn gateway(cluster: &Cluster) {
    let closed = ReservedPort::new().unwrap();
    let directory = format!("https://{}/directory", closed.addr());
    cluster.expect(5, "gateway acme nonsense", &[]);
    assert_eq!(cluster.ok("gateway acme"), "ACME is off\n");
    cluster.ok(&format!("gateway acme {directory} --email ops@example.com"));
    cluster.expect(0, "gateway acme", &[&directory, "ops@example.com"]);
    assert_eq!(cluster.ok("gateway certificates -q"), "");
    cluster.expect(6, "gateway renew unrouted.test", &["unrouted.test"]);
    cluster.ok("gateway acme off");
    assert_eq!(cluster.ok("gateway acme"), "ACME is off\n");
}
