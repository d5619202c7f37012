//! The reference of `x-quorate` and its schema agree with the loader.

use std::collections::BTreeMap;

use super::*;
use crate::extension_reference::entries::{self, Entry};
use crate::extension_reference::text::EXAMPLE;
use crate::extension_reference::{help, page, schema};
use crate::keys::{self, KEYS};
use crate::report::Report;
use crate::settings::{KEY, Place, SETTINGS};

fn load(text: &str) -> Result<Project, Problems> {
    let options = Options { project_name: Some("shop".to_owned()), ..Options::default() };
    crate::load_isolated("compose.yaml", text, &options)
}

/// The steps of a path, with `x` for a chosen name and `0` for an item of a list.
fn steps(path: &str) -> Vec<String> {
    path.replace("[]", ".0").replace("NAME", "x").split('.').map(str::to_owned).collect()
}

/// Loads a project that sets only `path` in the `x-quorate` of `place`.
fn load_with(place: Place, path: &str, example: &str) -> Result<Project, Problems> {
    let innermost = if example.is_empty() { "{}" } else { example };
    let value = steps(path).iter().rfold(innermost.to_owned(), |value, step| match step.as_str() {
        "0" => format!("[{value}]"),
        key => format!("{{{key}: {value}}}"),
    });
    let [project, service, volume, secret] =
        Place::ALL.map(|one| if one == place { value.as_str() } else { "null" });
    load(&format!(
        "x-quorate: {project}
services:
  web: {{image: a, volumes: ['data:/data'], secrets: [key], x-quorate: {service}}}
volumes:
  data: {{x-quorate: {volume}}}
secrets:
  key: {{external: true, x-quorate: {secret}}}
"
    ))
}

fn is_listed(entries: &[Entry], place: Place, path: &str) -> bool {
    entries.iter().any(|entry| entry.field.path == path && entry.places.contains(&place))
}

/// Every path that some place lists or that the table of keys has, and one that nothing has, each with an example.
fn candidates(entries: &[Entry]) -> BTreeMap<&str, &str> {
    let of_table = KEYS.iter().filter_map(|key| Some((key.path.split_once("x-quorate.")?.1, "true")));
    let listed = entries.iter().map(|entry| (entry.field.path.as_str(), entry.field.example));
    of_table.chain(listed).chain([("noSuchKey", "true"), ("backup.noSuchKey", "true")]).collect()
}

fn assert_current(path: &str, generated: &str) {
    let file = here("../../..").join(path);
    if std::env::var_os("QUORATE_UPDATE_DOCS").is_some() {
        fs::write(&file, generated).unwrap();
    }
    assert!(
        fs::read_to_string(file).is_ok_and(|text| text == generated),
        "{path} is stale: run QUORATE_UPDATE_DOCS=1 cargo test -p quorate-compose reference_page"
    );
}

#[test]
fn the_reference_page_is_current() {
    assert_current("docs/reference/x-quorate.md", &page());
}

#[test]
fn the_schema_of_the_reference_page_is_current() {
    assert_current("config/compose/x-quorate.schema.json", &format!("{:#}\n", schema()));
}

