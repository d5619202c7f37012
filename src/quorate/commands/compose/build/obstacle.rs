//! Recognizes a build that the machine or a registry has stopped, and not its Dockerfile. A source tries such a build again.

const DOCKER_OBSTACLES: [&str; 5] = [
    "no space left on device",
    "buildx component is missing",
    "toomanyrequests",
    "TLS handshake timeout",
    "Client.Timeout exceeded",
];
/// An unknown host is not among these, because it is more often a mistake in the Dockerfile.
const OUTAGES: [&str; 11] = [
    "connection refused",
    "connection reset",
    "i/o timeout",
    "no route to host",
    "network is unreachable",
    "server misbehaving",
    "429 Too Many Requests",
    "500 Internal Server Error",
    "502 Bad Gateway",
    "503 Service Unavailable",
    "504 Gateway Time",
];
/// How the builders report a request to a registry. A `RUN` step can print the words of an outage too.
const REGISTRY_REQUESTS: [&str; 5] =
    ["/v2/\"", "/manifests/", "/blobs/sha256", "failed to authorize", "received unexpected HTTP status"];

/// The obstacle that a line of a build's output names.
pub(super) fn named_in(line: &str) -> Option<&'static str> {
    let first_of = |texts: &[&'static str]| texts.iter().copied().find(|text| line.contains(text));
    let is_registry_outage = first_of(&REGISTRY_REQUESTS).is_some() && first_of(&OUTAGES).is_some();
    first_of(&DOCKER_OBSTACLES).or(is_registry_outage.then_some("a registry is unavailable"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_outage_of_a_registry_excuses_a_dockerfile() {
        for line in [
            r#"Get "http://127.0.0.1:5000/v2/": dial tcp 127.0.0.1:5000: connect: connection refused"#,
            "received unexpected HTTP status: 503 Service Unavailable",
            r#"failed to do request: Head "https://hub.test/v2/base/manifests/1": dial tcp 192.0.2.1:443: i/o timeout"#,
        ] {
            assert_eq!(named_in(line), Some("a registry is unavailable"), "{line}");
        }
        for line in [
            "db_test.go:12: dial tcp 127.0.0.1:5432: connect: connection refused",
            r#"Get "https://hbu.test/v2/": dial tcp: lookup hbu.test: no such host"#,
            "manifest for base:2 not found: manifest unknown",
        ] {
            assert_eq!(named_in(line), None, "{line}");
        }
    }
}
