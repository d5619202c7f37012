//! The message and position of each kind of error.

use super::*;

/// Each error as `line:column: message`.
fn errors(name: &str, text: &str) -> Vec<String> {
    let problems = read(&source(name, text), None).err().unwrap_or_default();
    problems.0.iter().map(|one| format!("{}:{}: {}", one.line, one.column, one.message)).collect()
}

#[test]
fn all_errors_of_a_file_are_shown_with_their_lines() {
    let text =
        "apiVersion: quorate/v1\nname: web\nreplica: 3\nimage: web:1\nresources:\n  reserve: {cpu: lots}\n";
    let shown = read(&source("web.yaml", text), None).unwrap_err().to_string();
    assert_eq!(
        shown,
        "web.yaml:3:1: unknown field \"replica\"; did you mean \"replicas\"?\n    |\n  3 | replica: 3\n    | ^^^^^^^\n\
         web.yaml:6:18: resources.reserve.cpu: invalid CPU amount \"lots\": use a value such as 500m, 2 or 0.5\n    |\n\
         \x20 6 |   reserve: {cpu: lots}\n    |                  ^^^^"
    );
}

/// A job from line 3 on, and its errors.
const BAD_FIELDS: &[(&str, &[&str])] = &[
    ("image: a\nreplicas: three", &["4:11: replicas: expected an integer, found the string \"three\""]),
    ("image: a\nreplicas: -1", &["4:11: replicas: -1 is out of range: 0 to 1000000"]),
    ("image: a\nreplicas:", &["4:1: replicas has no value: set one or remove it"]),
    ("image: a\npriority: 101", &["4:11: priority: 101 is out of range: 1 to 100"]),
    ("image: a\ntype: servic", &["4:7: type: unknown value \"servic\"; did you mean \"service\"?"]),
    (
        "image: a\ntype: global\nreplicas: 2",
        &[
            "5:1: replicas does not apply to a global job, which runs one task on every eligible node: remove it",
        ],
    ),
    (
        "image: a\ntype: batch\nreplicas: 2",
        &["5:1: replicas is for services: a batch has completions and parallelism"],
    ),
    ("image: a\nparallelism: 2", &["4:1: parallelism is for batches: set type: batch, or use replicas"]),
    ("image: a\nowner: me", &["4:1: owner is not supported by this version of quorate: remove it"]),
    (
        "image: a\ntype: batch\nperiodic: '0 25 * * *'",
        &[
            "5:14: periodic.cron[0]: invalid hour \"25\" at position 3 of \"0 25 * * *\": use 0-23, *, a list, an \
           ascending range or a step such as */2",
        ],
    ),
    (
        "image: a\ntype: batch\npayload: {}\nargs: ['${HOME} $${a.b} ${run.number} ${param.x}']",
        &["6:8: containers.app.args[0]: unknown parameter \"x\": the job declares no parameters"],
    ),
    (
        "image: a\nhealth: {startup: {tcp: ''}}",
        &["4:25: health.startup.tcp.port is missing: add it, as in `port: 8080`"],
    ),
    ("image: a\nimage: b", &["4:1: image is defined twice: remove one of them"]),
    ("image: a\nlabels: [[x]]", &["4:10: labels[0]: expected KEY=VALUE, found a list"]),
    ("image: a\nlabels: {a: {b: c}}", &["4:13: labels.a: expected a string, found a mapping"]),
    (
        "image: a\nplacement: {constraints: [zone == a]}",
        &[
            "4:27: placement.constraints[0]: column 1 of \"zone == a\": unknown attribute \"zone\"; did you mean node.zone?",
        ],
    ),
    (
        "image: a\nplacement: {constraint: [node.os == a]}",
        &["4:13: unknown field \"placement.constraint\"; did you mean \"constraints\"?"],
    ),
    ("image: a\nrestart: {delay: 10}", &["4:18: restart.delay: 10 has no unit: write 10s or 10ms"]),
    (
        "image: a\nrestart: {delay: 10x}",
        &["4:18: restart.delay: duration \"10x\": unknown unit \"x\"; use one of d, h, m, s, ms"],
    ),
    (
        "image: a\nrestart: {condition: often}",
        &["4:22: restart.condition: unknown value \"often\"; use one of any, on-failure, never"],
    ),
    ("image: a\nrestart: {delay: 2m}", &["4:18: restart.delay: longer than restart.maxDelay"]),
    (
        "image: a\nreschedule: {attempts: many}",
        &[
            "4:24: reschedule.attempts: expected an integer, found the string \"many\"; write unlimited for no limit",
        ],
    ),
    (
        "image: a\nports: {http: {publish: {port: 80}}}",
        &["4:15: ports.http.container is missing: add it, as in `container: 8080`"],
    ),
    (
        "image: a\nports: {a: {container: 1, publish: {port: 80}}, b: {container: 2, publish: {port: 80}}}",
        &["4:83: ports.b.publish.port: 80 is also published by ports.a"],
    ),
    (
        "image: a\nports: {HTTP: {container: 80}}",
        &["4:9: ports.HTTP: 'H' at position 1 of \"HTTP\": only a-z, 0-9 and '-' are allowed"],
    ),
    ("image: a\nvolumes: {v: {source: /x}}", &["4:11: volumes.v.type is missing: use bind, volume or tmpfs"]),
    (
        "image: a\nvolumes: {v: {type: bind, source: x}}",
        &["4:35: volumes.v.source: \"x\" must be an absolute path"],
    ),
    (
        "image: a\nvolumes: {v: {type: tmpfs, source: x}}",
        &["4:28: volumes.v.source does not apply to type tmpfs: remove it"],
    ),
    (
        "image: a\nmounts: [{volume: v, target: /x}]",
        &["4:19: containers.app.mounts[0].volume: no volume \"v\" in this job: add it under volumes"],
    ),
    (
        "image: a\nmounts: [{volume: v}]",
        &["4:10: mounts[0].target is missing: add it, as in `target: /data`"],
    ),
    ("image: a\ncommand: {a: b}", &["4:10: command: expected a list, found a mapping"]),
    ("image: a\nargs: [-p, [80]]", &["4:12: args[1]: expected a string, found a list"]),
    (
        "image: a\nenv: {A: }",
        &["4:7: env.A: has no value, and variable A is not set: pass --var A=VALUE, --var-file or --env"],
    ),
    ("image: 10", &["3:8: image: expected a string, found 10: put it in quotes"]),
    ("image: a b", &["3:8: containers.app.image: invalid image reference \"a b\""]),
    ("runtime: dcoker\nimage: a", &["3:10: runtime: unknown value \"dcoker\"; did you mean \"docker\"?"]),
    ("command: [x]", &["1:1: containers.app.image: required: the docker runtime needs an image"]),
    (
        "runtime: process\ncommand: [x]\ntty: true",
        &["5:6: containers.app.tty: the process runtime does not support this field: remove it or use \
               docker"],
    ),
    (
        "image: a\nstop: {signal: SIGTREM}",
        &["4:16: stop.signal: unknown value \"SIGTREM\"; did you mean \"SIGTERM\"?"],
    ),
    (
        "image: a\nresources: {reserve: {cpu: 2}, limit: {cpu: 1}}",
        &[
            "4:28: containers.app.resources.reserve.cpu: reserves 2 but is limited to 1: raise limit.cpu or lower \
               reserve.cpu",
        ],
    ),
    (
        "image: a\nresources: {reserve: {memory: 1PiB}}",
        &[
            "4:31: resources.reserve.memory: invalid size \"1PiB\": use a value such as 256MiB, 1.5GiB, 512MB or a number of bytes",
        ],
    ),
    (
        "image: a\nresources: {reserve: {cpu: 5000}}",
        &["4:28: containers.app.resources.reserve.cpu: 5000 exceeds the maximum of 1000"],
    ),
    (
        "image: a\nresources: {limit: {cpu: 0}}",
        &["4:26: resources.limit.cpu: must be greater than 0; remove it for no limit"],
    ),
    (
        "image: a\ncontainers: {app: {image: b}}",
        &["3:1: image cannot be used next to containers: move it into the container"],
    ),
    ("containers: {}", &["3:1: containers is empty: a job needs one"]),
    (
        "containers: {a: {image: a}, b: {image: b}}",
        &[
            "3:1: containers: 2 containers have no hook: set hook to prestart, sidecar or poststop on all but the main one",
        ],
    ),
    ("replicas: 1", &["1:1: the job has no container: set image or containers"]),
    ("image: a\nzzz: 1", &["4:1: unknown field \"zzz\"; run `quorate help spec` to list the fields"]),
];

