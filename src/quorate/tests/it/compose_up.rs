//! `compose up` and `down` against a cluster that runs no containers. The `compose` drill covers running ones.

use crate::dev::{DEV, Dev};
use crate::support::home::Home;

const FILE: &str = "\
name: shop
services:
  Web_1:
    image: web:1
    secrets: [key]
    depends_on: [db]
  db:
    image: db:${TAG:-1}
secrets:
  key: {file: key.txt}
";

fn project() -> Home {
    let home = Home::new();
    home.write("compose.yaml", FILE);
    home.write("key.txt", "one");
    home
}

#[test]
fn a_stack_is_created_updated_and_removed_as_one_unit() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(args));
    // 11 instead of 10, because this cluster has no Docker runtime.
    home.exits(11, &dev.line("plan compose.yaml --exit-code"));
    assert_eq!(ok("compose ls -q"), "");
    home.fails(6, &dev.line("compose logs"), "there is no stack");
    assert!(ok("run compose.yaml -d").starts_with("stack default/shop: 4 to create"));
    let again = ok("compose up -d");
    assert!(again.contains("no changes") && !again.contains("has started"), "{again}");
    ok("plan - --exit-code < compose.yaml");
    assert!(ok("plan . --var TAG=2").contains("\"db:1\" → \"db:2\""));

    home.write("key.txt", "two");
    ok("compose up -d --scale Web_1=2");
    assert_eq!(ok("compose ps -o 'template={{service}} {{job.version}}'"), "db 1\nWeb_1 2\n");
    assert!(ok("compose up -d --remove-orphans db").contains("no changes"));

    home.write("compose.yaml", "name: shop\nservices: {db: {image: 'db:1'}}");
    assert!(ok("compose up -d").contains("shop-web-1  no longer in the file"));
    home.fails(6, &dev.line("compose down web"), "has no service \"web\"");
    std::fs::remove_file(home.path("compose.yaml")).unwrap();
    ok("compose -p shop down --dry-run");
    assert_eq!(ok("compose ls -q"), "default/shop\n");
    ok("compose -p shop down");
    for kind in ["job", "secret", "network"] {
        assert!(!ok(&format!("{kind} ls -q")).contains("shop"), "{kind}");
    }
}

#[test]
fn a_later_up_repeats_no_note_and_names_changes_as_the_file_does() {
    let home = Home::new();
    let write = |keys: &str| {
        let db = format!("{{image: 'db:1', volumes: ['./data:/data'], {keys}}}");
        home.write("compose.yaml", &format!("name: shop\nservices: {{db: {db}}}\n"));
    };
    let dev = Dev::start(&home, home.command(DEV));
    let run = |args: &str| home.exits(0, &dev.line(args));
    write("");
    let (_, first) = run("compose up -d");
    assert!(first.contains("is kept in a volume"), "{first}");

    write("mem_limit: 64m, x-quorate: {priority: 70}");
    let (plan, later) = run("compose up -d");
    // The note on survival returns until the stack has been healthy, which it cannot be here.
    assert!(!later.contains("is kept in a volume"), "{later}");
    assert!(plan.contains("+ mem_limit ") && plan.contains(" x-quorate.priority "), "{plan}");
    assert!(run("compose config").1.contains("is kept in a volume"));

    write("mem_limit: 32m");
    assert!(run("compose up --dry-run -o json").0.contains("containers.app.limit.memoryBytes"));
    // No task can run here, which may or may not have been noticed yet.
    let status = home.command(&dev.line("compose status -q")).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&status.stdout), "default/shop\n");
}

