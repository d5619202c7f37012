//! Restates the diff of a job in the keys and values of its Compose file.

use quorate_model::JobSpec;
use quorate_model::files::SINGLE_FILE;
use quorate_wire::api::FieldDiff;
use serde_json::Value;

const TABLE: &str = include_str!("keys.txt");
const EXTENSION: &str = "x-quorate";
/// The container of the service itself. The others are its hooks and sidecars.
const MAIN_CONTAINER: &str = "app";

/// How the paths end of the fields that describe the upload of a mount. No Compose key sets the first two.
const FILES_VERSION: &str = ".files.version";
const FILES_SIZE: &str = ".files.size";
const FILES_SOURCE: &str = ".files.source";

/// How the paths of the API begin, and how those of a job file and of `x-quorate` do instead.
const FIELDS: [(&str, &str); 11] = [
    ("service.replicas", "replicas"),
    ("batch.", ""),
    ("jobOptions.", ""),
    ("taskOptions.", ""),
    ("options.", ""),
    ("pull", "imagePull.policy"),
    ("limit.cpuMillis", "resources.limit.cpu"),
    ("limit.memoryBytes", "resources.limit.memory"),
    ("limit.pids", "resources.limit.pids"),
    ("reserve.cpuMillis", "resources.reserve.cpu"),
    ("reserve.memoryBytes", "resources.reserve.memory"),
];

/// Whether a path changes with the content of a mounted file, secret or config, and not with the Compose file.
pub(crate) fn is_content(path: &str) -> bool {
    path.contains(".options.pinnedVersions.")
        || [FILES_VERSION, FILES_SIZE].iter().any(|end| path.ends_with(end))
}

/// Restates a whole diff with [`in_file`], and a new upload in words. `spec` is the planned job, if it is known.
pub(crate) fn restate(
    diff: &[FieldDiff],
    file: &Value,
    service: &str,
    spec: Option<&JobSpec>,
) -> Vec<FieldDiff> {
    let mut rows = Vec::new();
    for field in diff.iter().filter(|field| !field.path.ends_with(FILES_SIZE)) {
        let Some(mount) = field.path.strip_suffix(FILES_VERSION) else {
            rows.push(in_file(field, file, service));
            continue;
        };
        // The row of the source says that other files are mounted.
        let has_other_source = diff.iter().any(|other| other.path.strip_suffix(FILES_SOURCE) == Some(mount));
        let path = changed_files(mount, spec).unwrap_or_else(|| "volumes: mounted files changed".to_owned());
        let row = FieldDiff { path, old: String::new(), new: String::new(), ..field.clone() };
        // One source may be mounted several times.
        if !has_other_source && !rows.contains(&row) {
            rows.push(row);
        }
    }
    rows
}

/// Names what has changed in `mount`, which is a path such as `containers.app.options.mountOptions[0]`.
fn changed_files(mount: &str, spec: Option<&JobSpec>) -> Option<String> {
    let (name, index) = mount.strip_prefix("containers.")?.split_once(".options.mountOptions[")?;
    let index: usize = index.strip_suffix(']')?.parse().ok()?;
    let (_, container) = spec?.containers.iter().find(|(key, _)| key.as_str() == name)?;
    let files = container.options.mount_options.get(index)?.files.as_ref()?;
    let what = if files.path == SINGLE_FILE { "the file" } else { "the files of" };
    Some(format!("volumes: {what} {} changed", files.source))
}

/// `file` is the merged project, or null if there is none. It decides between keys that set the same field.
pub(crate) fn in_file(diff: &FieldDiff, file: &Value, service: &str) -> FieldDiff {
    // The entry that stands for the rest of a very large diff.
    if diff.path.starts_with('(') {
        return diff.clone();
    }
    let in_container = diff.path.strip_prefix("containers.").and_then(|rest| rest.split_once('.'));
    let (container, path) = in_container.unwrap_or((MAIN_CONTAINER, &diff.path));
    let field = FIELDS.iter().find_map(|(api, own)| Some(format!("{own}{}", path.strip_prefix(api)?)));
    let field = field.unwrap_or_else(|| path.to_owned());
    let service = &file["services"][service];
    let key = if container == MAIN_CONTAINER {
        let is_extended = has(&service[EXTENSION], &field) || has(&file[EXTENSION], &field);
        compose_key(&field, service)
            .filter(|_| !is_extended)
            .unwrap_or_else(|| format!("{EXTENSION}.{field}"))
    } else {
        format!("containers.{container}.{}", compose_key(&field, &Value::Null).as_ref().unwrap_or(&field))
    };
    let [old, new] =
        [&diff.old, &diff.new].map(|json| value(&key, &field, json).unwrap_or_else(|| json.clone()));
    FieldDiff { path: key, old, new, ..diff.clone() }
}

