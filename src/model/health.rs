//! Probes and hooks.

use std::{collections::BTreeMap, time::Duration};

use crate::{
    ContainerSpec, InvalidList, JobSpec, Name, Port,
    group::Role,
    options::{Hook, HttpProbe, Probe, format},
    task::cut,
};

/// The shortest interval and timeout of a probe.
const MIN_INTERVAL: Duration = Duration::from_millis(100);
/// The longest timeout of a probe or hook.
const MAX_TIMEOUT: Duration = Duration::from_secs(3600);
/// The most hooks in one list.
const MAX_HOOKS: usize = 16;
/// The longest path or header of an HTTP probe, in bytes.
const MAX_HTTP_BYTES: usize = 8192;

/// The schedule of a probe, with defaults applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// The time between attempts.
    pub interval: Duration,
    /// The time limit of one attempt.
    pub timeout: Duration,
    /// How many attempts in a row must fail.
    pub failures: u32,
    /// How long after the start failures do not count.
    pub start_period: Duration,
    /// The time between attempts during the start period, if the job sets it.
    pub start_interval: Option<Duration>,
}

impl From<&Probe> for Timing {
    fn from(probe: &Probe) -> Self {
        Self {
            interval: format::duration(&probe.interval).unwrap_or(Duration::from_secs(10)),
            timeout: format::duration(&probe.timeout).unwrap_or(Duration::from_secs(2)),
            failures: if probe.failures == 0 { 3 } else { probe.failures },
            start_period: format::duration(&probe.start_period).unwrap_or_default(),
            start_interval: format::duration(&probe.start_interval),
        }
    }
}

/// The time limit of a hook.
#[must_use]
pub fn hook_timeout(hook: &Hook) -> Duration {
    format::duration(&hook.timeout).unwrap_or(Duration::from_secs(10))
}

/// Resolves the port of a probe: a name from `ports`, or a number.
///
/// # Errors
/// A message that lists the choices.
pub fn port(text: &str, ports: &BTreeMap<Name, Port>) -> Result<u16, String> {
    let shown = cut(text, 100);
    match ports.iter().find(|(name, _)| name.as_str() == text) {
        Some((_, port)) if port.udp => Err(format!("port {shown:?} is UDP: use a TCP port or an exec probe")),
        Some((_, port)) => Ok(port.container),
        None => text.parse().ok().filter(|number| *number != 0).ok_or_else(|| {
            let names: Vec<String> = ports.keys().map(ToString::to_string).collect();
            let known = if names.is_empty() {
                "declare it under ports".to_owned()
            } else {
                format!("use one of the job's ports ({})", crate::explain::abbreviate(&names))
            };
            format!("unknown port {shown:?}: {known}, or give a number from 1 to 65535")
        }),
    }
}

impl ContainerSpec {
    /// The startup, liveness and readiness probes that are set, with their names.
    pub fn probes(&self) -> impl Iterator<Item = (&'static str, &Probe)> {
        let all = self.options.health.iter().flat_map(|health| {
            [("startup", &health.startup), ("liveness", &health.liveness), ("readiness", &health.readiness)]
        });
        all.filter_map(|(name, probe)| Some((name, probe.as_ref()?)))
    }

    /// The first hook that runs before the stop signal.
    #[must_use]
    pub fn pre_stop(&self) -> Option<&Hook> {
        self.options.stop.as_ref()?.pre_stop.as_ref()
    }

    /// All hooks that run before the stop signal, in order.
    pub fn stop_hooks(&self) -> impl Iterator<Item = &Hook> {
        self.options.stop.iter().flat_map(|stop| stop.pre_stop.iter().chain(&stop.hooks))
    }
}

pub(crate) fn check(spec: &JobSpec, path: &str, container: &ContainerSpec, out: &mut InvalidList) {
    for (name, probe) in container.probes() {
        check_probe(spec, &format!("{path}.health.{name}"), probe, out);
    }
    if let Some(hook) = container.pre_stop() {
        check_hook(&format!("{path}.stop.preStop"), hook, out);
    }
    let options = &container.options;
    let further = options.stop.as_ref().map(|stop| stop.hooks.as_slice()).unwrap_or_default();
    for (field, hooks) in [("postStart", options.post_start.as_slice()), ("stop.hooks", further)] {
        if hooks.len() > MAX_HOOKS {
            out.push(
                format!("{path}.{field}"),
                format!("too many hooks: {}, at most {MAX_HOOKS}", hooks.len()),
            );
            continue;
        }
        for (index, hook) in hooks.iter().enumerate() {
            check_hook(&format!("{path}.{field}[{index}]"), hook, out);
        }
    }
    if !options.post_start.is_empty() && matches!(container.role(), Role::Prestart | Role::Poststop) {
        out.push(format!("{path}.postStart"), "applies only to main and sidecar containers: remove it");
    }
}

fn check_hook(path: &str, hook: &Hook, out: &mut InvalidList) {
    check_action(path, &hook.exec, hook_timeout(hook), out);
    if let Some(name) = hook.env.keys().find(|name| name.contains('=')) {
        out.push(format!("{path}.env"), format!("invalid variable name {:?}: remove the =", cut(name, 100)));
    }
}