#[test]
fn a_service_in_the_network_of_another_stays_when_only_that_one_is_selected() {
    let home = project();
    let guest = "{image: 'app:1', network_mode: 'service:vpn', profiles: [extra], secrets: [key]}";
    let services = format!("services: {{vpn: {{image: 'vpn:1'}}, app: {guest}}}");
    home.write("compose.yaml", &format!("name: shop\n{services}\nsecrets: {{key: {{file: key.txt}}}}"));
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(&format!("compose {args}")));
    ok("up -d vpn");
    home.fails(6, &dev.line("compose top app"), "has no service");
    ok("up -d app");
    for args in ["up -d vpn", "up -d --remove-orphans", "up -d --no-deps app"] {
        assert!(ok(args).contains("no changes"), "{args}");
    }
    ok("top app");
}

#[test]
fn an_external_volume_and_one_named_like_a_directory_keep_their_data() {
    let home = Home::new();
    let services = "services: {db: {image: 'db:1', volumes: ['backup-20241231:/backup', 'shared:/shared']}}";
    let volumes = "volumes: {backup-20241231: {}, shared: {external: true}}";
    home.write("compose.yaml", &format!("name: shop\n{services}\n{volumes}\n"));
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(args));
    ok("volume create shared");
    // No task runs here, so none creates it.
    ok("volume create shop_backup-20241231 --label quorate.stack=shop");
    ok("compose up -d");
    let again = home.command(&dev.line("compose up -d")).output().unwrap();
    let warnings = String::from_utf8_lossy(&again.stderr);
    assert!(again.status.success() && !warnings.contains("no longer mounts"), "{warnings}");

    for flag in ["--directories", "--volumes"] {
        let report = ok(&format!("compose down {flag}"));
        assert!(report.contains("--volumes with --directories deletes it"), "{report}");
    }
    assert!(ok("compose down --volumes --directories").contains("- volume   shop_backup-20241231"));
    ok("volume inspect shared");
}

#[test]
fn what_the_cluster_refuses_is_shown_at_its_line_and_nothing_is_deployed() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    let port = quorate_base::test_util::ReservedPort::new().unwrap().leak().port();
    let ports = format!("ports: ['{port}:80']");
    home.write("other.yaml", &format!("name: other\nservices: {{a: {{image: a, {ports}}}}}"));
    home.ok(&dev.line("run other.yaml -d"));
    home.ok(&dev.line("config create taken key.txt"));
    for (service, top, code, line, cause) in [
        (ports.as_str(), "", 5, 3, "other-a"),
        ("secrets: [gone]", "secrets: {gone: {external: true}}", 5, 4, "no secret default/gone"),
        ("networks: [gone]", "networks: {gone: {external: true}}", 5, 3, "gone"),
        ("volumes: ['gone:/data']", "volumes: {gone: {external: true}}", 5, 4, "volume gone does not exist"),
        ("configs: [c]", "configs: {c: {name: taken, content: x}}", 7, 4, "exists outside the stack"),
        ("build: {dockerfile_inline: 'FROM scratch'}", "", 1, 3, "cannot build service db"),
    ] {
        home.write("bad.yaml", &format!("services:\n  db:\n    {service}\n{top}\n"));
        let (_, error) = home.exits(code, &dev.line("compose -f compose.yaml -f bad.yaml up"));
        assert!(error.contains(&format!("bad.yaml:{line}:")) && error.contains(cause), "{error}");
    }
    assert!(home.ok(&dev.line("compose down")).contains("nothing to remove"));
}