#[test]
fn each_bad_field_has_a_specific_error() {
    let found =
        BAD_FIELDS.iter().map(|(body, expected)| (errors("a.yaml", &format!("{HEAD}{body}\n")), expected));
    let wrong: Vec<_> = found.filter(|(found, expected)| found != *expected).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_bad_header_has_a_specific_error() {
    let table: &[(&str, &str, &[&str])] = &[
        ("a.yaml", "", &["0:0: contains no job"]),
        ("a.yaml", "just text\n", &["1:1: expected a mapping, found the string \"just text\""]),
        (
            "a.yaml",
            "image: a\n",
            &[
                "1:1: apiVersion is missing: add it, as in `apiVersion: quorate/v1`",
                "1:1: name is missing: add it, as in `name: web`",
            ],
        ),
        (
            "a.yaml",
            "apiVersion: v1\nname: Web\nimage: a\n",
            &[
                "1:13: apiVersion: unknown value \"v1\"; did you mean \"quorate/v1\"?",
                "2:7: name: 'W' at position 1 of \"Web\": only a-z, 0-9 and '-' are allowed",
            ],
        ),
        ("a.toml", "name = 'web\n", &["1:12: invalid TOML: invalid literal string, expected `'`"]),
        ("a.json", "{\"name\" 1}", &["1:9: invalid JSON: expected `:`"]),
    ];
    for (name, text, expected) in table {
        assert_eq!(errors(name, text), *expected, "{text}");
    }
}

#[test]
fn the_namespace_of_the_command_line_counts_and_must_not_contradict() {
    let shop: Name = "shop".parse().unwrap();
    let text = "apiVersion: quorate/v1\nname: web\nimage: a\n";
    assert_eq!(read(&source("a.yaml", text), Some(&shop)).unwrap().jobs[0].spec.namespace, shop);
    let other = format!("namespace: dev\n{text}");
    let refused = read(&source("a.yaml", &other), Some(&shop)).unwrap_err().0.remove(0);
    assert_eq!(refused.message, "namespace: the file says dev, the command line says shop: make them agree");
}

#[test]
fn duplicate_jobs_and_server_errors_point_into_the_file() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    let text = "apiVersion: quorate/v1\nname: web\nimage: a\n";
    std::fs::write(path("a.yaml"), text).unwrap();
    std::fs::write(path("b.yaml"), text).unwrap();
    let twice = load(&[path("a.yaml"), path("b.yaml")], &LoadOptions::default()).unwrap_err();
    assert_eq!(twice.0.len(), 1);
    assert_eq!(
        (twice.0[0].line, twice.0[0].message.as_str()),
        (2, format!("job default/web is defined twice: also at {}:2", path("a.yaml")).as_str())
    );
    let one = load(&[path("a.yaml")], &LoadOptions::default()).unwrap().jobs.remove(0);
    let problem = one.problem("containers.app.image", "no such registry");
    assert_eq!((problem.line, problem.column), (3, 8));
    assert_eq!(problem.message, "containers.app.image: no such registry");
}

