//! The offline commands: `job init`, `job validate` and `job schema`.

use crate::support::home::Home;

#[test]
fn starter_files_are_valid_without_a_cluster_or_a_usable_context() {
    let home = Home::new();
    home.write(".config/quorate/contexts.toml", "broken");
    for kind in ["service", "batch"] {
        for runtime in ["docker", "process"] {
            assert_eq!(
                home.ok(&format!("quorate job init {kind} --runtime {runtime} --force")),
                "created example.yaml\n"
            );
            let valid = home.json("quorate job validate example.yaml -o json");
            assert!(valid["jobs"][0]["spec"][kind].is_object(), "{valid}");
            assert_eq!(valid["warnings"], serde_json::json!([]));
        }
    }
    assert_eq!(
        home.ok("quorate job init --name web -f - | quorate -n shop job validate -"),
        "<stdin>: job shop/web is valid\n"
    );
    assert_eq!(home.json("quorate job schema"), quorate_jobfile::schema());
}

#[test]
fn init_keeps_existing_files_and_rejects_bad_arguments() {
    let home = Home::new();
    home.write("example.yaml", "mine");
    home.fails(7, "quorate job init", "--force");
    assert_eq!(home.read("example.yaml"), "mine");
    home.fails(5, "quorate job init --name ../web", "--name");
    home.fails(2, "quorate job init --runtime process --image a", "--image cannot be used");
    home.fails(2, "quorate job init -f web.toml", "writes YAML");
    home.fails(1, "quorate job init -f missing/web.yaml", "cannot write missing/web.yaml");
}

#[test]
fn validate_reports_the_problems_of_every_file() {
    let home = Home::new();
    home.write("a.yaml", "apiVersion: quorate/v1\nname: a\nimage: a\nreplica: 3\n");
    let (out, err) = home.exits(5, "quorate job validate a.yaml b.yaml -o json");
    let error: serde_json::Value = serde_json::from_str(&err).unwrap();
    let problems = &error["error"]["problems"];
    assert_eq!((out.as_str(), &problems[0]["line"], &problems[1]["file"]), ("", &4.into(), &"b.yaml".into()));
}

#[test]
fn variables_come_from_flags_then_files_then_the_environment() {
    let home = Home::new();
    home.write("a.yaml", "apiVersion: quorate/v1\nname: a\nimage: a:${TAG:-default}\n");
    home.write("vars.env", "TAG=file\n");
    for (flags, image) in [
        ("--var OTHER=1", "a:default"),
        ("--env", "a:env"),
        ("--env --var-file vars.env", "a:file"),
        ("--var TAG=flag --env --var-file vars.env", "a:flag"),
    ] {
        let valid = home.json(&format!("env TAG=env quorate job validate {flags} a.yaml -o json"));
        assert_eq!(valid["jobs"][0]["spec"]["containers"]["app"]["image"], image, "{flags}");
    }
}

#[test]
fn warnings_go_to_standard_error_or_into_the_document() {
    let home = Home::new();
    home.ok("quorate job init");
    let line = "quorate job validate example.yaml --var UNUSED=1";
    let (out, err) = home.exits(0, line);
    assert!(out.contains("is valid") && err.starts_with("warning: ") && err.contains("UNUSED"), "{err}");
    assert!(home.json(&format!("{line} -o json"))["warnings"][0].to_string().contains("UNUSED"));
}
