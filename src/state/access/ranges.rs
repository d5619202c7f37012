//! The keys and values of maps and numbers that need no permission. A key that is not listed here does.

use quorate_model::options::{ContainerOptions, LogOptions, format::ulimit};

use super::{Permission, spec::LOCAL_LOG_DRIVERS};

const ANY: u64 = u64::MAX;
/// The highest hard limit of each kind. The others only restrict the container, or are bounded by its cgroup.
const ULIMITS: [(&str, u64); 15] = [
    ("core", ANY),
    ("cpu", ANY),
    ("data", ANY),
    ("fsize", ANY),
    ("locks", ANY),
    ("memlock", 64 << 20),
    ("msgqueue", 8 << 20),
    // 20 stands for the nice value 0.
    ("nice", 20),
    ("nofile", 1 << 20),
    ("nproc", ANY),
    ("rss", ANY),
    ("rtprio", 0),
    ("rttime", ANY),
    ("sigpending", 1 << 20),
    ("stack", ANY),
];
/// Kernel parameters of the container's own network and IPC namespaces.
const SYSCTL_PREFIXES: [&str; 8] = [
    "net.core.",
    "net.ipv4.",
    "net.ipv6.",
    "net.unix.",
    "kernel.msg",
    "kernel.sem",
    "kernel.shm",
    "fs.mqueue.",
];
/// Log options that cost the node nothing.
const FREE_LOG_OPTIONS: [&str; 7] = ["compress", "env", "env-regex", "labels", "labels-regex", "mode", "tag"];
/// The size of all log files of one container.
const MAX_LOG_BYTES: u64 = 1 << 30;
/// The node chooses what a job leaves unset. These are the values assumed for it.
const USUAL_LOG_FILE_BYTES: u64 = 10 << 20;
const USUAL_LOG_FILES: u64 = 3;
/// The engine keeps this buffer in its own memory.
const MAX_LOG_BUFFER_BYTES: u64 = 32 << 20;
/// Twice the weight of a container that sets none.
const MAX_CPU_SHARES: u32 = 2048;
/// The weight of a container that sets none.
const MAX_IO_WEIGHT: u32 = 500;

/// The fields whose values need a permission, each with what is allowed without it.
pub(super) fn beyond(options: &ContainerOptions) -> Vec<(Permission, String)> {
    let mut fields = Vec::new();
    for (name, value) in &options.ulimits {
        let highest = ULIMITS.iter().find(|(known, _)| known == name).map(|(_, highest)| *highest);
        // As an unsigned number, -1 is the largest.
        let hard = ulimit(value).map(|(_, hard)| hard.cast_unsigned());
        match highest {
            Some(highest) if hard.is_some_and(|hard| hard <= highest) => {}
            Some(highest) => fields.push(format!("ulimits.{name} above {highest}")),
            None => fields.push(format!("ulimits.{name}")),
        }
    }
    let is_own = |name: &str| SYSCTL_PREFIXES.iter().any(|prefix| name.replace('/', ".").starts_with(prefix));
    fields.extend(options.sysctls.keys().filter(|name| !is_own(name)).map(|name| format!("sysctls.{name}")));
    if let Some(engine) = &options.engine {
        let weights =
            [("cpuShares", engine.cpu_shares, MAX_CPU_SHARES), ("ioWeight", engine.io_weight, MAX_IO_WEIGHT)];
        let heavy = weights.into_iter().filter(|(_, weight, highest)| weight > highest);
        fields.extend(heavy.map(|(name, _, highest)| format!("engine.{name} above {highest}")));
    }
    let privileged = fields.into_iter().map(|field| (Permission::UseHostPrivileged, field));
    let logs = options.logs.as_ref().and_then(beyond_in_logs).map(|field| (Permission::UseHostDriver, field));
    privileged.chain(logs).collect()
}

fn beyond_in_logs(logs: &LogOptions) -> Option<String> {
    let LogOptions { driver, options, max_size, max_files } = logs;
    // Any other driver needs the permission anyway.
    if !LOCAL_LOG_DRIVERS.contains(&driver.as_str()) {
        return None;
    }
    let mut file_bytes = USUAL_LOG_FILE_BYTES;
    let mut files = USUAL_LOG_FILES;
    for (key, value) in options {
        match key.as_str() {
            "max-size" => file_bytes = engine_size(value).unwrap_or(ANY),
            "max-file" => files = value.trim().parse().unwrap_or(ANY),
            "max-buffer-size" if engine_size(value).is_some_and(|bytes| bytes <= MAX_LOG_BUFFER_BYTES) => {}
            "max-buffer-size" => {
                return Some(format!("logs.options.{key} above {} MiB", MAX_LOG_BUFFER_BYTES >> 20));
            }
            key if FREE_LOG_OPTIONS.contains(&key) => {}
            key => return Some(format!("logs.options.{key}")),
        }
    }
    // The dedicated fields take precedence.
    let file_bytes = if *max_size > 0 { *max_size } else { file_bytes };
    let files = if *max_files > 0 { (*max_files).into() } else { files };
    (file_bytes.saturating_mul(files) > MAX_LOG_BYTES)
        .then(|| "logs with more than 1 GiB of files".to_owned())
}

/// A size in the engine's notation, such as `10m` or `1.5GB`. `None` for anything else, including -1 for unlimited.
fn engine_size(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_lowercase();
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic() || c == ' ');
    let shift = match text[digits.len()..].trim().trim_end_matches(['i', 'b']) {
        "" => 0,
        "k" => 10,
        "m" => 20,
        "g" => 30,
        _ => return None,
    };
    let number = digits.parse::<f64>().ok().filter(|number| *number > 0.0)?;
    Some((number * f64::from(1_u32 << shift)) as u64)
}