/// Whether a mapping has the value at `path`, or the list that it is in. A remark may follow the path.
fn has(mapping: &Value, path: &str) -> bool {
    let names = path.split(['[', ' ']).next().unwrap_or(path).split('.');
    !names.fold(mapping, |value, name| &value[name]).is_null()
}

fn compose_key(field: &str, service: &Value) -> Option<String> {
    let mut rows =
        TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split_once(" | "));
    rows.find_map(|(pattern, keys)| {
        let (wildcard, rest) = fit(pattern, field)?;
        let (keys, default) = keys.split_once(" | ").unwrap_or((keys, keys));
        let key = keys.split(", ").find(|key| has(service, key)).or_else(|| default.split(", ").next())?;
        if let Some(list) = key.strip_suffix("[]") {
            let in_entry = rest.strip_prefix('[').and_then(|rest| rest.split_once(']'));
            return Some(
                in_entry.map_or_else(|| format!("{list}{rest}"), |(_, rest)| format!("{key}{rest}")),
            );
        }
        Some(format!("{}{rest}", key.replace('*', wildcard)))
    })
}

/// If `field` begins with the names of `pattern`, what its `*` stands for and the rest of the field.
fn fit<'a>(pattern: &str, field: &'a str) -> Option<(&'a str, &'a str)> {
    let (wildcard, rest) = match pattern.split_once('*') {
        Some((before, after)) => field.strip_prefix(before)?.split_once(after)?,
        None => ("", field.strip_prefix(pattern)?),
    };
    let is_whole = rest.is_empty() || rest.starts_with(['.', '[']);
    (is_whole && !wildcard.contains('.')).then_some((wildcard, rest))
}

/// A value as a Compose file has it, if the API has another form.
fn value(key: &str, field: &str, json: &str) -> Option<String> {
    let text = json.trim_matches('"');
    let word = match field {
        "type" if key == "deploy.mode" => match text {
            "service" => "replicated",
            "batch" => "replicated-job",
            "globalBatch" => "global-job",
            _ => return None,
        },
        "imagePull.policy" => text.strip_prefix("PULL_POLICY_")?,
        "restart.condition" => match (key, text.strip_prefix("RESTART_CONDITION_")?) {
            ("restart", "ANY") => "always",
            ("restart", "NEVER") => "no",
            ("deploy.restart_policy.condition", "NEVER") => "none",
            (_, condition) => condition,
        },
        "runtime" => text.strip_prefix("RUNTIME_")?,
        "resources.limit.cpu" | "resources.reserve.cpu" => {
            return Some((text.parse::<f64>().ok()? / 1000.0).to_string());
        }
        "resources.limit.memory" | "resources.reserve.memory" => return Some(size(text.parse().ok()?)),
        _ => return None,
    };
    Some(format!("\"{}\"", word.to_lowercase().replace('_', "-")))
}

/// In the largest of Compose's units that is exact, so that two different sizes never look the same.
fn size(bytes: u64) -> String {
    let exact =
        [("G", 30), ("M", 20), ("K", 10)].into_iter().find(|(_, bits)| bytes.trailing_zeros() >= *bits);
    exact.map_or_else(|| bytes.to_string(), |(unit, bits)| format!("{}{unit}", bytes >> bits))
}

#[cfg(test)]
mod tests {
    use quorate_compose::{Options, load_text};
    use serde_json::json;

    use super::*;

    fn restated(path: &str, new: &str, file: &Value) -> String {
        let diff =
            in_file(&FieldDiff { path: path.into(), new: new.into(), ..FieldDiff::default() }, file, "web");
        assert_eq!(diff.old, "");
        format!("{} {}", diff.path, diff.new)
    }

