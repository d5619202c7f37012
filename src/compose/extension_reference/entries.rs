//! Lists every key of `x-quorate` with the places that accept it.

use quorate_jobfile::catalogue::{self, Field, Part, case_insensitive};
use serde_json::{Map, Value, json};

use crate::convert::protection;
use crate::settings::{CONVERTED_TRANSPORT_KEYS, IGNORED_TRANSPORT_KEYS, Kind, Place, SETTINGS, Setting};

pub(super) const RULES: &str = "routes[].rules";

/// The job fields whose meaning or default is another in a Compose file. The conversion gives them their values.
const RESTATED: [(&str, &str); 10] = [
    (
        "apiVersion",
        "The version of the job format, which can only be `quorate/v1`. There is no need to set it.",
    ),
    ("name", "The name of the service's job, so it belongs in a service. If unset, it is `STACK-SERVICE`."),
    (
        "namespace",
        "The namespace of the stack, `default` if unset. `--namespace` also sets it. A service can only repeat it.",
    ),
    ("stack", "It can only repeat the stack's name, which the top-level `name` or `--project-name` sets."),
    ("variables", "Defaults for `$${NAME}` within `x-quorate`. Compose's own `${NAME}` does not see them."),
    (
        "containers",
        "Further containers of each replica, such as a sidecar. Each has a `hook`, and takes the keys that are listed under \
         \"Container\". The service's own container is called `app`.",
    ),
    (
        "restart.condition",
        "Which exits cause a restart or replacement: `any`, `on-failure` or `never`. If unset, the service's `restart` \
         decides, and without that it is `on-failure`.",
    ),
    (
        "restart.attempts",
        "How many restarts the window allows before the task fails. If unset, the service's `restart` or \
         `deploy.restart_policy` decides.",
    ),
    (
        "restart.delay",
        "The first delay. It doubles with each restart. If unset, the service's `restart` or `deploy.restart_policy` decides.",
    ),
    (
        "ports.NAME.publish.mode",
        "`host` publishes on the task's node. `ingress` publishes on every node and balances over ready tasks. A port that \
         is declared here defaults to `host`.",
    ),
];

/// One key.
pub(crate) struct Entry {
    pub(crate) field: Field,
    /// `None` for a setting of the conversion.
    pub(crate) part: Option<Part>,
    pub(crate) places: &'static [Place],
}

impl Entry {
    pub(super) fn is_nested(&self) -> bool {
        self.field.path.contains('.')
    }

    /// Whether it is the key at `path`, or one within that.
    pub(super) fn is_within(&self, path: &str) -> bool {
        let rest = self.field.path.strip_prefix(path);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    }
}

pub(crate) fn all() -> Vec<Entry> {
    let mut entries = Vec::new();
    for part in [Part::Job, Part::Container, Part::Volume] {
        for mut field in catalogue::fields(part) {
            if part == Part::Job {
                restate(&mut field);
            }
            entries.push(Entry { places: places(part, &field.path), part: Some(part), field });
        }
    }
    let rules = entries.iter().find(|entry| entry.field.path == RULES);
    let rules = rules.map(|entry| entry.field.schema.clone()).unwrap_or_default();
    for setting in &SETTINGS {
        entries.push(of_setting("", setting, &rules));
        if matches!(setting.kind, Kind::Transports) {
            let prefix = format!("{}.NAME.", setting.name);
            entries.extend(transport_keys().map(|key| of_setting(&prefix, key, &rules)));
        }
    }
    entries
}

fn places(part: Part, path: &str) -> &'static [Place] {
    let (outer, inner) = path.split_once('.').unwrap_or((path, ""));
    let is_lifted_from_volume = protection::FIELDS.contains(&outer) && !protection::HOOKS.contains(&inner);
    match part {
        Part::Volume => &[Place::Volume],
        Part::Job if is_lifted_from_volume => &[Place::Project, Place::Service, Place::Volume],
        Part::Job | Part::Container => &[Place::Project, Place::Service],
    }
}

fn restate(field: &mut Field) {
    if let Some((_, meaning)) = RESTATED.iter().find(|(path, _)| *path == field.path) {
        field.meaning = (*meaning).to_owned();
        field.default = None;
    }
}

fn transport_keys() -> impl Iterator<Item = &'static Setting> {
    CONVERTED_TRANSPORT_KEYS.iter().chain(&IGNORED_TRANSPORT_KEYS)
}

/// `rules` is the schema of a route's rules.
fn of_setting(prefix: &str, setting: &Setting, rules: &Value) -> Entry {
    let type_name = match setting.kind {
        Kind::Bool | Kind::Flag => "boolean",
        Kind::Text => "string",
        Kind::Texts => "list",
        Kind::Middlewares => "lists of rules by name",
        Kind::Transports => "transports by name",
        Kind::Any => "any",
    };
    let field = Field {
        path: format!("{prefix}{}", setting.name),
        type_name,
        default: setting.default,
        meaning: setting.meaning.to_owned(),
        example: setting.example,
        schema: schema_of(setting, rules),
    };
    Entry { field, part: None, places: setting.places }
}

fn schema_of(setting: &Setting, rules: &Value) -> Value {
    let mut schema = match setting.kind {
        Kind::Bool => json!({"type": "boolean"}),
        Kind::Flag => json!({"type": ["boolean", "string"]}),
        Kind::Text => json!({"type": "string"}),
        Kind::Texts => json!({"type": ["array", "string"], "items": {"type": "string"}}),
        Kind::Middlewares => json!({"type": "object", "additionalProperties": rules}),
        Kind::Transports => json!({"type": "object", "additionalProperties": transport_schema(rules)}),
        Kind::Any => json!({}),
    };
    schema["description"] = json!(setting.meaning);
    schema
}

/// The properties are what editors offer; the pattern admits the other spellings.
fn transport_schema(rules: &Value) -> Value {
    let properties: Map<String, Value> =
        transport_keys().map(|key| (key.name.to_owned(), schema_of(key, rules))).collect();
    let spellings = format!("^({})$", case_insensitive(transport_keys().map(|key| key.name)));
    json!({
        "type": "object",
        "properties": properties,
        "patternProperties": {spellings: true},
        "additionalProperties": false,
    })
}
