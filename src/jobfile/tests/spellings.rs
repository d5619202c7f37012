//! Each Docker or Compose spelling gives the same spec as its long form.

use super::*;

const EQUIVALENT: &[(&str, &str)] = &[
    ("replicas: '2'", "replicas: 2"),
    ("update: {parallelism: 25%, delay: 0, healthyDeadline: 300s, maxFailureRatio: 0.0}", ""),
    (
        "update: {canary: All, maxFailureRatio: 10%, delay: 1.5m}",
        "update: {canary: 100%, maxFailureRatio: 0.1, delay: 90s}",
    ),
    ("dependsOn: db", "dependsOn: [{job: db, condition: running}]"),
    ("dependsOn: {job: db}", "dependsOn: [db]"),
    ("dependsOn: {db: {condition: service_healthy}, mq: }", "dependsOn: [{job: db, condition: healthy}, mq]"),
    ("health: {readiness: {tcp: 80}}", "health: {readiness: {tcp: {port: '80'}, interval: 10s}}"),
    ("health: {liveness: {exec: [CMD, a, b]}}", "health: {liveness: {exec: a b}}"),
    (
        "health: {liveness: {exec: [CMD-SHELL, 'a || b']}}",
        "health: {liveness: {exec: [/bin/sh, -c, 'a || b']}}",
    ),
    ("stop: {preStop: sleep 5}", "stop: {preStop: {exec: [sleep, '5']}}"),
    ("secrets: [{name: a, mode: 0400}, {name: b, mode: 0o444}]", "secrets: [{name: a, mode: '400'}, b]"),
    (
        "secrets: a\nenv: {C: {secret: c}, B: {secret: b}, D: {config: d}}",
        "secrets: [a, {name: b, env: B}, {name: c, env: C}]\nconfigs: {d: {env: D}}",
    ),
    ("tty: 'True'\ninit: no", "tty: true\ninit: false"),
    ("env: [A=0, A=1, B=x=y, C=]", "env: {A: '1', B: x=y, C: ''}"),
    ("labels: [a=1, b]", "labels: {a: '1', b: ''}"),
    ("sysctls: kernel.msgmax=1", "sysctls: {kernel.msgmax: 1}"),
    ("restart: always", ""),
    ("restart: unless-stopped", ""),
    ("restart: no", "restart: {condition: never}"),
    ("restart: false", "restart: {condition: none}"),
    ("restart: on-failure", "restart: {condition: on-failure}"),
    ("restart: on-failure:0", "restart: on-failure"),
    (
        "restart: on-failure:5",
        "restart: {condition: on-failure, attempts: 5, window: 7d}\nreschedule: {attempts: 0}",
    ),
    (
        "restart: on-failure:5\nreschedule: {attempts: unlimited}",
        "restart: {condition: on-failure, attempts: 5, window: 7d}",
    ),
    ("command: sleep 10", "args: [sleep, '10']"),
    ("command: sh -c\nargs: a 'b c'", "command: [sh, -c]\nargs: [a, b c]"),
    ("command: [sleep, 1.50]", "command: [sleep, '1.50']"),
    ("imagePull: IfNotPresent", ""),
    ("imagePull: never", "imagePull: {policy: never, x-why: local}"),
    ("stop: {signal: int, grace: 1.5m}", "stop: {signal: SIGINT, grace: 90s}"),
    ("stop: {signal: 9, grace: 0}", "stop: {signal: SIGKILL, grace: 0s}"),
    (
        "resources: {limit: {memory: 512m}}\nshmSize: 1g",
        "resources: {limit: {memory: 512MiB}}\nshmSize: 1073741824",
    ),
    (
        "placement: {constraints: [{attribute: node.os, value: linux}]}",
        "placement: {constraints: node.os == linux}",
    ),
    (
        "placement: {constraints: [{attribute: node.zone, operator: IN, value: [a, 1]}]}",
        "placement: {constraints: 'node.zone in [a, 1]'}",
    ),
    (
        "placement: {constraints: [{distinct: node.zone, limit: 2}]}",
        "placement: {constraints: distinct node.zone limit 2}",
    ),
    ("placement: {pool: gpu}", "placement: {constraints: node.pool == gpu}"),
    (
        "placement: {affinities: node.zone==a}",
        "placement: {affinities: [{match: node.zone == a, weight: 50}]}",
    ),
    (
        "placement: {spread: {node.zone: {targets: {a: 50%}}}}",
        "placement: {spread: [{attribute: node.zone, targets: {a: 50}}]}",
    ),
    ("placement: {jobAffinities: db}", "placement: {jobAffinities: [{job: db, topology: node.name}]}"),
    ("placement: {constraints: node.os == linux}", "placement: {constraints: [node.os == linux]}"),
    ("networks: {b: {aliases: [y, x]}, a: }", "networks: [a, {name: b, aliases: [x, y]}]"),
    ("ports: {a: '0:80'}", "ports: {a: {container: 80, publish: host}}"),
    ("ports: {a: '81:80'}", "ports: {a: {container: 80, publish: {mode: host, port: 81}}}"),
    ("ports: [{name: a, target: 80, mode: ingress}]", "ports: {a: {container: 80, publish: ingress}}"),
    ("ports: {a: 80}\nroutes: A.Test.", "ports: {a: 80}\nroutes: [{host: a.test, path: /}]"),
    ("network: host", "network: {mode: host}"),
    ("network: bridge\nsecurity: {}\npid: ''", ""),
    ("dns: 192.0.2.1", "dns: {servers: [192.0.2.1]}"),
    ("dns: [192.0.2.1, '::1']", "dns: {servers: [192.0.2.1, '::1']}"),
    ("logs: local", "logs: {driver: local}"),
    ("groups: 44", "groups: ['44']"),
    ("security: {capAdd: cap_kill}", "security: {capAdd: [KILL]}"),
    ("ulimits: {core: -1, nofile: {soft: 1, hard: 2}}", "ulimits: ['core=-1:-1', 'nofile=1:2']"),
    ("extraHosts: {a: 192.0.2.1, b: ['::1', '::2']}", "extraHosts: ['a:192.0.2.1', 'b=[::1]', 'b:::2']"),
    ("ports: ['8080:80']", "ports: {tcp-80: {container: 80, publish: {port: 8080}}}"),
    ("ports: 80", "ports: {tcp-80: {container: 80}}"),
    ("ports: {a: 80, b: '81:82'}", "ports: {a: {container: '80'}, b: {container: 82, publish: 81}}"),
    (
        "ports: ['127.0.0.1:54:53/UDP']",
        "ports: {udp-53: {container: 53, protocol: udp, publish: {port: 54, hostIp: 127.0.0.1}}}",
    ),
    ("ports: ['[::1]:81:80']", "ports: {tcp-80: {container: 80, publish: {port: 81, hostIp: '::1'}}}"),
    ("ports: ['::1:81:80']", "ports: [{target: 80, published: '81', host_ip: '::1', mode: host}]"),
    ("ports: [{name: a, target: 53, protocol: udp}]", "ports: {a: 53/udp}"),
    ("ports: ['90-99:80-89']", "ports: {tcp-80: {container: 80, count: 10, publish: {port: 90}}}"),
    ("ports: {a: {container: 80-89}}", "ports: {a: {container: 80, count: 10}}"),
    ("ports: ['82:80', '81:80']", "ports: {tcp-80: '81:80', tcp-80-2: '82:80'}"),
    ("ports: []\nvolumes: []\nenv: []\nvariables:", ""),
    (
        "volumes: ['data:/a:ro', 'data:/b']",
        "volumes: {data: {type: volume, source: data}}\n\
      mounts: [{volume: data, target: /a, readOnly: true}, {volume: data, target: /b}]",
    ),
    ("mounts: data:/a\nvolumes: {data: }", "volumes: ['data:/a:rw,cached']"),
    ("mounts: ['/srv:/a:ro']", "volumes: [{type: bind, source: /srv, target: /a, read_only: true}]"),
    (
        "mounts: ['t:/a']\nvolumes: {t: {type: tmpfs}}",
        "mounts: [{volume: t, target: /a}]\nvolumes: {t: {type: tmpfs}}",
    ),
];