    #[test]
    fn fields_get_the_names_and_values_of_compose() {
        for (path, new, expected) in [
            ("jobOptions.survive", "\"node-loss\"", "x-quorate.survive \"node-loss\""),
            ("service.replicas", "3", "deploy.replicas 3"),
            ("type", "\"global\"", "deploy.mode \"global\""),
            ("type", "\"service\"", "deploy.mode \"replicated\""),
            ("containers.app.args[1]", "\"-f\"", "command[1] \"-f\""),
            ("containers.app.env.MODE", "(hidden)", "environment.MODE (hidden)"),
            ("containers.app.limit.cpuMillis", "1500", "deploy.resources.limits.cpus 1.5"),
            ("containers.app.limit.memoryBytes", "\"536870912\"", "deploy.resources.limits.memory 512M"),
            ("containers.app.options.health.readiness.failures", "3", "healthcheck.retries 3"),
            (
                "containers.app.options.health.readiness.http.port",
                "80",
                "x-quorate.health.readiness.http.port 80",
            ),
            ("containers.app.mounts[0].readOnly", "true", "volumes[].read_only true"),
            ("containers.app.mounts[1].target", "\"/a\"", "volumes[].target \"/a\""),
            ("containers.app.options.mountOptions[0].noCopy", "true", "volumes[].options.noCopy true"),
            ("containers.app.options.health.readiness.exec[0]", "\"ls\"", "healthcheck.test[] \"ls\""),
            ("containers.vpn.workdir", "\"/\"", "containers.vpn.working_dir \"/\""),
            ("restart.condition", "\"RESTART_CONDITION_ON_FAILURE\"", "restart \"on-failure\""),
            ("(7 more fields)", "", "(7 more fields) "),
        ] {
            assert_eq!(restated(path, new, &Value::Null), expected);
        }
    }

    #[test]
    fn a_new_upload_is_named_by_its_source() {
        let text = "services:\n  web:\n    image: a\n    x-quorate:\n      \
                    volumes: {site: {type: tmpfs}}\n      \
                    mounts: [{volume: site, target: /site, readOnly: true}]\n      \
                    mountOptions: [{target: /site, files: {source: ./site}}]\n";
        let options = Options { project_name: Some("shop".to_owned()), ..Options::default() };
        let project = load_text("compose.yaml", text, &options).unwrap();
        let spec = Some(&project.services[0].spec);
        let rows = |ends: &[&str], spec: Option<&JobSpec>| -> Vec<String> {
            let field = |end: &&str| FieldDiff {
                path: format!("containers.app.options.mountOptions[0]{end}"),
                new: "1".into(),
                ..FieldDiff::default()
            };
            let diff: Vec<FieldDiff> = ends.iter().map(field).collect();
            restate(&diff, &Value::Null, "web", spec)
                .into_iter()
                .map(|row| format!("{} {}", row.path, row.new).trim_end().to_owned())
                .collect()
        };
        assert_eq!(rows(&[FILES_SIZE, FILES_VERSION], spec), ["volumes: the files of ./site changed"]);
        assert_eq!(rows(&[FILES_VERSION], None), ["volumes: mounted files changed"]);
        assert_eq!(rows(&[FILES_SOURCE, FILES_VERSION], spec), ["volumes[].options.files.source 1"]);
    }

    #[test]
    fn the_file_decides_between_keys_with_the_same_effect() {
        let web = json!({"mem_limit": 1024, "x-quorate": {"update": {"delay": "5s"}}});
        let file = json!({"x-quorate": {"update": {"order": "start-first"}}, "services": {"web": web}});
        for (path, expected) in [
            ("containers.app.limit.memoryBytes", "mem_limit "),
            ("jobOptions.update.delay", "x-quorate.update.delay "),
            ("jobOptions.update.order", "x-quorate.update.order "),
            ("jobOptions.update.parallelism", "deploy.update_config.parallelism "),
        ] {
            assert_eq!(restated(path, "", &file), expected);
        }
    }

    #[test]
    fn the_key_that_takes_effect_is_shown() {
        let both = json!({"restart": "always", "deploy": {"restart_policy": {"condition": "none"}}});
        for (web, path, new, expected) in [
            (
                both,
                "restart.condition",
                "\"RESTART_CONDITION_NEVER\"",
                "deploy.restart_policy.condition \"none\"",
            ),
            (json!({"restart": "on-failure:5"}), "restart.attempts", "5", "restart (attempts) 5"),
            (
                json!({"cpu_quota": 50_000}),
                "containers.app.limit.cpuMillis",
                "500",
                "deploy.resources.limits.cpus 0.5",
            ),
        ] {
            assert_eq!(restated(path, new, &json!({"services": {"web": web}})), expected);
        }
    }

    #[test]
    fn every_key_that_the_conversion_copies_is_found_from_its_field() {
        let rows =
            include_str!("../../../compose/keys.txt").lines().map(|line| Vec::from_iter(line.split(" | ")));
        let copied: Vec<_> = rows.filter(|cells| cells.get(2) == Some(&"field")).collect();
        assert!(copied.len() > 30);
        for cells in copied {
            assert_eq!(compose_key(cells[3], &Value::Null).as_deref(), Some(cells[0]));
        }
    }
}
