//! `source` and `source-worker` against a cluster that fetches nothing. The `sources` drill covers a real forge.

use prost::Message as _;
use quorate_wire::agent::{SourceDeployment, SourceFault, SourceOutcome, SourceWork};
use serde_json::json;

use crate::dev::{DEV, Dev};
use crate::support::home::Home;

#[test]
fn an_update_changes_only_what_is_given_and_a_removal_needs_confirmation() {
    let home = Home::new();
    home.write("token", "\u{feff}t0ken\r\n");
    let dev = Dev::start(&home, home.command(DEV));
    let line = |args: &str| dev.line(&format!("source {args}"));
    let flags = "--paused --path app --profile web --allow-build --git-token-file token";
    let added = home.ok(&line(&format!("add shop https://{}/shop.git {flags}", dev.api())));
    let webhook = format!("http://{}/hooks/sources/default/shop", dev.api());
    for text in ["Age recipient   age1", "Webhook secret  ", webhook.as_str()] {
        assert!(added.contains(text), "{added}");
    }

    home.ok(&line("update shop --ref v1 --profile ''"));
    let source = home.json(&line("inspect shop -o json"));
    let settings = &source["settings"];
    let found =
        json!([settings["gitRef"], settings["path"], settings["allowBuild"], source["credentialKind"]]);
    assert_eq!(found, json!(["v1", "app", true, "token"]));
    assert!(settings["profiles"][0].is_null(), "{settings}");
    assert!(home.ok(&line("ls")).contains("paused"));
    home.fails(6, &line("logs shop"), "has no runs yet");

    home.fails(2, &line("rm shop"), "its age key is lost");
    assert_eq!(home.ok(&line("ls -q")), "default/shop\n");
    assert!(home.ok(&line("rm shop --yes")).contains("its stack and data stay"));
    assert_eq!(home.ok(&line("ls -q")), "");
}

/// Runs the worker on a directory of `repo`, as an agent would.
fn run_worker(home: &Home, dev: &Dev<'_>, path: &str, allow_build: bool) -> SourceOutcome {
    let deployment = SourceDeployment {
        path: path.to_owned(),
        allow_build,
        managers: vec![dev.api().to_owned()],
        fallback_revision: 1,
        timeout_ms: 60_000,
        ..SourceDeployment::default()
    };
    let work = SourceWork {
        namespace: "default".to_owned(),
        name: "shop".to_owned(),
        deployment: Some(deployment),
        checkout: home.path("repo").display().to_string(),
        outcome_file: "outcome".to_owned(),
        ..SourceWork::default()
    };
    std::fs::write(home.path("work"), work.encode_to_vec()).unwrap();
    home.ok("env QUORATE_OUTPUT=nonsense QUORATE_CONTEXT=absent quorate source-worker < work");
    SourceOutcome::decode(std::fs::read(home.path("outcome")).unwrap().as_slice()).unwrap()
}

#[test]
fn a_commit_that_cannot_be_deployed_says_where_and_changes_nothing() {
    let home = Home::new();
    home.write("repo/compose.yaml", "services: {db: {image: 'db:1'}}");
    home.write("repo/missing/README", "");
    home.write("repo/empty/compose.yaml", "");
    home.write("repo/idle/compose.yaml", "services: {db: {image: 'db:1', profiles: [extra]}}");
    home.write("repo/broken/compose.yaml", "services:\n  db:\n    image: ${IMAGE:?}\n");
    home.write("repo/built/compose.yaml", "services:\n  web:\n    build: .\n");
    home.write("repo/built/Dockerfile", "FROM scratch");
    home.write("outside/compose.yaml", "services: {db: {image: 'db:2'}}");
    std::os::unix::fs::symlink("../outside", home.path("repo/link")).unwrap();
    let dev = Dev::start(&home, home.command(DEV));
    home.ok(&dev.line("compose -p shop -f repo/compose.yaml up -d"));
    for (path, allow_build, fault, text) in [
        ("missing", false, SourceFault::Commit, "missing: no compose.yaml"),
        ("empty", false, SourceFault::Commit, "empty/compose.yaml"),
        ("idle", false, SourceFault::Commit, "every service has a profile"),
        ("broken", false, SourceFault::Commit, "broken/compose.yaml:3:"),
        ("link", false, SourceFault::Commit, "not a directory inside the repository"),
        ("built", false, SourceFault::Commit, "--allow-build"),
        ("built", true, SourceFault::Node, "its engine does not respond"),
    ] {
        let outcome = run_worker(&home, &dev, path, allow_build);
        let message = &outcome.message;
        assert_eq!(outcome.fault(), fault, "{message}");
        assert!(message.contains(text) && message.ends_with("the stack was not changed"), "{message}");
        assert!(!message.contains("repo/") && !message.contains(&format!("{path}/{path}")), "{message}");
    }
    assert_eq!(home.ok(&dev.line("compose -p shop history -q")), "1\n");
}
