//! Ports, host names and networks.

use super::*;

#[test]
fn ports_and_hosts_have_one_owner() {
    for (first, key, second, message) in [
        ("ingress=81", "a/two", "ingress=81", "81/tcp is taken as an ingress port of job a/one"),
        ("ingress=81", "b/two", "host=81", "an ingress port of a job in namespace a"),
        ("host=81", "a/two", "ingress=79 count=5", "81/tcp is taken as a host port of job a/one"),
        ("host=81", "a/two", "host=81", ""),
        ("host=81", "a/one", "ingress=81", ""),
        ("ingress=81", "a/two", "ingress=81 udp", ""),
        ("", "a/two", "ingress=4790 udp", "tunnel"),
        ("ingress=80", "a/two", "route=x.test", "the gateway's port 80/tcp is taken"),
        ("ingress=80", "a/one", "route=x.test", ""),
        ("route=x.test", "a/two", "host=80", "a port of the gateway"),
        ("route=x.test", "a/two", "ingress=443", ""),
        ("route=x.test", "a/two", "route=X.test./", "is taken by job a/one"),
        ("route=x.test", "a/two", "route=x.test/api route=*.test", ""),
        ("route=x.test", "b/two", "route=x.test/api", "namespace a"),
        ("route=x.test", "b/two", "route=*.test", "namespace a"),
        ("route=*.test", "b/two", "route=x.test", "namespace a"),
        ("route=*.test", "b/two", "route=test route=a.b.test route=/", ""),
        ("route=/", "b/two", "route=/api", "the default host is taken"),
        ("", "a/two", "net=back", "there is no network a/back"),
    ] {
        let mut lab = cluster(json!({"mode": "overlay"}));
        expect(&mut lab, run("a/one", first), "");
        expect(&mut lab, run(key, second), message);
    }
}

#[test]
fn claims_last_until_a_deployment_succeeds_or_the_job_is_purged() {
    let lab = &mut cluster(json!({"mode": "overlay"}));
    let rival = || run("b/two", "ingress=81 route=x.test");
    expect(lab, run("a/one", "ingress=81 route=x.test"), "");
    let node = join(lab, 1);
    place(lab, "a/one", node).unwrap();
    succeed(lab, "a/one");
    expect(lab, run("a/one", "ingress=82"), "");
    expect(lab, rival(), "81/tcp is taken");
    expect(lab, rival(), "x.test is taken");
    expect(lab, rollback("a/one"), "");
    succeed(lab, "a/one");
    expect(lab, run("a/one", "ingress=82"), "");
    succeed(lab, "a/one");
    expect(lab, rival(), "");
    expect(lab, rollback("a/one"), "81/tcp is taken");
    expect(lab, stop("b/two", false), "");
    expect(lab, revert("a/one", 1), "81/tcp is taken");
    expect(lab, stop("b/two", true), "");
    expect(lab, revert("a/one", 1), "");
}

#[test]
fn a_network_is_in_use_until_its_last_task_ends() {
    let lab = &mut cluster(json!({"mode": "overlay"}));
    let record = pb::NetworkRecord { namespace: "a".into(), name: "back".into(), ..Default::default() };
    let delete = || Action::Delete(pb::NetworkName { namespace: "a".into(), name: "back".into() }).into();
    expect(lab, Action::Create(record.clone()).into(), "");
    expect(lab, Action::Create(record).into(), "already exists");
    expect(lab, run("a/db", "net=back"), "");
    expect(lab, delete(), "in use by db");
    let node = join(lab, 1);
    let task = place(lab, "a/db", node).unwrap();
    expect(lab, stop("a/db", true), "");
    expect(lab, delete(), "in use by db");
    lab.report(task, quorate_model::TaskState::Shutdown).unwrap();
    expect(lab, delete(), "");
    expect(lab, delete(), "there is no network");
}
