//! The commands that operate a stack, on services that are processes. The comparison with Docker Compose covers containers.

use crate::dev::{DEV, Dev, eventually};
use crate::support::home::Home;
use crate::support::terminal::Terminal;

/// Logs its starts and stops. It ends with the test's directory, so that a failed test leaks no process.
const PROGRAM: &str = "\
trap 'echo $1 stops >> events; exit' TERM
echo $1 starts >> events
while [ -e events ]; do sleep 0.1; done";

fn service(home: &Home, command: &str, keys: &str) -> String {
    let directory = home.path("").display().to_string();
    let settings =
        "network_mode: host, x-quorate: {runtime: process, network: null, update: {minHealthy: 1s}}";
    format!("{{entrypoint: [sh, {command}], working_dir: '{directory}', {settings}, {keys}}}")
}

fn project() -> Home {
    let home = Home::new();
    home.write("program.sh", PROGRAM);
    home.write("events", "");
    let db = service(&home, "program.sh, db", "restart: always");
    let app = service(&home, "program.sh, app", "depends_on: [db]");
    let debug = service(&home, "program.sh, debug", "profiles: [debug]");
    home.write("compose.yaml", &format!("name: shop\nservices: {{db: {db}, app: {app}, debug: {debug}}}"));
    home
}

/// The events since the last call.
fn take_events(home: &Home) -> String {
    let events = home.read("events").trim().replace('\n', ", ");
    home.write("events", "");
    events
}

/// Takes the events once this many programs have started. A process runs a moment before it has set its trap.
fn expect_starts(home: &Home, count: usize) -> String {
    eventually("the programs have started", || home.read("events").matches("starts").count() >= count);
    take_events(home)
}

#[test]
fn services_stop_in_order_and_start_with_their_replicas() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(&format!("compose {args}")));
    home.fails(6, &dev.line("compose start"), "has no deployed services");
    ok("up");
    ok("scale app=2");
    expect_starts(&home, 3);
    assert!(ok("--dry-run stop").contains("would stop app, db"));
    assert!(ok("rm -f").contains("nothing to remove"));
    assert_eq!(take_events(&home), "");

    ok("stop --timeout 90");
    assert_eq!(take_events(&home), "app stops, app stops, db stops");
    assert!(ok("stop debug db").contains("nothing to stop"));
    home.fails(6, &dev.line("compose stop nobody"), "has no service \"nobody\"");
    home.fails(6, &dev.line("compose start debug"), "is not deployed");

    assert_eq!(ok("start --wait app -q"), "db\napp\n");
    assert_eq!(expect_starts(&home, 3).matches("app starts").count(), 2);
    ok("kill db");
    assert_eq!(take_events(&home), "");
    home.exits(137, &dev.line("compose wait db"));
    home.fails(2, &dev.line("compose rm"), "Remove db?");
    assert_eq!(ok("rm -f -q"), "db\n");
    assert_eq!(home.ok(&dev.line("job ls -q")), "default/shop-app\n");
}

#[test]
fn a_replica_that_has_exited_starts_again_without_the_others() {
    let home = project();
    let app = service(&home, "program.sh, app", "restart: 'no'");
    home.write("compose.yaml", &format!("name: shop\nservices: {{app: {app}}}"));
    let dev = Dev::start(&home, home.command(DEV));
    let task =
        |slot: u32| home.json(&dev.line(&format!("task inspect shop-app[{slot}] -o json")))["task"].take();
    home.ok(&dev.line("compose up --wait --scale app=2"));
    let spared = task(0)["id"].take();
    for command in ["start", "start --wait", "up --no-recreate", "up --scale app=2", "restart"] {
        home.ok(&dev.line("task signal shop-app[1] KILL"));
        eventually("the replica has exited", || task(1)["state"] == "TASK_STATE_FAILED");
        home.ok(&dev.line(&format!("compose {command}")));
        assert_eq!(task(1)["state"], "TASK_STATE_RUNNING", "{command}");
        assert_eq!(task(0)["id"], spared, "{command}");
    }
    assert_eq!(task(0)["restarts"], 1);
    assert_eq!(task(1)["restarts"].as_u64().unwrap_or(0), 0);
}

