//! Parsers for the formats of option values.

use std::{fmt, net::IpAddr, time::Duration};

use quorate_base::time::{format_duration, parse_duration};

use super::Format;

/// The capabilities of capabilities(7), without their prefix.
const CAPABILITIES: &str = "ALL AUDIT_CONTROL AUDIT_READ AUDIT_WRITE BLOCK_SUSPEND BPF CHECKPOINT_RESTORE CHOWN \
    DAC_OVERRIDE DAC_READ_SEARCH FOWNER FSETID IPC_LOCK IPC_OWNER KILL LEASE LINUX_IMMUTABLE MAC_ADMIN MAC_OVERRIDE \
    MKNOD NET_ADMIN NET_BIND_SERVICE NET_BROADCAST NET_RAW PERFMON SETFCAP SETGID SETPCAP SETUID SYS_ADMIN SYS_BOOT \
    SYS_CHROOT SYS_MODULE SYS_NICE SYS_PACCT SYS_PTRACE SYS_RAWIO SYS_RESOURCE SYS_TIME SYS_TTY_CONFIG SYSLOG WAKE_ALARM";

/// The canonical spelling of a value, which is what gets stored and sent to agents.
///
/// # Errors
/// A message that says what the format expects.
pub fn canonical(format: Format, text: &str) -> Result<String, String> {
    let keep = |valid: bool| valid.then(|| text.to_owned());
    let (parsed, what, expected) = match format {
        Format::Unspecified | Format::Size | Format::Command => return Ok(text.to_owned()),
        Format::Condition | Format::Weight | Format::Percent => return placement(format, text),
        Format::Pattern => return crate::network::rules::pattern(text),
        Format::Name => {
            return crate::Name::parse("", text).map(|_| text.to_owned()).map_err(|invalid| invalid.reason);
        }
        Format::Duration => {
            (duration(text).map(format_duration), "duration", "up to a week, such as 10s or 1m30s")
        }
        Format::Amount => (
            amount(text).map(|amount| amount.to_string()),
            "amount",
            "a whole number, a percentage such as 25%, or all",
        ),
        Format::Ratio => (
            ratio(text).map(|parts| (f64::from(parts) / f64::from(RATIO_SCALE)).to_string()),
            "ratio",
            "a number from 0 to 1, or a percentage",
        ),
        Format::FileMode => {
            (file_mode(text).map(|mode| format!("{mode:04o}")), "file mode", "octal permissions such as 0400")
        }
        Format::Hostname => (
            keep(text.len() <= 64 && is_dns_name(text)),
            "host name",
            "up to 64 letters, digits, hyphens and dots",
        ),
        Format::SearchDomain => {
            (keep(text == "." || is_dns_name(text)), "domain", "a name such as example.com")
        }
        Format::Alias => (
            keep(is_dns_name(text) && !text.ends_with('.')),
            "alias",
            "letters, digits, hyphens, underscores and dots",
        ),
        Format::RouteHost => (
            route_host(text),
            "host name",
            "a name such as shop.example.com or *.example.com, without a scheme, port or path",
        ),
        Format::RoutePath => {
            (route_path(text), "path", "a prefix such as /api, without wildcards or a query")
        }
        Format::Ip => (ip(text), "IP address", "an address such as 192.0.2.1 or ::1"),
        Format::IpRange => (ip_range(text), "address range", "a range such as 10.0.0.0/8, or an address"),
        Format::Path => (keep(text.starts_with('/')), "path", "an absolute path"),
        Format::Word => (keep(is_word(text)), "value", "a name without spaces"),
        Format::Capability => (capability(text), "capability", "a name such as NET_ADMIN, or ALL"),
        Format::HostEntry => (host_entry(text), "host entry", "HOST:ADDRESS, such as db:192.0.2.10"),
        Format::Device => (
            device(text).map(|device| format!("{}:{}:{}", device.host, device.container, device.permissions)),
            "device",
            "HOST_PATH[:CONTAINER_PATH][:PERMISSIONS], such as /dev/fuse or /dev/sda:/dev/disk:r",
        ),
        Format::SecurityOption => (
            security_option(text),
            "security option",
            "apparmor=PROFILE, label=VALUE, systempaths=unconfined, no-new-privileges, writable-cgroups, or seccomp= \
             followed by unconfined, builtin or an inline JSON profile",
        ),
        Format::Ulimit => (
            ulimit(text).map(|(soft, hard)| format!("{soft}:{hard}")),
            "limit",
            "a number, or SOFT:HARD with SOFT at most HARD; -1 is unlimited",
        ),
    };
    parsed.ok_or_else(|| format!("invalid {what} {:?}: expected {expected}", crate::task::cut(text, 100)))
}