/// Validators refuse a schema that lists a type twice.
#[test]
fn the_schema_adds_null_to_a_type_once() {
    assert!(!schema().to_string().contains(r#""null","null""#));
}

#[test]
fn the_places_are_those_of_the_table_of_keys() {
    let prefixes = Vec::from_iter(KEYS.iter().filter_map(|key| key.path.strip_suffix(KEY)));
    assert_eq!(prefixes, Place::ALL.map(Place::prefix));
}

/// A key on its own may break a rule between keys, so only errors about the key itself count.
#[test]
fn the_loader_knows_every_listed_key() {
    const REFUSALS: [&str; 5] = [
        "unknown field",
        "unknown key",
        "not supported by this version",
        "a hook runs in one service",
        "invalid YAML",
    ];
    let mut refused = Vec::new();
    for Entry { field, places, .. } in entries::all() {
        for place in places {
            let outcome = load_with(*place, &field.path, field.example);
            let problems = outcome.err().unwrap_or_default().0;
            let refusals =
                problems.iter().filter(|one| REFUSALS.iter().any(|words| one.message.contains(words)));
            refused.extend(refusals.map(|problem| format!("{place:?} {}: {}", field.path, problem.message)));
        }
    }
    assert!(refused.is_empty(), "{refused:#?}");
}

#[test]
fn the_loader_refuses_every_key_where_it_is_not_listed() {
    let entries = entries::all();
    let mut accepted = Vec::new();
    for place in Place::ALL {
        let mut paths = candidates(&entries);
        for compose_key in keys::names(place.prefix()).into_iter().filter(|name| !name.starts_with("x-")) {
            paths.entry(compose_key).or_insert("true");
        }
        paths.retain(|path, example| {
            !is_listed(&entries, place, path) && load_with(place, path, example).is_ok()
        });
        accepted.extend(paths.into_keys().map(|path| format!("{place:?} {path}")));
    }
    assert!(accepted.is_empty(), "{accepted:#?}");
}

#[test]
fn the_examples_load() {
    assert_eq!(load(EXAMPLE).unwrap().services.len(), 2);
    for setting in &SETTINGS {
        for place in setting.places {
            let outcome = load_with(*place, setting.name, setting.example);
            assert!(outcome.is_ok(), "{place:?} {}: {}", setting.name, describe(&outcome));
        }
    }
}

#[test]
fn no_listed_default_is_overridden_by_the_conversion() {
    let project = load("services: {web: {image: a}}").unwrap();
    let source = crate::source("job.yaml", &project.services[0].document.text).unwrap();
    let job = crate::load::yaml::parse(&source.into(), &mut Report::default()).remove(0);
    assert_eq!(job.at("image").text(), "a");
    for Entry { field, .. } in entries::all().iter().filter(|entry| entry.places.contains(&Place::Service)) {
        if let (Some(default), Ok(converted)) = (field.default, job.at(&field.path).scalar()) {
            assert_eq!(converted, default, "{}", field.path);
        }
    }
}

#[test]
fn the_page_and_the_help_have_every_key_with_the_most_used_first() {
    let page = page();
    let help = help();
    let entries = entries::all();
    assert_eq!(page.lines().filter(|line| line.starts_with("| `")).count(), entries.len());
    for Entry { field, .. } in &entries {
        assert!(help.contains(&format!("\n  {} (", field.path)), "{}", field.path);
    }
    let rows = ["survive", "routes", "backup", "size", "standby", "decrypt", "placement", "image"];
    assert!(rows.map(|key| page.find(&format!("\n| `{key}` |")).unwrap()).is_sorted());
}

/// Whether `node` of the schema `root` describes a value at `steps`.
fn describes(root: &Value, node: &Value, steps: &[String]) -> bool {
    if let Some(pointer) = node["$ref"].as_str() {
        return describes(root, root.pointer(&pointer[1..]).expect(pointer), steps);
    }
    let [step, rest @ ..] = steps else { return node.is_object() };
    match (node["anyOf"].as_array(), step.as_str()) {
        (Some(alternatives), _) => alternatives.iter().any(|node| describes(root, node, steps)),
        (None, "x") => describes(root, &node["additionalProperties"], rest),
        (None, "0") => describes(root, &node["items"], rest),
        (None, key) => describes(root, &node["properties"][key], rest),
    }
}

#[test]
fn the_schema_has_each_key_only_where_it_is_listed() {
    let schema = schema();
    let entries = entries::all();
    for place in Place::ALL {
        for path in candidates(&entries).into_keys() {
            let full = format!("{}{KEY}.{path}", place.prefix().replace('*', "NAME"));
            assert_eq!(
                describes(&schema, &schema, &steps(&full)),
                is_listed(&entries, place, path),
                "{full}"
            );
        }
    }
    assert!(describes(
        &schema,
        &schema,
        &steps("services.NAME.x-quorate.containers.NAME.health.liveness.http.path")
    ));
    assert!(describes(&schema, &schema, &steps("x-quorate.middlewares.NAME[].basicAuth.secret")));
    assert!(!schema.to_string().contains(r#""required":["#));
}
