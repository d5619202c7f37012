//! What a node says about its ports and its gateway.

/// Why a node is unfit for a floating address, although the tasks may be at fault.
pub const REACHES_NO_TASK: &str = "its gateway cannot connect to any task that visitors ask for";

/// Whether the problem of a floating address is [`REACHES_NO_TASK`].
#[must_use]
pub fn is_about_tasks(problem: &str) -> bool {
    problem.ends_with(REACHES_NO_TASK)
}

/// A port that a node does not listen on, although it should.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClosedPort<'a> {
    /// The port number.
    pub number: u32,
    /// UDP instead of TCP.
    pub udp: bool,
    /// Whether it is the gateway's, and not a published one.
    pub is_gateway: bool,
    /// Why, without the advice.
    pub cause: &'a str,
}

impl<'a> ClosedPort<'a> {
    /// `None` if the warning is about something else.
    #[must_use]
    pub fn parse(warning: &'a str) -> Option<Self> {
        let (subject, rest) = warning.split_once(": ")?;
        let published = subject.strip_prefix("cannot publish ");
        let port = published
            .or_else(|| subject.strip_prefix("the gateway cannot listen on "))
            .or_else(|| subject.strip_prefix("the gateway cannot use "))?;
        let (address, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
        Some(Self {
            number: address.rsplit([' ', ':']).next()?.parse().ok()?,
            udp: protocol.starts_with("udp"),
            is_gateway: published.is_none(),
            cause: rest.split(';').next()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warnings_of_released_agents_are_understood() {
        for (warning, number, udp, is_gateway) in [
            ("cannot publish port 8080/tcp: taken; free it or choose another", 8080, false, false),
            ("cannot publish [::1]:53/udp for namespace shop: taken; choose another", 53, true, false),
            ("the gateway cannot listen on [::]:443: taken", 443, false, true),
            ("the gateway cannot use port 7400: taken; choose another --http-port", 7400, false, true),
        ] {
            assert_eq!(
                ClosedPort::parse(warning),
                Some(ClosedPort { number, udp, is_gateway, cause: "taken" })
            );
        }
        assert_eq!(ClosedPort::parse("cannot open /var/log/80: denied"), None);
    }
}