#[test]
fn neither_start_nor_scale_spreads_an_update_that_awaited_promotion() {
    let home = project();
    let app = service(&home, "program.sh, '${NAME:-old}'", "restart: always");
    let app = app.replace("minHealthy:", "canary: 1, minHealthy:");
    home.write("compose.yaml", &format!("name: shop\nservices: {{app: {app}}}"));
    let dev = Dev::start(&home, home.command(DEV));
    home.ok(&dev.line("compose up --scale app=2"));
    for command in ["start --wait", "scale app=2"] {
        home.ok(&format!("env NAME=new {}", dev.line("compose up --scale app=2")));
        home.ok(&dev.line("compose stop"));
        take_events(&home);
        home.ok(&dev.line(&format!("compose {command}")));
        assert_eq!(expect_starts(&home, 2), "old starts, old starts", "{command}");
    }
}

#[test]
fn a_profile_that_is_off_keeps_its_service_out_unless_there_is_no_file() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    home.ok(&dev.line("compose up debug"));
    let (_, warnings) = home.exits(0, &dev.line("compose stop"));
    assert!(warnings.contains("service debug keeps running"), "{warnings}");
    assert_eq!(home.ok(&dev.line("compose -p shop stop -q")), "debug\n");
}

#[test]
fn up_returns_the_exit_code_of_each_run_of_the_tests() {
    let home = project();
    let db = service(&home, "program.sh, db", "restart: always");
    let tests = service(&home, "tests.sh", "depends_on: [db]");
    home.write("compose.yaml", &format!("name: shop\nservices: {{db: {db}, tests: {tests}}}"));
    let dev = Dev::start(&home, home.command(DEV));
    for code in [3, 0] {
        home.write("events", "");
        home.write(
            "tests.sh",
            &format!("until grep -q db events; do sleep 0.1; done; echo ran >> events; exit {code}"),
        );
        home.exits(code, &dev.line("compose up --exit-code-from tests"));
        assert_eq!(take_events(&home), "db starts, ran, db stops");
    }
    home.fails(5, &dev.line("compose up --exit-code-from nobody"), "not among the services");
}

#[test]
fn a_detached_run_fails_if_its_job_is_stopped_while_it_waits() {
    let home = project();
    let setup = service(&home, "program.sh, setup", "restart: 'no'");
    let setup = setup.replace(", update: {minHealthy: 1s}", "");
    let app = "{image: 'app:1', pull_policy: never, depends_on: {setup: {condition: service_completed_successfully}}}";
    home.write("compose.yaml", &format!("name: shop\nservices: {{setup: {setup}, app: {app}}}"));
    let dev = Dev::start(&home, home.command(DEV));
    let mut run = Terminal::start(home.command(&dev.line("compose run -d -T --name once app")), 200);
    run.until("waiting for");
    home.ok(&dev.line("job stop --detach once"));
    let (code, output) = run.end();
    assert_eq!(code, 1, "{output}");
    assert!(output.contains("the command did not start: its job was stopped"), "{output}");
}

#[test]
fn created_services_wait_for_start_and_no_deps_waits_for_no_dependency() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(&format!("compose {args}")));
    ok("create");
    assert_eq!(ok("ps -a --format '{{.Service}}'"), "");
    ok("up --no-deps app");
    assert_eq!(ok("ps --format '{{.Service}}'"), "app\n");
    // It leaves a running service alone.
    ok("up --no-start");
    assert_eq!(ok("start -q"), "db\n");
}

#[test]
fn a_paused_service_is_resumed_by_unpause_and_by_up() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(&format!("compose {args}")));
    let state = || ok("ps -a --format '{{.Task}} {{.State}}' app");
    ok("up");
    let running = state();
    for resume in ["unpause", "up"] {
        assert_eq!(ok("pause app -q"), "app\n");
        assert_eq!(state(), running.replace("running", "paused"));
        ok(resume);
        assert_eq!(state(), running, "{resume}");
    }
}

