//! Delivers decrypted variables as secrets, because the cluster stores jobs unencrypted.

use std::collections::BTreeMap;

use quorate_model::secret::{DataKind, MAX_ENV_BYTES, check_name, env_value};

use super::{Context, data};
use crate::tree::Node;
use crate::{Data, names};

/// The entry of a job's `env` for a decrypted value. `owner` is the service or hook that has the variable.
pub(super) fn variable(cx: &mut Context<'_>, owner: &str, variable: &str, value: &Node) -> Node {
    let mut content = value.text().as_bytes().to_vec();
    // Delivery drops one final line ending.
    if content.ends_with(b"\n") {
        content.push(b'\n');
    }
    if env_value(&content).is_none() {
        let limit = MAX_ENV_BYTES >> 10;
        cx.report.error(value, format!("{variable} has a NUL or more than {limit} KiB: use a secret file"));
    }
    if ["{{.Service.", "{{.Node.", "{{.Task."].iter().any(|start| value.text().contains(start)) {
        cx.report.unsupported(value, "placeholders are not expanded in a value from an encrypted file");
    }
    // A flag of `compose run` must not rotate the secret of the running service.
    let is_flag =
        value.origin.at.as_ref().is_some_and(|(source, _)| Some(source.name.as_str()) == cx.overlay);
    let key = format!("{owner}.{}.{variable}", if is_flag { "run" } else { "env" });
    let mut name = format!("{}_{key}", cx.project.name);
    if check_name("", &name).is_err() {
        name = format!("{}_{}", cx.project.name, names::of_path(&key));
    }
    let mut reference = value.mapping();
    reference.put("secret", name.as_str());
    let secret = Data {
        kind: DataKind::Secret,
        name,
        content: Some(content),
        external: false,
        labels: BTreeMap::new(),
        origin: value.origin.clone(),
    };
    data::add(cx, value, secret);
    reference
}

/// Warns of each decrypted value in a field that cannot refer to a secret.
pub(super) fn warn_of_plain_fields(cx: &mut Context<'_>) {
    for node in cx.model.exposed_values() {
        let remedy = "if it is confidential, pass it in the service's environment or as a secret";
        cx.report.warn(&node, format!("a value from an encrypted file is stored unencrypted here: {remedy}"));
    }
}
