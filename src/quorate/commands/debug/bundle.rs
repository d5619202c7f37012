//! `debug bundle`: collects diagnostics into an archive.

use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::Args;
use quorate_base::Timestamp;
use quorate_model::network::is_confidential_label;
use quorate_wire::api;
use serde::Serialize;
use serde_json::{Value, json};

use super::{AdminArgs, admin, reachable};
use crate::cli::context::{Context, stale};
use crate::cli::exit;
use crate::cli::failure::Failure;
use crate::cli::pages;
use crate::cli::print::print;
use crate::render::Style;
use crate::render::cluster::View;
use crate::render::style::Color;

const EXAMPLES: &str = "\
Examples:
  # Collect from every reachable manager and agent
  quorate debug bundle
  # Choose the output file
  quorate debug bundle --out incident.tar.zst";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct BundleArgs {
    /// The file to write; it must not exist [default: quorate-bundle-TIME.tar.zst]
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) out: Option<PathBuf>,
    /// Do not redact arguments, environment values and driver options, which may contain secrets
    #[arg(long)]
    pub(crate) include_env: bool,
    #[command(flatten)]
    pub(crate) admin: AdminArgs,
}

/// Endpoints fetched from every admin port, and their file names.
const ENDPOINTS: [(&str, &str); 5] = [
    ("/config", "config.json"),
    ("/metrics", "metrics.txt"),
    ("/readyz", "readyz.txt"),
    ("/log-level", "log-level.txt"),
    ("/logs?since=1h", "logs.jsonl"),
];
/// Endpoints that only managers serve.
const MANAGER_ENDPOINTS: [(&str, &str); 1] = [("/images", "images.json")];
/// Maximum number of agents to query; each returns megabytes of logs.
const MAX_AGENTS: usize = 32;
/// Replacement for redacted values.
const HIDDEN: &str = "(hidden)";

/// What was collected.
#[derive(Default)]
struct Bundle {
    files: Vec<(String, Vec<u8>)>,
    errors: Vec<String>,
    include_env: bool,
}

pub(super) async fn run(context: &Context, args: BundleArgs) -> Result<(), Failure> {
    let now = context.now();
    let path = args.out.unwrap_or_else(|| default_path(now));
    let mut bundle = Bundle { include_env: args.include_env, ..Bundle::default() };
    bundle.add("version.txt", format!("quorate {}\n", env!("CARGO_PKG_VERSION")).into_bytes());
    bundle.objects(context).await;
    let managers = args.admin.find(context).await;
    for address in &managers {
        bundle.admin(context, address, ENDPOINTS.iter().chain(&MANAGER_ENDPOINTS)).await;
    }
    // Explicit addresses disable discovery.
    if args.admin.addresses.is_empty() {
        bundle.agents(context, &managers).await;
    }
    bundle.finish();
    let failed = |error: io::Error| {
        let hint = "choose another file: --out FILE";
        Failure::new(exit::ERROR, format!("{}: cannot be written: {error}", path.display())).hint(hint)
    };
    let packed = pack(&bundle.files, now).map_err(failed)?;
    write(&path, &packed).map_err(failed)?;
    bundle.report(context, &path)
}

/// A timestamped name in the current directory.
fn default_path(now: Timestamp) -> PathBuf {
    let time: String = now.to_string().chars().filter(|c| *c != ':').collect();
    PathBuf::from(format!("quorate-bundle-{time}.tar.zst"))
}

/// Creates the file with mode 0600, because logs and specs may contain secrets.
fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(bytes)
}

impl Bundle {
    fn add(&mut self, name: impl Into<String>, bytes: Vec<u8>) {
        self.files.push((name.into(), bytes));
    }

    /// Adds a response as JSON, or records the error.
    fn document<T: Serialize>(&mut self, name: &str, response: Result<T, Failure>) {
        let value = response
            .map_err(|failure| failure.to_text(Style::new(Color::Never, false)))
            .and_then(|response| serde_json::to_value(response).map_err(|error| error.to_string()));
        match value {
            Ok(mut value) => {
                if !self.include_env {
                    hide_secrets(&mut value);
                }
                self.add(name, format!("{value:#}\n").into_bytes());
            }
            Err(why) => self.errors.push(format!("{name}: {why}")),
        }
    }

    /// Collects API objects with stale reads, which need no leader.
    async fn objects(&mut self, context: &Context) {
        let responses = context.client.cluster_status_each().await;
        self.document("cluster-status.json", Ok(View::new(&responses).to_json()));
        if responses.iter().all(|one| one.answer.is_err()) {
            self.errors.push("jobs, nodes, tasks and managers: no manager is reachable".to_owned());
            return;
        }
        let read = stale();
        let jobs = api::ListJobsRequest { read: read.clone(), ..Default::default() };
        self.document("jobs.json", pages::jobs(context, jobs).await);
        let nodes = api::ListNodesRequest { read: read.clone(), ..Default::default() };
        self.document("nodes.json", pages::nodes(context, nodes).await);
        let tasks = api::ListTasksRequest { read: read.clone(), ..Default::default() };
        self.document("tasks.json", pages::tasks(context, tasks).await);
        let managers = context.client.list_managers(api::ListManagersRequest { read }).await;
        self.document("managers.json", managers.map_err(Failure::from));
    }

