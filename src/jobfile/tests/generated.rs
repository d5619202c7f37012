//! The reference, the schema and the templates agree with the parser.

use serde_json::{Value, json};

use super::*;
use crate::grammar::{Key, ROOT, Type, sections};
use crate::{TemplateKind, TemplateRuntime, help, reference, schema, template};

const DOCS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs");

#[test]
fn the_reference_page_is_current() {
    let path = format!("{DOCS}/reference/job.md");
    if std::env::var_os("QUORATE_UPDATE_DOCS").is_some() {
        std::fs::write(&path, reference()).unwrap();
    }
    assert!(
        std::fs::read_to_string(path).is_ok_and(|page| page == reference()),
        "docs/reference/job.md is stale: run QUORATE_UPDATE_DOCS=1 cargo test -p quorate-jobfile reference_page"
    );
}

/// Every key with its full path, in which each name is `x`.
pub(super) fn keys() -> impl Iterator<Item = (String, &'static Key)> {
    sections()
        .into_iter()
        .flat_map(|(_, path, mapping)| mapping.flatten(&path.replace("NAME", "x")))
        .map(|(path, key)| (path.replace("[]", ".0"), key))
}

/// The spec before and after setting `path`, in the first of several jobs where that is valid.
pub(super) fn set(path: &str, yaml: &str) -> (JobSpec, JobSpec) {
    let mounted = json!({"x": {"image": "a", "mounts": [{"volume": "x", "target": "/x"}]}});
    let probes = |probe: Value| {
        let health = json!({"readiness": probe, "liveness": probe, "startup": probe});
        let mut job =
            json!({"containers": mounted, "dependsOn": [{"job": "y"}], "update": {"canary": 2}, "ports": {}});
        let more = json!({
            "health": health, "stop": {"preStop": {"exec": "a"}}, "secrets": [{"name": "a"}], "configs": [{"name": "a"}],
        });
        job["containers"]["x"].as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        job
    };
    let tuned = |volume: Value| {
        let container = json!({
            "image": "a", "mounts": [{"volume": "x", "target": "/x"}, {"volume": "x", "target": "/data"}],
            "mountOptions": [{"target": "/x"}], "resources": {"limit": {"memory": "1GiB"}, "devices": [{"kind": "a"}]},
            "engine": {"deviceRequests": [{"capabilities": ["a"]}]},
        });
        json!({"volumes": {"x": volume}, "containers": {"x": container}})
    };
    let mut delivered = tuned(json!({"type": "volume", "managed": true}));
    delivered["containers"]["x"]["mountOptions"][0]["files"] = json!({"source": "./x"});
    delivered["containers"]["x"]["secrets"] = json!([{"name": "shop_site"}]);
    let variants = [
        json!({}),
        json!({"type": "batch"}),
        json!({"type": "batch", "periodic": {"cron": ["@daily"]}}),
        json!({"type": "batch", "parameters": [{"name": "x"}]}),
        json!({"volumes": {"x": {"type": "volume"}, "data": {}}, "containers": mounted}),
        json!({"volumes": {"x": {"type": "tmpfs"}}}),
        json!({"volumes": {}, "containers": {"x": {"runtime": "fake", "command": ["a"]}}}),
        probes(json!({"http": {"port": 1}})),
        probes(json!({"grpc": {"port": 1}})),
        json!({"networks": [{"name": "x"}], "routes": [{"host": "x"}], "ports": {"http": 1}}),
        json!({"routes": [{"host": "x", "tls": {"acme": true}}]}),
        json!({"routes": [{"host": "*.x", "protocol": "https"}]}),
        json!({"placement": {
            "spread": [{"attribute": "node.os"}], "affinities": [{"match": "node.os == a"}],
            "jobAffinities": [{"job": "y"}], "jobAntiAffinities": [{"job": "z"}],
        }}),
        tuned(json!({})),
        tuned(json!({"type": "tmpfs"})),
        tuned(json!({"type": "bind", "source": "/x"})),
        json!({"volumes": {}, "containers": {"main": {"image": "a"}, "x": {"image": "a", "hook": "prestart"}}}),
        delivered,
        json!({"backup": {"target": "/x", "passwordSecret": "x"}}),
        json!({"standby": {"maxAge": "1h"}, "onNodeLoss": {"singleInstance": true}}),
        json!({"type": "batch", "restart": "never", "oneOff": {"job": "y"}}),
        json!({"type": "batch", "restart": "never", "oneOff": {"job": "y", "attach": true}}),
        json!({"stack": "x"}),
        json!({"imageUpdates": {"action": "notify"}}),
        tuned(json!({"type": "volume", "perSlot": true})),
        json!({"volumes": {}, "containers": {"x": {"image": "a", "postStart": [{"exec": "a"}], "stop": {"hooks": [{"exec": "a"}]}}}}),
    ];
    let routed = [
        json!({"allow": ["::1"]}),
        json!({"basicAuth": {"secret": "x"}}),
        json!({"forwardAuth": {"url": "http://x"}}),
        json!({"requestHeaders": {"x": "x"}}),
        json!({"responseHeaders": {"x": "x"}}),
        json!({"cors": {"origins": ["*"]}}),
        json!({"redirect": {"to": "/x"}}),
        json!({"rewrite": {"to": "/x"}}),
        json!({"stripPrefix": ["/x"]}),
        json!({"addPrefix": "/x"}),
        json!({"rateLimit": {"requests": 1}}),
        json!({"maxBody": 1}),
        json!({"respond": 200}),
        json!({"compress": true}),
    ]
    .map(|rule| json!({"routes": [{"host": "x", "sticky": {"cookie": "x"}, "rules": [rule]}]}));
    let mut errors = Vec::new();
    for variant in variants.into_iter().chain(routed) {
        let mut job = json!({
            "apiVersion": "quorate/v1", "name": "x", "containers": mounted,
            "ports": {"x": {"container": 1, "publish": {"port": 1}}}, "volumes": {"x": {}},
        });
        job.as_object_mut().unwrap().extend(variant.as_object().unwrap().clone());
        if path
            .rsplit_once(".0")
            .is_some_and(|(list, _)| job.pointer(&format!("/{}", list.replace('.', "/"))).is_none())
        {
            continue;
        }
        let before = jobs("a.json", &job.to_string()).remove(0);
        *path.split('.').fold(&mut job, |node, key| if key == "0" { &mut node[0] } else { &mut node[key] }) =
            json!("@");
        match read(&source("a.yaml", &job.to_string().replace("\"@\"", &format!(" {yaml}"))), None) {
            Ok(mut loaded) => return (before, loaded.jobs.remove(0).spec),
            Err(problems) => errors.push(problems.0[0].message.clone()),
        }
    }
    panic!("{path}: {yaml} is never valid: {errors:#?}");
}

