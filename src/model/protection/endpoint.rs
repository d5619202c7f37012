//! The machine that an S3 target names.

use std::net::IpAddr;

/// The host of an S3 target, without its port and brackets. `None` for a directory.
#[must_use]
pub fn host(target: &str) -> Option<&str> {
    let (_, address) = target.strip_prefix("s3:")?.split_once("://")?;
    address.split('/').next().map(without_port)
}

/// The host of `HOST`, `HOST:PORT` or `[ADDRESS%ZONE]:PORT`.
#[must_use]
pub fn without_port(authority: &str) -> &str {
    let host = match authority.strip_prefix('[') {
        Some(bracketed) => bracketed.split([']', '%']).next(),
        None if authority.parse::<IpAddr>().is_ok() => Some(authority),
        None => authority.split(':').next(),
    };
    host.unwrap_or_default().trim_end_matches('.')
}

/// Whether an address leads to whichever machine connects to it.
#[must_use]
pub fn is_loopback(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address.is_loopback() || address.is_unspecified()
}

/// Whether an address is one that only a node can reach, such as that of a cloud's metadata service.
#[must_use]
pub fn is_node_local(address: IpAddr) -> bool {
    let is_link_local = match address.to_canonical() {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_link_local || is_loopback(address)
}

/// Whether a host is known to be node-local without resolving it.
#[must_use]
pub fn is_node_local_host(host: &str) -> bool {
    if let Ok(address) = host.parse() {
        return is_node_local(address);
    }
    let last_label = host.rsplit('.').next().unwrap_or_default().to_ascii_lowercase();
    // Some resolvers read `127.1` and `0x7f000001` as addresses. An empty host is the machine itself.
    let is_number = last_label.bytes().all(|digit| digit.is_ascii_digit()) || last_label.starts_with("0x");
    is_number || last_label == "localhost"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_local_hosts_are_known_in_every_spelling() {
        let is_local =
            |authority: &str| is_node_local_host(host(&format!("s3:http://{authority}/b")).unwrap());
        for authority in [
            "127.0.0.2:9000",
            "0.0.0.0",
            "169.254.1.1",
            "[::1]:9000",
            "[::ffff:127.0.0.1]",
            "[fe80::1%25eth0]:80",
            "LocalHost.:9000",
            "s3.localhost",
            "127.1",
            "0x7f000001",
            ":9000",
        ] {
            assert!(is_local(authority), "{authority}");
        }
        for authority in ["s3.example.com", "192.0.2.1:9000", "[2001:db8::1]", "nas2:9000"] {
            assert!(!is_local(authority), "{authority}");
        }
        assert_eq!(host("/mnt/backups"), None);
    }
}