#[test]
fn convert_prints_jobs_or_the_interpolated_project_without_a_cluster() {
    let home = project();
    let jobs = home.ok("env TAG=7 quorate compose convert");
    assert!(jobs.contains("name: shop-db") && jobs.contains("db:7"), "{jobs}");
    let resolved = home.ok("quorate compose convert --resolved");
    assert!(resolved.contains(r#""image": "db:1""#), "{resolved}");
    home.write("compose.yaml", "name: shop\nservices: {db: {}}");
    home.fails(5, "quorate compose convert", "image");
}

#[test]
fn validate_recognizes_a_compose_file_but_not_among_job_files() {
    let home = project();
    assert_eq!(home.ok("quorate job validate compose.yaml -q"), "default/shop-db\ndefault/shop-web-1\n");
    home.write("job.yaml", "apiVersion: quorate/v1\nname: j\nimage: j");
    home.fails(5, "quorate job validate .", "cannot be combined");
}

mod docker {
    use super::*;

    #[test]
    fn without_a_build_the_nodes_pull_an_image_that_may_be_published() {
        let home = Home::new();
        let dev = Dev::start(&home, home.command(DEV));
        home.write("compose.yaml", "name: unbuilt\nservices: {app: {build: .}}");
        home.fails(1, &dev.line("compose up -d --no-build"), "omit --no-build");
        home.write(
            "compose.yaml",
            "name: unbuilt\nservices: {app: {build: ., image: 'registry.test/app:1'}}",
        );
        let up = dev.line("compose up -d --no-build");
        // The default engine of these tests does not answer.
        home.fails(1, &up, "nothing was deployed");
        let (_, warnings) = home.exits(0, &format!("env -u DOCKER_HOST {up}"));
        assert!(warnings.contains("the nodes pull it"), "{warnings}");
        assert!(home.ok(&dev.line("job inspect unbuilt-app -o json")).contains("registry.test/app:1"));
    }

    #[test]
    fn a_dry_run_tags_no_image() {
        let home = Home::new();
        let dev = Dev::start(&home, home.command(DEV));
        let build = r#"{dockerfile_inline: "FROM scratch\nLABEL trial=1"}"#;
        home.write("compose.yaml", &format!("name: trial\nservices: {{app: {{build: {build}}}}}"));
        let with_engine = |line: &str| home.ok(&format!("env -u DOCKER_HOST {line}"));
        assert!(with_engine(&dev.line("compose up --dry-run")).contains("trial-app"));
        assert_eq!(with_engine("docker images --quiet trial-app"), "");
    }

    #[test]
    fn a_build_says_which_images_it_does_not_push() {
        let home = Home::new();
        let dev = Dev::start(&home, home.command(DEV));
        let build = r#"{dockerfile_inline: "FROM scratch\nLABEL unpushed=1"}"#;
        home.write("compose.yaml", &format!("name: unpushed\nservices: {{app: {{build: {build}}}}}"));
        let (_, warnings) =
            home.exits(0, &format!("env -u DOCKER_HOST {}", dev.line("compose build --push")));
        home.ok("env -u DOCKER_HOST docker image rm unpushed-app");
        assert!(
            warnings.contains("unpushed-app is not pushed, because it names no repository"),
            "{warnings}"
        );
    }

    #[test]
    fn a_built_image_is_named_after_its_configuration_and_keeps_its_name() {
        let home = Home::new();
        let dev = Dev::start(&home, home.command(&format!("env -u DOCKER_HOST {DEV}")));
        let with_engine = |line: &str| home.ok(&format!("env -u DOCKER_HOST {line}"));
        home.write("app/Dockerfile", "FROM quorate-test/busybox:1\nRUN echo built >/marker");
        let service = "build: app, command: [sleep, '600'], stop_grace_period: 1s";
        home.write("compose.yaml", &format!("name: naming\nservices: {{app: {{{service}}}}}"));
        let deploy = |flags: &str| {
            with_engine(&dev.line(&format!("compose up {flags}")));
            home.ok(&dev.line("ps --columns instance --no-headers"))
        };
        let container = deploy("");
        assert_eq!([deploy(""), deploy("--no-build")], [container.as_str(); 2]);
        assert_eq!(home.ok(&dev.line("exec 'naming-app[0]' -- cat /marker")), "built\n");
        let image = with_engine(&format!("docker inspect --format '{{{{.Config.Image}}}}' {container}"));
        let (_, tag) = image.trim().split_once(':').unwrap();
        let manifest = with_engine("docker save naming-app | tar -xO manifest.json");
        let manifest: serde_json::Value = serde_json::from_str(&manifest).unwrap();
        assert!(manifest[0]["Config"].as_str().unwrap().contains(tag), "{tag} {manifest}");
        dev.stop("INT");
        with_engine(&format!("docker rmi naming-app {image}"));
    }
}

#[test]
fn every_command_shows_the_same_status() {
    let home = project();
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(args));
    // It returns once the services have stalled, because this cluster has no Docker runtime.
    ok("compose up -d");
    assert_eq!(ok("compose ls -o 'template={{name}} {{health}}'"), "shop down\n");
    assert!(ok("compose ps -o json").contains("unplaceable"));
    assert!(ok("status").contains("warning: stack default/shop is down"));
    for command in ["status shop", "status --stack default/shop"] {
        home.exits(4, &dev.line(command));
    }
    home.fails(6, &dev.line("status --stack blog"), "there is no stack default/blog");
}

#[test]
fn neither_a_decrypted_value_nor_the_one_it_replaces_is_printed() {
    // The age key whose bits are all 0.
    let key = format!("AGE-SECRET-KEY-1{}8H00W3", "Q".repeat(52));
    let recipient = "age19ljhmg68e43yx9fgm2k9lwefquc0la5y4lzvlshdjzv47kxt8d6qr9vf4p";
    let home = Home::new();
    home.write("compose.yaml", "name: shop\nservices: {db: {image: 'db:1', command: ['${PASSWORD}']}}");
    let dev = Dev::start(&home, home.command(DEV));
    for (number, flags) in ["-d", "-d --show-values", "--dry-run -o json", "-d -o yaml"].iter().enumerate() {
        home.write("plain.env", &format!("PASSWORD=hunter-{number}\n"));
        home.ok(&format!("sops --encrypt --age {recipient} plain.env > .env"));
        let up = dev.line(&format!("compose up {flags}"));
        let (out, err) = home.exits(0, &format!("env SOPS_AGE_KEY={key} {up}"));
        assert!(out.contains("shop-db") && !format!("{out}{err}").contains("hunter"), "{out}{err}");
    }
}

#[test]
fn listing_variables_warns_of_a_file_that_cannot_be_decrypted() {
    let home = Home::new();
    home.write("compose.yaml", "name: shop\nservices: {db: {image: 'db:1'}}");
    home.write(".env", "A=ENC[AES256_GCM,data:AA==,iv:AA==,tag:AA==,type:str]\nsops_lastmodified=never\n");
    let (out, err) = home.exits(0, "quorate compose config --environment");
    assert!(out.contains("A=ENC["), "{out}");
    assert!(err.contains("warning:") && err.contains(".env"), "{err}");
}

#[test]
fn a_renamed_service_on_the_same_volume_needs_the_old_one_removed() {
    let home = Home::new();
    let file = |name: &str| {
        format!(
            "name: shop\nservices: {{{name}: {{image: 'db:1', volumes: ['data:/d']}}}}\nvolumes: {{data: {{}}}}"
        )
    };
    home.write("compose.yaml", &file("db"));
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(args));
    ok("compose up -d");
    home.write("compose.yaml", &file("postgres"));
    home.fails(5, &dev.line("compose up -d"), "add --remove-orphans");
    ok("compose up -d --remove-orphans");
    assert_eq!(ok("job ls -q"), "default/shop-postgres\n");
}

#[test]
fn a_service_changes_its_mode_in_one_up() {
    let home = Home::new();
    let dev = Dev::start(&home, home.command(DEV));
    let ok = |args: &str| home.ok(&dev.line(args));
    for (version, mode) in (1..).zip(["replicated", "global", "replicated"]) {
        home.write(
            "compose.yaml",
            &format!("name: shop\nservices: {{web: {{image: 'web:1', deploy: {{mode: {mode}}}}}}}"),
        );
        ok("compose up -d");
        assert_eq!(ok("compose ps -o 'template={{job.version}}'"), format!("{version}\n"));
    }
}
