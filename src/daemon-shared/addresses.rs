//! Host names, addresses and interface names, as flags and configuration files give them.

use std::net::IpAddr;

/// Validates a host name or an IP address that others can dial.
pub fn host(text: &str) -> Result<String, String> {
    let label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    match text.trim_matches(['[', ']']).parse::<IpAddr>() {
        Ok(ip) if ip.is_unspecified() => Err(format!("{ip} is a wildcard, which others cannot connect to")),
        Ok(ip) => Ok(ip.to_string()),
        Err(_) if name.len() <= 253 && name.split('.').all(label) && name.contains(char::is_alphabetic) => {
            Ok(name.to_lowercase())
        }
        Err(_) => Err(format!("{text:?} is not a host name or an IP address without a port")),
    }
}

/// Formats `HOST:PORT`, with brackets around an IPv6 address.
pub fn with_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Validates the name of a network interface.
pub fn interface(text: &str) -> Result<String, String> {
    let name = text.trim();
    let valid =
        (1..=15).contains(&name.len()) && !name.contains(|c: char| c.is_whitespace() || "/:".contains(c));
    if valid && name.parse::<IpAddr>().is_err() {
        return Ok(name.to_owned());
    }
    Err(format!("invalid interface name {text:?}; use a name that ip link lists, such as eth1"))
}

/// Parses an IP address, with or without brackets.
pub fn ip_address(text: &str) -> Result<IpAddr, String> {
    text.trim().trim_matches(['[', ']']).parse().map_err(|_| format!("invalid IP address {text:?}"))
}

/// Parses an address to which other nodes can send tasks' traffic.
pub fn data_address(text: &str) -> Result<IpAddr, String> {
    let reachable = |ip: &IpAddr| !(ip.is_loopback() || ip.is_unspecified() || ip.is_multicast());
    Some(ip_address(text)?)
        .filter(reachable)
        .ok_or_else(|| format!("other nodes cannot reach {text}; use an address of this machine"))
}
