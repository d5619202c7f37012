//! Detects full accept queues. The kernel then drops new connections, as a firewall would.

/// How many connections this network namespace has dropped for that reason; `None` if unknown.
pub(crate) fn overflows() -> Option<u64> {
    if cfg!(quorate_sim) {
        return None;
    }
    parse(&std::fs::read_to_string("/proc/net/netstat").ok()?)
}

/// Each protocol has a line of names and a line of values.
fn parse(netstat: &str) -> Option<u64> {
    let mut lines = netstat.lines().filter(|line| line.starts_with("TcpExt:"));
    let column = lines.next()?.split_whitespace().position(|name| name == "ListenOverflows")?;
    lines.next()?.split_whitespace().nth(column)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_counter_is_found_by_its_name() {
        assert_eq!(
            parse("IpExt: A\nIpExt: 1\nTcpExt: TW ListenOverflows ListenDrops\nTcpExt: 3 7 9\n"),
            Some(7)
        );
        assert_eq!(parse("TcpExt: TW\nTcpExt: 3\n"), None);
    }
}