#[test]
fn every_example_is_valid_and_reaches_the_spec() {
    for (path, key) in keys().filter(|(_, key)| !matches!(key.ty, Type::Group(_))) {
        let (before, after) = set(&path, key.example);
        // A rule cannot be empty, so the only job that takes `compress` has it already.
        let no_effect =
            key.default == Some(key.example) || matches!(key.name, "apiVersion" | "variables" | "compress");
        assert_eq!(before == after, no_effect, "{path}");
        if key.since > 1 && !no_effect {
            let changed = after.set_fields().into_iter().filter(|set| !before.set_fields().contains(set));
            assert_eq!(changed.map(|set| set.path).collect::<Vec<_>>(), [path.split(".0").next().unwrap()]);
        }
    }
}

#[test]
fn every_documented_default_is_the_real_one() {
    for (path, default) in keys().filter_map(|(path, key)| Some((path, key.default?))) {
        let (before, after) = set(&path, default);
        assert_eq!(before, after, "{path}");
    }
}

#[test]
fn no_key_shadows_another() {
    for mapping in sections().map(|(_, _, mapping)| mapping).into_iter().chain([&*ROOT]) {
        let mut seen = std::collections::BTreeSet::new();
        for (path, _) in mapping.flatten("") {
            assert!(seen.insert(path.clone()), "{path} is defined twice");
        }
    }
}

#[test]
fn the_schema_and_the_help_cover_every_key() {
    fn find<'a>(root: &'a Value, node: &'a Value, key: &str) -> Option<&'a Value> {
        if let Some(pointer) = node["$ref"].as_str() {
            return find(root, root.pointer(&pointer[1..])?, key);
        }
        match (node["anyOf"].as_array(), key) {
            (Some(alternatives), _) => alternatives.iter().find_map(|node| find(root, node, key)),
            (None, "x") => node.get("additionalProperties"),
            (None, "0") => node.get("items"),
            (None, _) => node["properties"].get(key),
        }
    }
    let schema = schema();
    let help = help();
    for (path, key) in keys() {
        assert!(path.split('.').try_fold(&schema, |node, key| find(&schema, node, key)).is_some(), "{path}");
        assert!(help.contains(&format!("  {}:", key.name)), "{path}");
    }
    assert_eq!(find(&schema, &schema, "expandVariables"), None);
}

#[test]
fn the_examples_of_the_guide_and_the_help_are_valid() {
    let guide = std::fs::read_to_string(format!("{DOCS}/beyond/job-files.md")).unwrap();
    let help = help();
    let blocks = guide.split("```").filter_map(|block| block.strip_prefix("yaml\n"));
    let examples: Vec<&str> = blocks.chain(help.split("\n\n").nth(1)).collect();
    assert!(examples.len() >= 3);
    for example in examples {
        assert_eq!(read(&source("a.yaml", example), None).unwrap().warnings, []);
    }
}

#[test]
fn templates_describe_the_requested_job() {
    let docker = |image: Option<&str>| TemplateRuntime::Docker { image: image.map(str::to_owned) };
    for (kind, word) in [
        (TemplateKind::Service, "service"),
        (TemplateKind::Batch, "batch"),
        (TemplateKind::Periodic, "batch"),
    ] {
        for (name, runtime, image) in [
            ("web", docker(None), Some("busybox:stable")),
            ("123", docker(Some("[::1]:5000/a")), Some("[::1]:5000/a")),
            ("null", TemplateRuntime::Process, None),
        ] {
            let text = template(kind, &name.parse().unwrap(), &runtime).unwrap();
            assert!(text.starts_with("# yaml-language-server: $schema="));
            let uncommented =
                text.replace("# limit", "limit").replace("# ports", "ports").replace("# vol", "vol");
            for text in [text, uncommented] {
                let JobFiles { jobs, warnings } = read(&source("a.yaml", &text), None).unwrap();
                let spec = &jobs[0].spec;
                assert_eq!((spec.name.as_str(), spec.kind.as_str()), (name, word));
                assert_eq!((spec.containers["app"].image.as_deref(), warnings), (image, vec![]));
            }
        }
        let error = template(kind, &Name::first(), &docker(Some("a\nuser: b"))).unwrap_err();
        assert_eq!(error.0[0].file, "--image");
    }
}