#[test]
fn errors_of_all_files_are_reported_together() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name).to_string_lossy().into_owned();
    std::fs::write(path("a.yaml"), "name: [").unwrap();
    std::fs::write(path("b.yaml"), b"\xff").unwrap();
    let all = load(&[path("a.yaml"), path("b.yaml"), path("c.yaml")], &LoadOptions::default()).unwrap_err();
    let files: Vec<_> = all.0.iter().map(|problem| problem.file.clone()).collect();
    assert_eq!(files, [path("a.yaml"), path("b.yaml"), path("c.yaml")]);
}

/// One line of a job, and part of the only error that it causes.
const HINTS: &[(&str, &str)] = &[
    ("cap_add: [KILL]", "did you mean \"security.capAdd\"?"),
    ("privileged: true", "did you mean \"security.privileged\"?"),
    ("priviledged: true", "did you mean \"security.privileged\"?"),
    ("read_only: true", "did you mean \"security.readOnlyRoot\"?"),
    ("environment: [A=1]", "did you mean \"env\"?"),
    ("network_mode: host", "did you mean \"network.mode\"?"),
    ("shm_size: 1g", "did you mean \"shmSize\"?"),
    ("memory: 512m", "did you mean \"resources.limit.memory\"?"),
    ("security: {tty: true}", "did you mean the container's field \"tty\"?"),
    ("ports: {a: {container: 1, host_ip: x}}", "did you mean \"publish.hostIp\"?"),
    ("expandVariables: true", "set automatically"),
    ("services: {}", "Compose file"),
    ("depends_on: [db]", "dependsOn"),
    ("security: [ALL]", "expected a mapping"),
    ("security: {capAdd: NET_ADMN}", "invalid capability"),
    ("network: hots", "did you mean \"host\"?"),
    ("ulimits: {nofiles: 1}", "did you mean \"nofile\"?"),
    ("ulimits: {nofile: {soft: 1}}", "ulimits.nofile.hard is missing"),
    ("tty: maybe", "expected true or false"),
    ("logs: {maxFiles: 1001}", "out of range"),
    ("env: [A = 1]", "KEY=VALUE"),
    ("command: a && b", "needs a shell"),
    ("restart: on-failure:x", "expected an integer"),
    ("ports: ['80:70000']", "invalid port \"70000\""),
    ("ports: ['9-1']", "invalid port"),
    ("ports: ['80-89:80']", "same number of ports"),
    ("ports: {a: {container: 80-81, count: 3}}", "the range has 2 ports"),
    ("ports: {a: {container: 80, publish: 80-81}}", "the range has 2 ports"),
    ("ports: {a: {container: 80, publish: {}}}", "publish.port is missing"),
    ("networks: [b, a, b]", "networks[2].name: b is listed twice"),
    ("networks: {a: {aliases: ['x y']}}", "invalid alias"),
    ("networks: [a]\nnetwork: none", "network mode none"),
    ("routes: [a.test]", "the job has no TCP port"),
    ("routes: [a.test]\nports: {a: 80, b: 81}", "use one of a, b"),
    ("routes: ['https://a.test']", "without a scheme"),
    ("routes: [{path: '/api/*'}]", "without wildcards"),
    ("routes: [{host: a.test, hostPattern: a}]\nports: {a: 80}", "the hosts of a wildcard"),
    ("routes: [{pathPattern: '('}]\nports: {a: 80}", "invalid regular expression"),
    ("routes: [{exactPath: true, partialMatch: true}]\nports: {a: 80}", "cannot be combined"),
    ("routes: [{backendTls: {skipVerify: true}}]\nports: {a: 80}", "set protocol to https"),
    ("routes: [{protocol: https, backendTls: {ca: ca.pem}}]\nports: {a: 80}", "the text of a PEM file"),
    ("routes: [a.test, A.test.]\nports: {a: 80}", "the same host and path"),
    ("routes: [{host: 'a_b.test', tls: {acme: true}}]\nports: {a: 80}", "ACME needs a host"),
    ("ports: ['nowhere:80:80']", "invalid IP address"),
    ("ports: ['80:80/sctp']", "use tcp or udp"),
    ("ports: ['80:80', '80:80']", "also published"),
    ("ports: [{name: a, target: 1}, {name: a, target: 2}]", "two ports are named a"),
    ("volumes: ['./a:/a']", "use an absolute path"),
    ("volumes: [/a]", "has no source"),
    ("volumes: ['/a:/a:z']", "use ro or rw"),
    ("volumes: ['/a:b']", "absolute path"),
    ("volumes: [{type: volume, target: /a}]", "source is missing"),
    ("volumes: {a: {type: tmpfs, driver: x}}", "does not apply"),
    ("mounts: ['dta:/a']\nvolumes: {data: {}}", "\"dta\""),
    ("replicas: ${N}", "variable N is not set: pass --var N=VALUE"),
    ("user: ${UDI}\nvariables: {UID: 1}", "did you mean UID?"),
    ("user: ${U:?ask the admin}", "variable U is required: ask the admin"),
    ("user: ${U%x}", "invalid variable"),
    ("user: ${U", "missing }"),
    ("user: ${task.slot}", "not available in this field"),
    ("hostname: ${task.slto}", "unknown runtime variable"),
    ("workdir: ${DIR:-/a}", "add `variables: {}`"),
    ("env: {A: ${B}}", "in quotes"),
    ("variables: {a.b: 1}", "invalid variable name"),
    ("variables: [A]", "expected a mapping"),
];

