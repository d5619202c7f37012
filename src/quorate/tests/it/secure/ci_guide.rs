//! Runs the commands of docs/guides/ci.md, as the page has them.

use std::process::Output;

use quorate_state::access::Permission;

use super::harness::Machine;
use crate::support::home::Home;

const PAGE: &str = include_str!("../../../../../docs/guides/ci.md");

/// A stack with each kind of object that `up` writes. Its containers are simulated.
const COMPOSE_FILE: &str = "\
name: shop
services:
  web:
    image: web:1
    environment: {PASSWORD: hunter2}
    secrets: [key]
    configs: [page]
    volumes: ['data:/data']
    x-quorate: {runtime: fake, update: {minHealthy: 1s}}
secrets:
  key: {file: key.txt}
configs:
  page: {content: hello}
volumes:
  data:
";

/// What the page says that the token can do in its namespace, apart from reading the cluster's status.
const ALLOWED: &str = "read job, write job, read task, read log, read deployment, read secret, write secret, \
    use secret, read config, write config, use config, read network, write network, read volume, write volume, \
    use volume, read source";

/// The first code block with this info string below a heading.
fn block(heading: &str, info: &str) -> &'static str {
    let section = PAGE.split("\n## ").find(|section| section.lines().next() == Some(heading)).unwrap();
    let (_, rest) = section.split_once(&format!("```{info}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

/// A CI runner: a checkout and the page's variables, but no saved context.
struct Runner {
    home: Home,
    variables: [(&'static str, String); 3],
}

impl Runner {
    fn run(&self, script: &str) -> (Option<i32>, String) {
        self.home.write("step.sh", script);
        let Output { status, stdout, stderr } =
            self.home.command("sh step.sh").envs(self.variables.clone()).output().unwrap();
        (status.code(), String::from_utf8([stdout, stderr].concat()).unwrap())
    }

    fn deploy(&self, compose_file: &str) -> (Option<i32>, String) {
        self.home.write("compose.yaml", compose_file);
        self.run(block("Deploy", "sh"))
    }

    /// Runs a line after the settings of the page's step.
    fn run_line(&self, line: &str) -> (Option<i32>, String) {
        let (settings, _) = block("Deploy", "sh").split_once("\n\n").unwrap();
        self.run(&format!("{settings}\n{line}\n"))
    }

    /// The permissions that the token has in a namespace.
    fn permissions(&self, namespace: &str) -> String {
        let ask = |one: &Permission| format!("quorate auth can {one} -n {namespace} || true\n");
        let (_, responses) = self.run_line(&Permission::ALL.iter().map(ask).collect::<String>());
        assert_eq!(responses.lines().count(), Permission::ALL.len(), "{responses}");
        assert!(responses.lines().all(|line| line == "yes" || line == "no"), "{responses}");
        let granted = Permission::ALL.iter().zip(responses.lines()).filter(|(_, line)| *line == "yes");
        granted.map(|(one, _)| one.to_string()).collect::<Vec<_>>().join(", ")
    }
}

fn as_admin(machine: &Machine, script: &str) -> String {
    machine.write("admin.sh", script);
    machine.ok("sh -e admin.sh")
}

fn set_up() -> (Machine, Runner) {
    let machine = Machine::new();
    machine.start("m1", &format!("env QUORATE_AGENT_RUNTIMES=fake {}", machine.init_line("m1")));
    // A stack needs networking. Without Docker containers, this mode changes nothing on the machine.
    machine.ok("quorate network configure --mode bridge");
    machine.write("deploy.yaml", block("Create the token", "yaml policy"));
    as_admin(&machine, block("Create the token", "sh"));
    let variables = [
        ("QUORATE_TOKEN", machine.read("token.txt")),
        ("QUORATE_MANAGERS", machine.address("m1", "api")),
        ("CLUSTER_CA", machine.read("ca.pem")),
    ];
    assert!(variables.iter().all(|(name, _)| PAGE.contains(&format!("| `{name}` |"))));
    let runner = Runner { home: Home::new(), variables };
    runner.home.write("key.txt", "one");
    (machine, runner)
}

#[test]
fn the_pipeline_deploys_updates_and_fails_with_a_bad_update_or_a_revoked_token() {
    let (machine, runner) = set_up();
    let (code, output) = runner.deploy(COMPOSE_FILE);
    assert_eq!(code, Some(0), "{output}");
    let (code, output) = runner.run_line(block("Check that it survives", "sh"));
    assert!(code == Some(11) && output.contains("stays down"), "one machine is not enough\n{output}");
    runner.home.write("key.txt", "two");
    let (code, output) = runner.deploy(&COMPOSE_FILE.replace("web:1", "web:2").replace("hunter2", "hunter3"));
    assert!(code == Some(0) && output.contains("web:2") && !output.contains("hunter"), "{output}");
    assert_eq!(
        machine.ok("quorate compose -n shop -p shop ps --format '{{.Image}} {{.State}}'"),
        "web:2 running\n"
    );

    let (code, output) = runner.deploy(&COMPOSE_FILE.replace("PASSWORD", "FAKE_FAIL_START"));
    assert!(
        code == Some(1) && output.contains("DESIRED") && !output.contains("PERMISSION_DENIED"),
        "{output}"
    );
    assert_eq!(output.matches("| started 1").count(), 2, "the logs of both replaced tasks\n{output}");

    let review = as_admin(&machine, block("Review and revoke", "sh"));
    assert!(review.contains("shop/shop-web"), "{review}");
    let (code, output) = runner.deploy(COMPOSE_FILE);
    assert!(code == Some(1) && output.contains("revoked"), "{output}");
}

#[test]
fn the_token_can_do_no_more_than_the_page_says() {
    let (machine, runner) = set_up();
    let (code, output) = runner.deploy(COMPOSE_FILE);
    assert_eq!(code, Some(0), "{output}");
    let objects = || {
        ["job ls -o wide --columns name,etag", "secret ls -q", "volume ls -q", "network ls -q"]
            .map(|list| machine.ok(&format!("quorate {list}")))
    };
    let before = objects();

    for line in block("What the token can do", "sh").lines() {
        let (code, output) = runner.run_line(line);
        assert!(code == Some(8) && output.contains("PERMISSION_DENIED"), "{line}\n{output}");
    }
    for (old, new, permission) in [
        ("image: web:1", "image: web:1\n    privileged: true", "use host-privileged"),
        ("data:/data", "/etc:/data", "use host-mount"),
    ] {
        let (code, output) = runner.deploy(&COMPOSE_FILE.replace(old, new));
        assert!(code == Some(1) && output.contains(permission), "{output}");
    }
    assert_eq!(objects(), before);
    assert_eq!(runner.permissions("shop"), format!("{ALLOWED}, read cluster"));
    assert_eq!(runner.permissions("other"), "read cluster");
}
