//! The emulators that the kernel starts for programs of other architectures.

use std::collections::BTreeSet;
use std::path::Path;

use quorate_model::platform::Platform;

const REGISTRY: &str = "/proc/sys/fs/binfmt_misc";

/// The architectures that have one, as engines spell them. `None` if the kernel's list is not mounted.
#[must_use]
pub fn installed() -> Option<BTreeSet<String>> {
    let is_mounted = Path::new(REGISTRY).join("status").exists();
    let entries = std::fs::read_dir(REGISTRY).ok().filter(|_| is_mounted)?;
    Some(entries.flatten().filter_map(|entry| architecture(entry.file_name().to_str()?)).collect())
}

fn architecture(handler: &str) -> Option<String> {
    let emulated = match handler {
        "rosetta" | "box64" | "FEX-x86_64" => "amd64",
        other => other.strip_prefix("qemu-")?.trim_end_matches("-static"),
    };
    Some(Platform::parse(emulated).architecture)
}