/// Parses a duration of up to a week.
#[must_use]
pub fn duration(text: &str) -> Option<Duration> {
    // Most fields are unset, and a parse error allocates.
    let text = Some(text).filter(|text| !text.is_empty())?;
    parse_duration(text).ok().filter(|duration| duration.as_secs() <= 7 * 24 * 3600)
}

/// A part of a job's replicas.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Amount {
    /// This many.
    Count(u32),
    /// From 1 to 100 percent.
    Percent(u32),
}

impl Amount {
    /// How many of `total` it is. A percentage is rounded down, but not to zero.
    #[must_use]
    pub fn of(self, total: u32) -> u32 {
        total.min(match self {
            Self::Count(count) => count,
            Self::Percent(percent) => (total.saturating_mul(percent) / 100).max(1),
        })
    }
}

impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(f, "{count}"),
            Self::Percent(percent) => write!(f, "{percent}%"),
        }
    }
}

/// Parses a number, a percentage or `all`.
#[must_use]
pub fn amount(text: &str) -> Option<Amount> {
    let text = text.trim();
    match text.strip_suffix('%').map(|percent| percent.trim().parse()) {
        None if text.eq_ignore_ascii_case("all") => Some(Amount::Percent(100)),
        None => text.parse().ok().map(Amount::Count),
        Some(Ok(0)) => Some(Amount::Count(0)),
        Some(Ok(percent @ 1..=100)) => Some(Amount::Percent(percent)),
        Some(_) => None,
    }
}

/// What [`ratio`] returns for 1.
pub const RATIO_SCALE: u32 = 1_000_000;

/// Parses a fraction or a percentage into millionths.
#[must_use]
pub fn ratio(text: &str) -> Option<u32> {
    let (number, whole) = text.trim().strip_suffix('%').map_or((text, 1.0), |number| (number, 100.0));
    let fraction = number.trim().parse::<f64>().ok()? / whole;
    (0.0..=1.0).contains(&fraction).then(|| (fraction * f64::from(RATIO_SCALE)).round() as u32)
}

/// Parses octal permissions, without the setuid, setgid and sticky bits.
#[must_use]
pub fn file_mode(text: &str) -> Option<u32> {
    u32::from_str_radix(text.strip_prefix("0o").unwrap_or(text), 8).ok().filter(|mode| *mode <= 0o777)
}

/// A device of the node, mapped into a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Device<'a> {
    /// The path on the node.
    pub host: &'a str,
    /// The path in the container.
    pub container: &'a str,
    /// Some of `r` (read), `w` (write) and `m` (mknod).
    pub permissions: &'a str,
}

/// Parses `HOST_PATH[:CONTAINER_PATH][:PERMISSIONS]`.
#[must_use]
pub fn device(text: &str) -> Option<Device<'_>> {
    let (host, container, permissions) = match text.splitn(4, ':').collect::<Vec<_>>()[..] {
        [host] => (host, host, "rwm"),
        [host, container] if container.starts_with('/') => (host, container, "rwm"),
        [host, permissions] => (host, host, permissions),
        [host, container, permissions] => (host, container, permissions),
        _ => return None,
    };
    let known = "rwm".chars().filter(|letter| permissions.contains(*letter)).count();
    (host.starts_with('/') && container.starts_with('/') && known > 0 && known == permissions.len())
        .then_some(Device { host, container, permissions })
}