    /// Collects node usage and queries the agents' admin ports.
    async fn agents(&mut self, context: &Context, asked: &[String]) {
        let usage = context.client.list_usage(api::ListUsageRequest::default()).await;
        let reported = usage.as_ref().map(|usage| usage.nodes.clone()).unwrap_or_default();
        self.document("usage.json", usage.map_err(Failure::from));
        let mut addresses: Vec<(String, String)> = Vec::new();
        // With TLS the leader relays the requests, so an agent needs no admin port.
        let relayed = context.security.tls().is_some();
        for node in reported.iter().filter(|node| relayed || !node.admin_address.is_empty()) {
            if relayed {
                addresses.push((format!("node/{}", node.node), node.node.clone()));
                continue;
            }
            // For a wildcard address, assume that the node name is its host name.
            let address = reachable(&format!("{}:0", node.node), &node.admin_address);
            match addresses.iter().find(|(taken, _)| *taken == address) {
                Some((_, other)) => self.errors.push(format!(
                    "skipped node {}: it reports the same admin address, {address}, as node {other}; give each agent \
                     an admin.listen address that is reachable from here",
                    node.node
                )),
                None if asked.contains(&address) => {}
                None => addresses.push((address, node.node.clone())),
            }
        }
        if let Some(more) = addresses.len().checked_sub(MAX_AGENTS).filter(|more| *more > 0) {
            self.errors.push(format!("skipped {more} more agents: pass their addresses with --admin"));
        }
        for (address, _) in addresses.iter().take(MAX_AGENTS) {
            self.admin(context, address, ENDPOINTS.iter()).await;
        }
    }

    /// Collects the endpoints of one admin port.
    async fn admin(
        &mut self,
        context: &Context,
        address: &str,
        asked: impl Iterator<Item = &(&'static str, &'static str)>,
    ) {
        let dir: String = address
            .chars()
            .map(|c| if c.is_ascii_alphanumeric() || ".-".contains(c) { c } else { '_' })
            .collect();
        for (path, file) in asked {
            match admin::get(context, address, path).await {
                // A failed readiness check is useful too.
                Ok(response) if response.status == 200 || *path == "/readyz" => {
                    self.add(format!("admin/{dir}/{file}"), response.body.to_vec());
                }
                Ok(response) => self.errors.push(format!("{address}{path}: {}", response.words())),
                Err(why) => {
                    self.errors.push(format!("{address}: {why}"));
                    return;
                }
            }
        }
    }

    /// Adds `errors.txt` if anything failed.
    fn finish(&mut self) {
        if !self.errors.is_empty() {
            self.add("errors.txt", format!("{}\n", self.errors.join("\n")).into_bytes());
        }
    }

    fn report(&self, context: &Context, path: &Path) -> Result<(), Failure> {
        if context.json() {
            let files: Vec<Value> = self
                .files
                .iter()
                .map(|(name, bytes)| json!({ "name": name, "bytes": bytes.len() }))
                .collect();
            let reported = json!({ "path": path, "files": files, "errors": self.errors });
            return context.printer.document(&reported);
        }
        if !context.names_only() {
            self.files.iter().try_for_each(|(name, bytes)| print(&format!("{:>10}  {name}", bytes.len())))?;
            if !self.errors.is_empty() {
                let count = self.errors.len();
                print(&format!("{count} could not be collected: see errors.txt"))?;
            }
        }
        print(&path.display().to_string())
    }
}

/// Redacts environment values, arguments, request headers, password labels, and log and volume driver options at any depth.
fn hide_secrets(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                match field {
                    Value::Object(variables)
                        if ["env", "driverOptions", "requestHeaders"].contains(&name.as_str()) =>
                    {
                        variables.values_mut().for_each(|value| *value = HIDDEN.into());
                    }
                    Value::Object(logs)
                        if name == "logs" && logs.get("options").is_some_and(is_string_map) =>
                    {
                        let options = logs.get_mut("options").and_then(Value::as_object_mut);
                        options.into_iter().flatten().for_each(|(_, value)| *value = HIDDEN.into());
                        hide_secrets(field);
                    }
                    Value::Object(headers) if name == "headers" && headers.values().all(Value::is_string) => {
                        headers.values_mut().for_each(|value| *value = HIDDEN.into());
                    }
                    // Keep the program name.
                    Value::Array(words) if name == "command" || name == "exec" => {
                        words.iter_mut().skip(1).for_each(|word| *word = HIDDEN.into());
                    }
                    Value::Array(words) if name == "args" => {
                        words.iter_mut().for_each(|word| *word = HIDDEN.into());
                    }
                    Value::String(text) if is_confidential_label(name) => HIDDEN.clone_into(text),
                    other => hide_secrets(other),
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(hide_secrets),
        _ => {}
    }
}