#[test]
fn a_stop_gives_a_longer_grace_period_and_outlives_its_client() {
    let home = project();
    let shutdown = "touch stopping; while [ -e busy ]; do sleep 0.1; done; echo $1 stops";
    home.write("program.sh", &PROGRAM.replace("echo $1 stops", shutdown));
    home.write("busy", "");
    let file = home.read("compose.yaml").replace("depends_on:", "stop_grace_period: 1ms, depends_on:");
    home.write("compose.yaml", &file);
    let dev = Dev::start(&home, home.command(DEV));
    home.ok(&dev.line("compose up"));
    expect_starts(&home, 2);
    let mut client = home.command(&dev.line("compose stop -t 600")).spawn().unwrap();
    eventually("app is stopping", || home.path("stopping").exists());
    client.kill().unwrap();
    client.wait().unwrap();
    std::fs::remove_file(home.path("busy")).unwrap();
    eventually("db has stopped", || home.read("events").contains("db stops"));
    assert_eq!(take_events(&home), "app stops, db stops");
}

#[test]
fn a_restart_fails_if_the_service_does_not_come_back() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    home.ok(&dev.line("compose up db"));
    home.ok(&dev.line("compose restart db"));
    home.write("program.sh", "exit 1");
    home.fails(4, &dev.line("compose restart db"), "did not restart");
}

#[test]
fn a_detached_up_returns_once_surplus_replicas_and_orphans_are_gone() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(&format!("compose {args}")));
    ok("up --scale app=2");
    expect_starts(&home, 3);
    ok("up -d");
    assert_eq!(take_events(&home), "app stops");

    let db = service(&home, "program.sh, db", "restart: always");
    home.write("compose.yaml", &format!("name: shop\nservices: {{db: {db}}}"));
    assert!(ok("up -d").contains("shop-app"));
    home.write(".env", "COMPOSE_IGNORE_ORPHANS=1");
    assert!(!ok("up -d").contains("shop-app"));
    home.fails(2, &dev.line("compose up -d --remove-orphans"), "contradicts");
    home.write(".env", "COMPOSE_REMOVE_ORPHANS=true");
    ok("up -d");
    assert_eq!(take_events(&home), "app stops");
}

#[test]
fn a_flag_without_a_meaning_says_so() {
    let home = project();
    home.fails(0, "quorate compose --compatibility config -q", "--compatibility has no meaning here");
    home.fails(2, "quorate compose config --no-interpolate", "--no-interpolate is not supported");
}

#[test]
fn config_needs_no_cluster_and_its_output_flag_takes_a_file_or_a_format() {
    let home = project();
    assert_eq!(home.ok("quorate compose config --services"), "app\ndb\n");
    assert_eq!(home.ok("quorate compose config --profiles"), "debug\n");
    assert_eq!(home.ok("quorate compose config -o resolved.yaml"), "");
    assert_eq!(
        home.json("quorate compose -f resolved.yaml config -o json"),
        home.json("quorate compose config --format json")
    );
    home.write("compose.yaml", "services: {db: {}}");
    home.fails(5, "quorate compose config -q", "needs an image");
}

#[test]
fn a_rollback_waits_for_a_service_that_is_still_being_removed() {
    let home = project();
    home.write("hold", "");
    home.write("slow.sh", &PROGRAM.replace("exit", "while [ -e hold ]; do sleep 0.1; done; exit"));
    let db = service(&home, "slow.sh, db", "stop_grace_period: 2m");
    let app = service(&home, "program.sh, app", "restart: always");
    home.write("compose.yaml", &format!("name: shop\nservices: {{db: {db}, app: {app}}}"));
    let dev = Dev::start(&home, home.command(DEV));
    home.ok(&dev.line("compose up"));
    expect_starts(&home, 2);
    // This makes a second revision, so that the first is the default.
    home.ok(&dev.line("compose up --scale app=2"));
    expect_starts(&home, 1);
    home.ok(&dev.line("job stop --purge --detach --yes shop-db"));
    for line in ["compose rollback", "compose rollback 1 --dry-run"] {
        let (_, error) = home.exits(7, &dev.line(line));
        assert!(error.contains("is being purged") && !error.contains("waiting"), "{line}: {error}");
    }
    home.fails(7, &dev.line("compose rollback 1 --timeout 3s"), "is being purged");

    let mut rollback = Terminal::start(home.command(&dev.line("compose rollback 1")), 200);
    rollback.until("still being removed");
    std::fs::remove_file(home.path("hold")).unwrap();
    let (code, output) = rollback.end();
    assert_eq!(code, 0, "{output}");
    assert!(expect_starts(&home, 1).contains("db starts"));
}