/// Parses `LIMIT` or `SOFT:HARD` into the soft and the hard limit; -1 is unlimited.
#[must_use]
pub fn ulimit(text: &str) -> Option<(i64, i64)> {
    let limit = |text: &str| match text.trim() {
        "unlimited" => Some(-1),
        number => number.parse::<i64>().ok().filter(|number| *number >= -1),
    };
    let (soft, hard) = text.split_once(':').unwrap_or((text, text));
    let soft = limit(soft)?;
    let hard = limit(hard)?;
    // As an unsigned number, -1 is the largest.
    (soft.cast_unsigned() <= hard.cast_unsigned()).then_some((soft, hard))
}

pub(super) fn is_word(text: &str) -> bool {
    !text.is_empty() && !text.chars().any(|c| c.is_whitespace() || c.is_control())
}

/// Allows underscores, as Docker does.
fn is_dns_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || "-_".contains(c))
    };
    text.len() <= 253 && text.strip_suffix('.').unwrap_or(text).split('.').all(is_label)
}

fn route_host(text: &str) -> Option<String> {
    let text = text.trim();
    let valid = text.is_empty() || is_dns_name(text.strip_prefix("*.").unwrap_or(text));
    valid.then(|| text.trim_end_matches('.').to_ascii_lowercase())
}

fn route_path(text: &str) -> Option<String> {
    let rest = text.trim().strip_prefix('/')?.trim_end_matches('/');
    let is_segment = |segment: &str| {
        !matches!(segment, "" | "." | "..")
            && segment.chars().all(|c| c.is_ascii_alphanumeric() || "-._~%!$&'()+,;=:@".contains(c))
    };
    (rest.len() < 1024 && (rest.is_empty() || rest.split('/').all(is_segment))).then(|| format!("/{rest}"))
}

fn ip(text: &str) -> Option<String> {
    let bare = text.strip_circumfix('[', ']').unwrap_or(text);
    bare.parse::<IpAddr>().ok().map(|address| address.to_string())
}

fn ip_range(text: &str) -> Option<String> {
    let (address, length) = quorate_proto::route::parse_address_range(text)?;
    Some(format!("{address}/{length}"))
}

fn capability(text: &str) -> Option<String> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("CAP_").unwrap_or(&upper);
    CAPABILITIES.split(' ').find(|known| *known == name).map(str::to_owned)
}

fn host_entry(text: &str) -> Option<String> {
    let (host, address) = text.split_once(['=', ':'])?;
    let host = host.trim();
    let address = address.trim();
    let address = if address == "host-gateway" { address.to_owned() } else { ip(address)? };
    is_dns_name(host).then(|| format!("{host}:{address}"))
}

fn security_option(text: &str) -> Option<String> {
    let (key, value) = text.split_once(['=', ':']).unwrap_or((text, ""));
    let valid = match (key, value) {
        ("no-new-privileges" | "writable-cgroups", "") => return Some(format!("{key}=true")),
        ("no-new-privileges" | "writable-cgroups", "true" | "false")
        | ("systempaths", "unconfined")
        | ("seccomp", "unconfined" | "builtin") => true,
        ("seccomp", profile) => {
            serde_json::from_str::<serde_json::Value>(profile).is_ok_and(|json| json.is_object())
        }
        ("apparmor" | "label", value) => is_word(value),
        _ => false,
    };
    valid.then(|| format!("{key}={value}"))
}

fn placement(format: Format, text: &str) -> Result<String, String> {
    use crate::affinity::{condition, percent, weight};
    let shown = crate::task::cut(text, 32);
    match format {
        Format::Weight => weight(text).map(|weight| weight.to_string()).ok_or_else(|| {
            format!("invalid weight {shown:?}: use a whole number from -100 to 100, except 0")
        }),
        Format::Percent => percent(text)
            .map(|share| share.to_string())
            .ok_or_else(|| format!("invalid percentage {shown:?}: use a whole number from 0 to 100")),
        _ => condition(text).map(|condition| condition.to_string()),
    }
}