/// Distinguishes log driver options from the nested options of a container or volume named `logs`.
fn is_string_map(value: &Value) -> bool {
    value.as_object().is_some_and(|map| map.values().all(Value::is_string))
}

/// A compressed archive of the files.
fn pack(files: &[(String, Vec<u8>)], now: Timestamp) -> io::Result<Vec<u8>> {
    let mut archive = tar::Builder::new(zstd::Encoder::new(Vec::new(), zstd::DEFAULT_COMPRESSION_LEVEL)?);
    for (name, bytes) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(bytes.len() as u64);
        header.set_mode(0o600);
        header.set_mtime(now.as_millis() / 1000);
        archive.append_data(&mut header, name, bytes.as_slice())?;
    }
    archive.into_inner()?.finish()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn an_archive_holds_its_files_with_their_names_and_contents() {
        let files = vec![
            ("version.txt".to_owned(), b"quorate 1\n".to_vec()),
            ("admin/127.0.0.1_7480/metrics.txt".to_owned(), vec![b'x'; 100_000]),
            ("empty.txt".to_owned(), Vec::new()),
        ];
        let packed = pack(&files, Timestamp::from_millis(1_234_567_890_123)).unwrap();
        let mut archive = tar::Archive::new(zstd::Decoder::new(packed.as_slice()).unwrap());
        let read: Vec<(String, Vec<u8>)> = archive
            .entries()
            .unwrap()
            .map(|entry| {
                let mut entry = entry.unwrap();
                assert_eq!(
                    (entry.header().mtime().unwrap(), entry.header().mode().unwrap()),
                    (1_234_567_890, 0o600)
                );
                let mut bytes = Vec::new();
                entry.read_to_end(&mut bytes).unwrap();
                (entry.path().unwrap().display().to_string(), bytes)
            })
            .collect();
        assert_eq!(read, files);
    }

    #[test]
    fn secrets_are_redacted_at_any_depth() {
        let mut value = json!({
            "jobs": [{
                "name": "web",
                "spec": { "task": { "docker": { "image": "nginx", "env": { "TOKEN": "s3cret", "MODE": "a" } } } },
                "command": ["/bin/db", "--password=s3cret"],
                "args": ["-p", "s3cret"],
            }],
            "env": "not a map",
        });
        hide_secrets(&mut value);
        assert_eq!(
            value,
            json!({
                "jobs": [{
                    "name": "web",
                    "spec": { "task": { "docker": { "image": "nginx", "env": { "TOKEN": HIDDEN, "MODE": HIDDEN } } } },
                    "command": ["/bin/db", HIDDEN],
                    "args": [HIDDEN, HIDDEN],
                }],
                "env": "not a map",
            })
        );
    }

    #[test]
    fn driver_options_are_redacted_even_in_objects_named_logs() {
        let spec = |secret: &str| {
            json!({
                "containers": {
                    "logs": { "options": { "logs": { "driver": "splunk", "options": { "token": secret } } } },
                },
                "volumes": { "logs": { "options": { "driver": "local", "driverOptions": { "o": secret } } } },
            })
        };
        let mut value = spec("s3cret");
        hide_secrets(&mut value);
        assert_eq!(value, spec(HIDDEN));
    }

    #[test]
    fn probe_headers_and_arguments_are_redacted() {
        let probe = |secret: &str| json!({ "http": { "headers": { "Authorization": secret } }, "exec": ["check", secret] });
        let mut value = probe("s3cret");
        hide_secrets(&mut value);
        assert_eq!(value, probe(HIDDEN));
    }

    #[test]
    fn errors_are_recorded_in_the_bundle() {
        let mut bundle = Bundle::default();
        bundle.finish();
        assert!(bundle.files.is_empty());
        bundle.document("jobs.json", Err::<Value, _>(Failure::new(9, "no manager is reachable")));
        bundle.finish();
        let (name, text) = &bundle.files[0];
        assert_eq!(name, "errors.txt");
        assert!(String::from_utf8_lossy(text).contains("jobs.json: error: no manager is reachable"));
    }

    #[test]
    fn an_existing_file_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(default_path(Timestamp::from_millis(0)));
        assert!(path.ends_with("quorate-bundle-1970-01-01T000000.000Z.tar.zst"), "{}", path.display());
        write(&path, b"one").unwrap();
        assert_eq!(write(&path, b"two").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!(std::fs::read(&path).unwrap(), b"one");
    }
}
