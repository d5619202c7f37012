//! Classifies engine errors as task faults.

use bollard::errors::Error;
use quorate_model::recorded::errors::Phrase;

use crate::fault::{Fault, FaultCause, FaultClass, innermost};

/// Lower-case fragments of errors about options that this node cannot honour. The engine returns many of them with
/// status 500, although a retry cannot help.
const REFUSED_OPTIONS: &[&str] = &[
    "error looking up logging plugin",
    "error looking up volume plugin",
    "unknown log opt",
    "logging driver: invalid",
    "error gathering device information",
    "sysctl ",
    "/proc/sys/",
    "error setting rlimit",
    "unable to find group",
    "unable to apply caps",
    "invalid --security-opt",
    "seccomp profile",
];

const LOGIN_REMEDY: &str = "run quorate registry login, or compose up --with-registry-auth";

/// The engine operation that failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation<'a> {
    /// Connecting to the engine.
    Connect,
    /// Inspecting a container.
    Inspect,
    /// Listing containers.
    List,
    /// Pulling this image.
    Pull(&'a str),
    /// Trying a login at its registry.
    Login,
    /// Reading this image for another node.
    Export(&'a str),
    /// Creating a container from this image.
    Create(&'a str),
    /// Starting a container.
    Start,
    /// Signalling a container.
    Stop,
    /// Pausing or resuming a container.
    Pause,
    /// Removing a container.
    Remove,
    /// Importing the holder's image.
    Holder,
    /// Creating or joining this network.
    Network(&'a str),
    /// Removing unused networks and tmpfs volumes.
    RemoveUnused,
}

/// Whether the engine responded with this HTTP status.
pub(super) fn is_status(error: &Error, status: u16) -> bool {
    matches!(error, Error::DockerResponseServerError { status_code, .. } if *status_code == status)
}

impl Operation<'_> {
    /// Classifies `error`.
    pub(super) fn fault(self, error: &Error) -> Fault {
        match error {
            Error::DockerResponseServerError { status_code, message } => self.classify(*status_code, message),
            Error::DockerStreamError { error } => self.classify(500, error),
            other => Fault::unavailable(format!("the Docker engine is unreachable: {}", innermost(other))),
        }
    }

    /// Classifies an error response.
    fn classify(self, status: u16, message: &str) -> Fault {
        let lower = message.to_lowercase();
        let has = |parts: &[&str]| parts.iter().any(|part| lower.contains(part));
        if status == 503 || has(&["shutdown in progress", "cannot connect to containerd"]) {
            return Fault::unavailable(format!("the Docker engine is not ready: {}", short(message)));
        }
        if has(&["no space left on device"]) {
            return Fault::transient(format!("{}: the disk is full: {}", self.what(), short(message)));
        }
        match self {
            Self::Pull(image) => pull(image, status, message),
            // For a registry without tokens, the engine passes the refusal on as an error of its own.
            Self::Login if status == 401 || has(&["401 unauthorized"]) => {
                Fault::permanent(short(message)).because(FaultCause::LoginRequired)
            }
            Self::Create(image) if status == 404 && has(&["no such image"]) => {
                Fault::permanent(format!("image {image} is not on this node"))
            }
            Self::Start if has(&["port is already allocated", "address already in use"]) => {
                let port = taken_port(message)
                    .map_or_else(|| "a host port".to_owned(), |p| format!("host port {p}"));
                Fault::transient(format!("cannot start: {port} is taken by something else on this node"))
            }
            Self::Create(_) | Self::Start if has(REFUSED_OPTIONS) => {
                Fault::permanent(format!("{}: {}", self.what(), short(message)))
            }
            Self::Start => {
                let permanent = status == 400
                    || has(&[
                        "no such file or directory",
                        "executable file not found",
                        "permission denied",
                        "not a directory",
                    ]);
                let class = if permanent { FaultClass::Permanent } else { FaultClass::Transient };
                Fault::new(class, format!("cannot start: {}", short(message)))
            }
            // A client error will recur on every attempt.
            Self::Create(_) if status < 500 => {
                Fault::permanent(format!("{}: {}", self.what(), short(message)))
            }
            _ => Fault::transient(format!("{}: {}", self.what(), short(message))),
        }
    }

    fn what(self) -> String {
        match self {
            Self::Connect => "cannot reach the Docker engine".to_owned(),
            Self::Inspect => "cannot inspect the container".to_owned(),
            Self::List => "cannot list containers".to_owned(),
            Self::Pull(image) => format!("cannot pull {image}"),
            Self::Login => "cannot log in".to_owned(),
            Self::Export(image) => format!("cannot read {image}"),
            Self::Create(_) => "cannot create the container".to_owned(),
            Self::Start => "cannot start".to_owned(),
            Self::Stop => "cannot stop the container".to_owned(),
            Self::Pause => "cannot pause or resume the container".to_owned(),
            Self::Remove => "cannot remove the container".to_owned(),
            Self::Holder => "cannot import the image that holds task networks".to_owned(),
            Self::Network(name) => format!("cannot join network {name}"),
            Self::RemoveUnused => "cannot remove unused networks and tmpfs volumes".to_owned(),
        }
    }
}

/// Whether a pull failed because of missing or wrong credentials.
pub(super) fn needs_login(fault: &Fault) -> bool {
    fault.cause == Some(FaultCause::LoginRequired)
}

/// Classifies a pull error by its message, whose wording varies between registries.
fn pull(image: &str, status: u16, message: &str) -> Fault {
    let lower = message.to_lowercase();
    let has = |parts: &[&str]| parts.iter().any(|part| lower.contains(part));
    let text = short(message);
    if has(&[
        "verification failed",
        "digest mismatch",
        "unexpected digest",
        "unexpected commit digest",
        "does not match digest",
    ]) {
        return Fault::transient(format!(
            "image {image}: the registry's content does not match the digest: {text}"
        ));
    }
    // The containerd store drops the registry's error code, and passes on only its message.
    let is_rate_limit = has(&["toomanyrequests", "too many requests", "http 429"])
        || has(&["rate limit", "rate-limit", "rate exceeded", "retry-after"])
        || has(&["pull limit", "limit exceeded", "quota exceeded"]);
    if status == 429 || is_rate_limit {
        return Fault::throttled(format!(
            "image {image}: {}; a login or a mirror may raise it: {text}",
            Phrase::RateLimited
        ));
    }
    if has(&["no matching manifest", "no match for platform", "the specified platform"]) {
        return Fault::permanent(format!("image {image} is not built for the platform: {text}"));
    }
    let refused = |message: String| Fault::permanent(message).because(FaultCause::LoginRequired);
    if status == 403 || has(&["403 forbidden", "http 403", "unknown: forbidden"]) {
        return refused(format!(
            "image {image}: its registry forbids access; check the login's rights and any proxy or address filter: {text}"
        ));
    }
    if has(&["unauthorized", "authentication required", "no basic auth", "incorrect username or password"]) {
        return refused(format!(
            "the registry of image {image} requires a valid login: {text}; {LOGIN_REMEDY}"
        ));
    }
    if has(&["access denied", "access forbidden", "denied:"]) {
        return refused(format!(
            "image {image} does not exist, or its registry requires a login: {text}; {LOGIN_REMEDY}"
        ));
    }
    if has(&["manifest unknown", "not found", "does not exist", "name unknown"]) {
        return Fault::permanent(format!("image {image} does not exist: {text}"));
    }
    if status == 400 || has(&["invalid reference format", "invalid repository name"]) {
        return Fault::permanent(format!("invalid image reference {image:?}: {text}"));
    }
    if has(&["error from registry"]) {
        return Fault::transient(format!("the registry of image {image} refused the pull: {text}"));
    }
    Fault::transient(format!("cannot reach the registry of image {image}: {text}"))
}

/// Extracts the host port that could not be bound, such as `80` or `53/udp`. The wording varies between engine
/// versions.
fn taken_port(message: &str) -> Option<String> {
    let starts = ["host port for ", "host port ", "Bind for ", "listen tcp4 ", "listen tcp6 ", "listen tcp "];
    let udp = ["listen udp4 ", "listen udp6 ", "listen udp "];
    let after = |start: &&str| message.find(*start).and_then(|at| message.get(at + start.len()..));
    let address = starts.iter().chain(&udp).find_map(after)?.split_whitespace().next()?;
    // An IPv6 address contains colons, and the container's address may follow the host's.
    let rest = match address.strip_prefix('[') {
        Some(inner) => inner.split_once("]:")?.1,
        None if address.starts_with("::") => address.trim_start_matches(':'),
        None => address.split_once(':')?.1,
    };
    let port: String = rest.chars().take_while(char::is_ascii_digit).collect();
    let udp = address.contains("/udp") || udp.iter().any(|start| message.contains(start));
    (!port.is_empty()).then(|| if udp { format!("{port}/udp") } else { port })
}

/// Strips the context that the engine's layers wrap around the cause.
pub(super) fn short(message: &str) -> &str {
    let message = message.trim().trim_end_matches(": unknown");
    [
        "exec: ",
        "error during container init: ",
        "runc create failed: ",
        "OCI runtime create failed: ",
        "error response from daemon: ",
        "Error response from daemon: ",
    ]
    .into_iter()
    .find_map(|wrapper| message.rfind(wrapper).and_then(|at| message.get(at + wrapper.len()..)))
    .unwrap_or(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_image_stores_report_the_same_causes() {
        use FaultClass::{Permanent, Throttled, Transient};
        for (message, class, words) in [
            ("toomanyrequests: slow down", Throttled, "rate limit"),
            (
                "error from registry: You have reached your pull rate limit",
                Throttled,
                "rate limit is reached",
            ),
            ("error from registry: Rate exceeded", Throttled, "rate limit"),
            ("error from registry: Data limit exceeded", Throttled, "rate limit"),
            ("error from registry: under maintenance", Transient, "refused the pull"),
            ("no matching manifest for linux/arm64 in the manifest list entries", Permanent, "platform"),
            ("no match for platform in manifest: not found", Permanent, "not built for"),
            ("filesystem layer verification failed for digest sha256:0", Transient, "does not match"),
            ("no basic auth credentials", Permanent, "quorate registry login"),
        ] {
            let fault = pull("a:1", 500, message);
            assert!(fault.class == class && fault.message.contains(words), "{message}: {fault:?}");
        }
    }

    #[test]
    fn engine_errors_are_classified() {
        use FaultClass::*;
        let runc = "failed to create shim: OCI runtime create failed: container_linux.go:380: starting container process \
                    caused: exec: \"/bin/nope\": stat /bin/nope: no such file or directory: unknown";
        let port = "driver failed programming external connectivity on endpoint x: Bind for 0.0.0.0:80 failed: port is \
                    already allocated";
        let bind = "invalid mount config for type \"bind\": bind source path does not exist: /nope";
        let table = [
            (
                Operation::Start,
                400,
                runc,
                Permanent,
                "cannot start: \"/bin/nope\": stat /bin/nope: no such file or directory",
            ),
            (
                Operation::Start,
                500,
                port,
                Transient,
                "cannot start: host port 80 is taken by something else on this node",
            ),
            (Operation::Start, 500, "something", Transient, "cannot start: something"),
            (
                Operation::Create("a"),
                400,
                bind,
                Permanent,
                "cannot create the container: invalid mount config",
            ),
            (Operation::Create("a"), 404, "No such image: a", Permanent, "image a is not on this node"),
            (
                Operation::Create("a"),
                500,
                "no space left on device",
                Transient,
                "cannot create the container: the disk is full",
            ),
            (
                Operation::Remove,
                409,
                "removal already in progress",
                Transient,
                "cannot remove the container: removal",
            ),
            (Operation::Inspect, 503, "shutdown in progress", Unavailable, "the Docker engine is not ready"),
        ];
        for (operation, status_code, message, class, text) in table {
            let fault = operation
                .fault(&Error::DockerResponseServerError { status_code, message: message.to_owned() });
            assert_eq!(fault.class, class, "{message}");
            assert!(fault.message.starts_with(text), "{}", fault.message);
        }
    }

    #[test]
    fn refused_options_are_permanent_but_unreachable_backends_are_retried() {
        use FaultClass::*;
        for (message, class) in [
            ("error looking up logging plugin nope: plugin \"nope\" not found", Permanent),
            ("error looking up volume plugin nope: plugin \"nope\" not found", Permanent),
            ("unable to apply caps: operation not permitted", Permanent),
            ("error setting rlimit type 7: operation not permitted", Permanent),
            ("failed to initialize logging driver: invalid size: 'x'", Permanent),
            ("invalid --security-opt 2: \"writable-cgroups=true\"", Permanent),
            ("failed to initialize logging driver: connection refused", Transient),
            ("failed to mount local volume: connection refused", Transient),
        ] {
            for operation in [Operation::Create("a"), Operation::Start] {
                let fault = operation.classify(500, message);
                assert!(fault.class == class && fault.message.ends_with(message), "{fault:?}");
            }
        }
    }

    #[test]
    fn a_taken_port_is_named_in_all_the_engines_wordings() {
        let endpoint = "driver failed programming external connectivity on endpoint web \
                        (9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08): ";
        for (text, port) in [
            ("Bind for 0.0.0.0:8080 failed: port is already allocated", "host port 8080"),
            ("Bind for :::8080 failed: port is already allocated", "host port 8080"),
            (
                "failed to bind host port for 0.0.0.0:8080:172.17.0.2:80/tcp: address already in use",
                "host port 8080",
            ),
            ("failed to bind host port 0.0.0.0:53/udp: address already in use", "host port 53/udp"),
            (
                "failed to bind host port for [::]:8080:[fd00::2]:80/tcp: address already in use",
                "host port 8080",
            ),
            (
                "Error starting userland proxy: listen tcp4 0.0.0.0:80: bind: address already in use",
                "host port 80",
            ),
            (
                "Error starting userland proxy: listen udp4 0.0.0.0:53: bind: address already in use",
                "host port 53/udp",
            ),
            ("address already in use", "a host port"),
        ] {
            let message = format!("{endpoint}{text}");
            let fault =
                Operation::Start.fault(&Error::DockerResponseServerError { status_code: 500, message });
            assert_eq!(
                fault.message,
                format!("cannot start: {port} is taken by something else on this node"),
                "{text}"
            );
        }
    }

    #[test]
    fn registry_errors_are_classified() {
        use FaultClass::*;
        let denied = "pull access denied for nope, repository does not exist or may require 'docker login': denied: \
                      requested access to the resource is denied";
        let table = [
            (
                404,
                denied,
                Permanent,
                "image a:1 does not exist, or its registry requires a login: pull access denied",
            ),
            (
                500,
                "unauthorized: authentication required",
                Permanent,
                "the registry of image a:1 requires a valid login: unauthorized",
            ),
            (
                500,
                "manifest verification failed for digest sha256:00",
                Transient,
                "image a:1: the registry's content does not match the digest",
            ),
            (
                404,
                "manifest for a:1 not found: manifest unknown",
                Permanent,
                "image a:1 does not exist: manifest for",
            ),
            (400, "invalid reference format", Permanent, "invalid image reference \"a:1\""),
            (
                500,
                "dial tcp 127.0.0.1:5000: connect: connection refused",
                Transient,
                "cannot reach the registry",
            ),
            (
                500,
                "Get \"https://r/v2/\": net/http: TLS handshake timeout",
                Transient,
                "cannot reach the registry",
            ),
            (
                500,
                "toomanyrequests: You have reached your pull rate limit",
                Throttled,
                "image a:1: its registry's rate",
            ),
            (
                500,
                "unexpected status from HEAD request: 429 Too Many Requests",
                Throttled,
                "image a:1: its registry's rate",
            ),
            (
                500,
                "error parsing HTTP 403 response body",
                Permanent,
                "image a:1: its registry forbids access",
            ),
            (500, "dial tcp 127.0.0.1:4290: connection refused", Transient, "cannot reach the registry"),
            (500, "write /x: no space left on device", Transient, "cannot pull a:1: the disk is full"),
        ];
        for (status_code, message, class, text) in table {
            let error = Error::DockerResponseServerError { status_code, message: message.to_owned() };
            let fault = Operation::Pull("a:1").fault(&error);
            assert_eq!(fault.class, class, "{message}");
            assert!(fault.message.starts_with(text), "{}", fault.message);
        }
    }

    #[test]
    fn a_timeout_does_not_fail_the_task() {
        let fault = Operation::Start.fault(&Error::RequestTimeoutError);
        assert_eq!(fault, Fault::unavailable("the Docker engine is unreachable: Timeout error"));
    }
}