#[test]
fn short_forms_equal_their_long_forms() {
    for (short, long) in EQUIVALENT {
        assert_eq!(spec(short), spec(long), "{short}");
    }
}

#[test]
fn generated_volume_names_are_stable() {
    let spec = spec("volumes: ['/srv:/a', {type: tmpfs, target: /tmp, tmpfs: {size: 1m}}, 'db_data:/b']");
    let names: Vec<&str> = spec.containers["app"].mounts.iter().map(|mount| mount.volume.as_str()).collect();
    assert_eq!(names, ["bind-633922e4bb22540f", "tmpfs-253e659d360ee99e", "volume-ab1f30f066437249"]);
    assert_eq!(spec.volumes[names[0]], Volume::Bind { source: "/srv".into() });
    assert_eq!(spec.volumes[names[1]], Volume::Tmpfs { size_bytes: 1 << 20 });
    assert_eq!(
        spec.volumes[names[2]],
        Volume::Named { source: "db_data".into(), options: Default::default() }
    );
}

#[test]
fn short_forms_also_work_under_containers() {
    let text = format!("{HEAD}volumes: ['v:/v']\ncontainers: {{app: {{image: a, command: a b, tty: true}}}}");
    assert_eq!(jobs("a.yaml", &text), [spec("volumes: ['v:/v']\nargs: [a, b]\ntty: true")]);
}

#[test]
fn the_string_command_of_a_process_is_its_program() {
    let found = jobs("a.yaml", &format!("{HEAD}runtime: process\ncommand: sleep 10"));
    assert_eq!(found[0].containers["app"].command, ["sleep", "10"]);
}

#[test]
fn encodings_line_ends_and_extension_case_do_not_matter() {
    let directory = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("a.YAML", "apiVersion: quorate/v1\nname: web # é\nimage: a\nenv: {A: é, B: 1.10}\n"),
        ("a.Toml", "apiVersion = 'quorate/v1'\nname = 'web' # é\nimage = 'a'\nenv = {A = 'é', B = 1.10}\n"),
        (
            "a.JSON",
            "{\"apiVersion\":\"quorate/v1\",\n\"name\":\"web\",\"image\":\"a\",\n\"env\":{\"A\":\"é\",\"B\":1.10}}",
        ),
    ] {
        let path = [directory.path().join(name).to_string_lossy().into_owned()];
        for (bom, end) in [("", "\r"), ("", "\r\n"), ("\u{feff}", "\n"), ("\u{feff}", "\r\n")] {
            let text = format!("{bom}{}", text.replace('\n', end));
            let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
            for bytes in [text.clone().into_bytes(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
                std::fs::write(&path[0], bytes).unwrap();
                let loaded = load(&path, &LoadOptions::default()).unwrap();
                assert_eq!(loaded.jobs[0].spec, spec("env: {A: é, B: '1.10'}"), "{text:?}");
            }
        }
    }
}
