//! What `docker build` is given for a service's `build`.

use std::path::Path;

use quorate_compose::{Build, BuildSecret};

pub(super) struct Arguments {
    /// Each value is joined to its flag, so that none can be read as another flag.
    pub(super) flags: Vec<String>,
    /// Additions to the environment. The values of secrets go here, where other users cannot read them.
    pub(super) variables: Vec<(String, String)>,
}

/// A field of `--secret`, whose value is a line of CSV.
fn field(key: &str, value: &str) -> String {
    let text = format!("{key}={value}");
    if text.contains([',', '"', '\n']) { format!("\"{}\"", text.replace('"', "\"\"")) } else { text }
}

impl Arguments {
    /// # Errors
    /// Why a secret has no value.
    pub(super) fn of(build: &Build, sets_tags: bool) -> Result<Self, String> {
        let mut arguments = Self { flags: plain_flags(build, sets_tags), variables: Vec::new() };
        for (index, (id, secret)) in build.secrets.iter().enumerate() {
            let source = match secret {
                BuildSecret::File(path) => field("src", path),
                BuildSecret::Value(value) => {
                    let variable = format!("QUORATE_BUILD_SECRET_{index}");
                    arguments.variables.push((variable.clone(), value.clone()));
                    field("env", &variable)
                }
                BuildSecret::Missing(why) => return Err(why.clone()),
            };
            arguments.flags.push(format!("--secret={},{source}", field("id", id)));
        }
        let ssh = build
            .ssh
            .iter()
            .map(|(id, path)| if path.is_empty() { id.clone() } else { format!("{id}={path}") });
        arguments.flags.extend(ssh.map(|agent| format!("--ssh={agent}")));
        let needs_buildkit =
            !(build.secrets.is_empty() && build.ssh.is_empty() && build.additional_contexts.is_empty());
        // Before Docker 23, it is not the default.
        if needs_buildkit && std::env::var_os("DOCKER_BUILDKIT").is_none() {
            arguments.variables.push(("DOCKER_BUILDKIT".to_owned(), "1".to_owned()));
        }
        Ok(arguments)
    }
}

fn plain_flags(build: &Build, sets_tags: bool) -> Vec<String> {
    let context = Path::new(&build.context);
    let dockerfile = match (&build.dockerfile_inline, &build.dockerfile) {
        (Some(_), _) => Some("-".to_owned()),
        (None, Some(file)) if context.is_absolute() => Some(context.join(file).display().to_string()),
        (None, file) => file.clone(),
    };
    let shm_size = build.shm_size.map(|bytes| bytes.to_string());
    let tags = [&build.image].into_iter().chain(&build.tags);
    let tags: Vec<String> = tags.filter(|_| sets_tags).cloned().collect();
    let lists = [
        ("file", dockerfile.as_slice()),
        ("tag", tags.as_slice()),
        ("target", build.target.as_slice()),
        ("network", build.network.as_slice()),
        ("platform", build.platform.as_slice()),
        ("cache-from", build.cache_from.as_slice()),
        ("add-host", build.extra_hosts.as_slice()),
        ("shm-size", shm_size.as_slice()),
    ];
    let mut flags = Vec::new();
    for (flag, values) in lists {
        flags.extend(values.iter().map(|value| format!("--{flag}={value}")));
    }
    let mappings =
        [("build-arg", &build.args), ("label", &build.labels), ("build-context", &build.additional_contexts)];
    for (flag, pairs) in mappings {
        flags.extend(pairs.iter().map(|(name, value)| format!("--{flag}={name}={value}")));
    }
    flags.extend(build.no_cache.then(|| "--no-cache".to_owned()));
    flags.extend(build.pull.then(|| "--pull".to_owned()));
    flags
}
