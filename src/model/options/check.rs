//! Validation of options: each field by its definition, then the rules that relate several fields.

use serde_json::Value;

use super::{Kind, SetField, format};
use crate::{ContainerSpec, InvalidList, JobSpec, RuntimeKind, template};

/// The maximum number of entries of a list or mapping.
const MAX_ENTRIES: usize = 256;
/// The maximum length of a value. An inline seccomp profile must fit.
const MAX_VALUE_BYTES: usize = 64 << 10;
/// The maximum length of a mapping key.
const MAX_KEY_BYTES: usize = 255;

impl JobSpec {
    pub(crate) fn check_options(&self, out: &mut InvalidList) {
        // Release 0.1.0 stored such specs without these checks, and its entries are replayed.
        if self.is_basic() {
            return;
        }
        let process = self.containers.values().any(|container| container.runtime == RuntimeKind::Process);
        let templates = self.containers.values().any(|container| container.options.expand_variables);
        let known = out.0.len();
        for set in self.set_fields() {
            if process && !set.field.process {
                out.push(
                    set.path,
                    "the process runtime does not support this field: remove it or use docker",
                );
            } else {
                check_field(&set, templates, out);
            }
        }
        // The rules between fields would report a malformed value a second time.
        if out.0.len() == known {
            crate::update::check(self, out);
            crate::batch::check(self, out);
            super::engine::check(self, out);
            crate::affinity::check(self, out);
            crate::machine::check(self, out);
            crate::network::check(self, out);
            crate::protection::check(self, out);
            crate::image_update::check(self, out);
            for (name, container) in &self.containers {
                let path = format!("containers.{name}");
                crate::health::check(self, &path, container, out);
                crate::secret::check(&path, container, out);
                crate::device::check_requests(&path, container, out);
            }
        }
        for (name, container) in &self.containers {
            for invalid in self.conflicts(container).0 {
                out.push(format!("containers.{name}.{}", invalid.path), invalid.reason);
            }
        }
    }

    /// What the container's options contradict, with paths relative to the container.
    fn conflicts(&self, container: &ContainerSpec) -> InvalidList {
        let options = &container.options;
        let mut out = template::check(container, self).err().unwrap_or_default();
        if let Some(key) = options.container_labels.keys().find(|key| key.starts_with("quorate.")) {
            out.push("containerLabels", format!("{key:?} uses the reserved prefix \"quorate.\": rename it"));
        }
        if self.network_mode() == "host" && options.sysctls.keys().any(|key| key.starts_with("net.")) {
            out.push("sysctls", "net.* cannot be set with network mode host: set it on the node instead");
        }
        if let Some(logs) = &options.logs {
            let rotates = matches!(logs.driver.as_str(), "" | "json-file" | "local");
            for (path, set, key) in [
                ("logs.maxSize", logs.max_size > 0, "max-size"),
                ("logs.maxFiles", logs.max_files > 0, "max-file"),
            ] {
                if set && !rotates {
                    out.push(path, "applies only to the json-file and local drivers: use logs.options");
                } else if set && logs.options.contains_key(key) {
                    out.push(path, format!("logs.options also sets {key}: remove one of them"));
                }
            }
        }
        out
    }
}

pub(crate) fn check_field(
    SetField { path, field, value }: &SetField,
    templates: bool,
    out: &mut InvalidList,
) {
    if value.is_null() {
        return out.push(path, format!("is missing: add it, as in `{}: {}`", field.name, field.example));
    }
    let check_choice = |text: &str| {
        if field.choices.is_empty() || field.choices.contains(&text) {
            return Ok(());
        }
        Err(format!("unknown value {text:?}: use one of {}", field.choices.join(", ")))
    };
    let check_string = |value: &Value| {
        let text = value.as_str().unwrap_or_default();
        if text.len() > MAX_VALUE_BYTES || text.contains('\0') {
            return Err(format!("must have at most {MAX_VALUE_BYTES} bytes and no NUL byte"));
        }
        if field.kind != Kind::Map {
            check_choice(text)?;
        }
        if templates && field.template {
            return format::canonical(field.format, &template::substitute(text, |_| Ok("0".to_owned()))?);
        }
        format::canonical(field.format, text)
    };
    let entries = value.as_array().map(Vec::len).or_else(|| value.as_object().map(|map| map.len()));
    if let Some(entries) = entries.filter(|entries| *entries > MAX_ENTRIES) {
        return out.push(path, format!("too many entries: {entries}, at most {MAX_ENTRIES}"));
    }
    let mut report = |suffix: &str, result: Result<String, String>| {
        if let Err(reason) = result {
            out.push(format!("{path}{suffix}"), reason);
        }
    };
    match field.kind {
        Kind::Bool | Kind::Group(_) => {}
        Kind::Records(fields) => {
            let mut members = Vec::new();
            for (index, item) in value.as_array().into_iter().flatten().enumerate() {
                super::collect(&format!("{path}[{index}]."), fields, item.clone(), &mut members);
            }
            members.iter().for_each(|member| check_field(member, templates, out));
        }
        Kind::Integer { max } => {
            let number = value.as_u64().or_else(|| value.as_str()?.parse().ok()).unwrap_or(u64::MAX);
            if number > max {
                out.push(path, format!("{number} is too large: at most {max}"));
            }
        }
        Kind::String => report("", check_string(value)),
        Kind::List => {
            for (index, item) in value.as_array().into_iter().flatten().enumerate() {
                report(&format!("[{index}]"), check_string(item));
            }
        }
        Kind::Map => {
            for (key, item) in value.as_object().into_iter().flatten() {
                if key.len() <= MAX_KEY_BYTES && format::is_word(key) && !key.contains('=') {
                    report(&format!(".{key}"), check_choice(key).and_then(|()| check_string(item)));
                } else {
                    let key = crate::task::cut(key, MAX_KEY_BYTES);
                    report(
                        "",
                        Err(format!(
                            "invalid key {key:?}: use 1 to {MAX_KEY_BYTES} bytes without spaces or ="
                        )),
                    );
                }
            }
        }
    }
}