fn check_probe(spec: &JobSpec, path: &str, probe: &Probe, out: &mut InvalidList) {
    let ports = [
        probe.http.as_ref().map(|http| ("http", &http.port)),
        probe.tcp.as_ref().map(|tcp| ("tcp", &tcp.port)),
        probe.grpc.as_ref().map(|grpc| ("grpc", &grpc.port)),
    ];
    if ports.iter().flatten().count() + usize::from(!probe.exec.is_empty()) != 1 {
        out.push(path, "needs exactly one of http, tcp, grpc and exec");
    }
    // The field's own rule reports a missing port.
    for (kind, text) in ports.into_iter().flatten().filter(|(_, text)| !text.is_empty()) {
        if spec.network_mode() == "none" {
            out.push(format!("{path}.{kind}"), "network mode none has no address to probe: use exec");
        } else if let Err(reason) = port(text, &spec.ports) {
            out.push(format!("{path}.{kind}.port"), reason);
        }
    }
    if let Some(http) = &probe.http {
        check_http(&format!("{path}.http"), http, out);
    }
    let timing = Timing::from(probe);
    if timing.interval < MIN_INTERVAL {
        out.push(format!("{path}.interval"), "must be at least 100ms");
    }
    check_action(path, &probe.exec, timing.timeout, out);
}

fn check_action(path: &str, command: &[String], timeout: Duration, out: &mut InvalidList) {
    if command.first().is_some_and(String::is_empty) {
        out.push(format!("{path}.exec[0]"), "the program must not be empty");
    }
    if !(MIN_INTERVAL..=MAX_TIMEOUT).contains(&timeout) {
        out.push(format!("{path}.timeout"), "must be 100ms to 1h");
    }
}

fn check_http(path: &str, http: &HttpProbe, out: &mut InvalidList) {
    let in_url = |byte: u8| byte.is_ascii_graphic() && !b"\"<>`#".contains(&byte);
    if http.path.len() > MAX_HTTP_BYTES || !http.path.bytes().all(in_url) {
        out.push(
            format!("{path}.path"),
            format!("must be a URL path of up to {MAX_HTTP_BYTES} bytes: percent-encode special characters, as in %20"),
        );
    }
    for (name, value) in &http.headers {
        if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte)) {
            out.push(format!("{path}.headers"), format!("invalid header name {:?}", cut(name, 100)));
        } else if value.len() > MAX_HTTP_BYTES || value.chars().any(char::is_control) {
            out.push(
                format!("{path}.headers.{name}"),
                format!("must have at most {MAX_HTTP_BYTES} bytes and no control characters"),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::job::tests::service;

    fn errors(probe: &Value, mode: &str) -> String {
        let mut spec = service(1);
        let port = |udp| Port { container: 80, udp, ..Port::default() };
        spec.ports = [("web".parse().unwrap(), port(false)), ("dns".parse().unwrap(), port(true))].into();
        spec.task_options = from_value(json!({"network": {"mode": mode}})).unwrap();
        spec.containers.values_mut().next().unwrap().options =
            from_value(json!({"health": {"readiness": probe}})).unwrap();
        spec.validate().err().map(|list| list.to_string()).unwrap_or_default()
    }

    #[test]
    fn invalid_probes_are_refused_at_their_path() {
        for good in [
            json!({"http": {"port": "web", "path": "/a?b=%20", "headers": {"Host": "a"}}}),
            json!({"grpc": {"port": "9000"}, "interval": "100ms"}),
        ] {
            assert_eq!(errors(&good, "bridge"), "");
            assert!(errors(&good, "none").contains("no address to probe"));
        }
        assert_eq!(errors(&json!({"exec": ["true"]}), "none"), "");
        for (probe, text) in [
            (
                json!({"tcp": {"port": "wbe"}}),
                "readiness.tcp.port: unknown port \"wbe\": use one of the job's ports (dns",
            ),
            (json!({"tcp": {"port": "0"}}), "unknown port"),
            (json!({"tcp": {"port": "65536"}}), "unknown port"),
            (json!({"tcp": {"port": "localhost:80"}}), "unknown port"),
            (json!({"tcp": {"port": "dns"}}), "is UDP"),
            (json!({"interval": "1s"}), "exactly one"),
            (json!({"tcp": {"port": "web"}, "exec": ["true"]}), "exactly one"),
            (json!({"exec": [""]}), "must not be empty"),
            (json!({"exec": ["true"], "interval": "0s"}), "interval: must be at least"),
            (json!({"exec": ["true"], "timeout": "2h"}), "timeout: must be"),
            (json!({"http": {"port": "web", "path": "/a b"}}), "percent-encode"),
            (json!({"http": {"port": "web", "headers": {"A": "b\r\nC: d"}}}), "no control characters"),
            (json!({"http": {"port": "web", "headers": {"A:": "b"}}}), "invalid header name"),
        ] {
            let found = errors(&probe, "bridge");
            assert!(found.contains(text), "{probe}: {found}");
        }
    }
}