#[test]
fn each_error_has_its_line_and_a_hint() {
    for (body, hint) in HINTS {
        let Problems(found) = with_vars(body, &[]).expect_err(body);
        assert!(
            matches!(&found[..], [one] if one.line == 4 && one.message.contains(hint)),
            "{body}: {found:?}"
        );
    }
}

#[test]
fn output_is_bounded() {
    let keys: String = (0..5000).map(|index| format!("replica{index}: 1\n")).collect();
    let Problems(found) = with_vars(&keys, &[]).unwrap_err();
    assert_eq!((found.len(), found[100].message.as_str()), (101, "only the first 100 problems are shown"));
    let shown = with_vars(&format!("type: {}", "é".repeat(50_000)), &[]).unwrap_err().to_string();
    assert!(shown.len() < 1000 && shown.contains("use one of service, batch"), "{shown}");
}

#[test]
fn syntax_errors_name_hidden_causes() {
    for (name, text, hint) in [
        ("a.yaml", "a:\u{a0}1\nb: 2\n", "line 1 has a non-ASCII space (U+00A0)"),
        ("a.toml", "a = 1\nb =\u{a0}'x'\n", "line 2 has a non-ASCII space"),
        ("a.yaml", "```yaml\na: 1\n```\n", "code fence"),
        ("a.json", "// a\n{}", "no comments"),
        ("a.json", "{\"a\": 1,\n}", "trailing comma"),
    ] {
        let found = errors(name, text);
        assert!(found[0].contains(hint), "{found:?}");
    }
}
