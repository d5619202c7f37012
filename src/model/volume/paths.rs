//! Absolute paths on nodes: their spelling, and which of them cannot be a service's data.

use std::{collections::BTreeMap, path::Path};

use crate::JobSpec;

/// What is below these is no file that could be stored: devices, the kernel's interfaces and sockets.
const INTERFACES: [&str; 7] = ["/dev", "/proc", "/run", "/sys", "/tmp/.X11-unix", "/var/lock", "/var/run"];
/// Desktops mount disks here.
const REMOVABLE_MEDIA: &str = "/run/media";
/// These belong to the operating system, the engine or Quorate, and describe their node.
const INSTALLATION: [&str; 44] = [
    "/bin",
    "/boot",
    "/etc/ca-certificates",
    "/etc/cni",
    "/etc/docker",
    "/etc/fstab",
    "/etc/group",
    "/etc/gshadow",
    "/etc/hostname",
    "/etc/hosts",
    "/etc/localtime",
    "/etc/machine-id",
    "/etc/mtab",
    "/etc/os-release",
    "/etc/pam.d",
    "/etc/passwd",
    "/etc/pki",
    "/etc/quorate",
    "/etc/resolv.conf",
    "/etc/shadow",
    "/etc/ssh",
    "/etc/ssl/certs",
    "/etc/sudoers",
    "/etc/sudoers.d",
    "/etc/systemd",
    "/etc/timezone",
    "/etc/udev",
    "/lib",
    "/lib32",
    "/lib64",
    "/sbin",
    "/usr/bin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/libexec",
    "/usr/sbin",
    "/usr/share/zoneinfo",
    "/var/lib/containerd",
    "/var/lib/dbus",
    "/var/lib/docker",
    "/var/lib/quorate",
    "/var/log/auth.log",
    "/var/log/journal",
    "/var/log/syslog",
];

/// An absolute path without `.`, `..`, and repeated or trailing slashes. The name of a volume stays as it is.
#[must_use]
pub fn normalize(location: &str) -> String {
    if !location.starts_with('/') {
        return location.to_owned();
    }
    let mut parts = Vec::new();
    for part in location.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            _ => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Whether `inner` is `outer`, or a path below it.
#[must_use]
pub fn contains(outer: &str, inner: &str) -> bool {
    Path::new(inner).starts_with(outer)
}

/// [`contains`] for normalized paths. It parses no components, because the scheduler compares each mount with every system path.
fn contains_normalized(outer: &str, inner: &str) -> bool {
    inner.strip_prefix(outer).is_some_and(|rest| outer == "/" || rest.is_empty() || rest.starts_with('/'))
}

/// Whether a path is a socket, a device or an interface of the kernel.
#[must_use]
pub fn is_interface(path: &str) -> bool {
    let path = normalize(path);
    let is_socket = [".sock", ".socket"].iter().any(|ending| path.ends_with(ending));
    let is_below_interface = INTERFACES.iter().any(|outer| contains_normalized(outer, &path));
    is_socket || (is_below_interface && !contains_normalized(REMOVABLE_MEDIA, &path))
}

/// Whether a path belongs to its node, or contains one that does, as `/etc` and `/var/log` do. It is never copied.
///
/// The state machine applies this rule, so a change needs a new cluster version.
#[must_use]
pub fn is_system_path(path: &str) -> bool {
    if !path.starts_with('/') {
        return false;
    }
    let path = normalize(path);
    is_interface(&path)
        || INTERFACES.iter().chain(&INSTALLATION).any(|inner| contains_normalized(&path, inner))
        || INSTALLATION.iter().any(|outer| contains_normalized(outer, &path))
}

/// The path that a volume with this driver and these options stands for, if it is a bind mount.
#[must_use]
pub fn bind_device(driver: &str, options: &BTreeMap<String, String>) -> Option<String> {
    let is_bind = options.get("o")?.split(',').any(|flag| matches!(flag.trim(), "bind" | "rbind"));
    let device = options.get("device").filter(|device| device.starts_with('/'))?;
    (is_bind && matches!(driver, "" | "local")).then(|| normalize(device))
}

/// Why a user wants a path neither tracked nor copied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exemption {
    /// It is in `sharedPaths`.
    Shared,
    /// It is in `scratchPaths`.
    Scratch,
}

impl JobSpec {
    /// What the job declares about a normalized path.
    #[must_use]
    pub fn exemption(&self, path: &str) -> Option<Exemption> {
        let is_in = |list: &[String]| list.iter().any(|outer| contains(&normalize(outer), path));
        if is_in(&self.job_options.scratch_paths) {
            Some(Exemption::Scratch)
        } else {
            is_in(&self.job_options.shared_paths).then_some(Exemption::Shared)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_comparisons_agree_on_normalized_paths() {
        let paths = ["/", "/lib", "/lib64", "/lib/a", "/lib/a/b", "/li", "/var/lib", "lib"];
        for outer in paths {
            for inner in paths {
                assert_eq!(contains_normalized(outer, inner), contains(outer, inner), "{outer} {inner}");
            }
        }
    }

    #[test]
    fn all_spellings_of_a_path_are_one() {
        for spelling in ["/srv/data", "/srv/data/", "//srv//data/.", "/srv/x/../data", "/../srv/./data"] {
            assert_eq!(normalize(spelling), "/srv/data");
        }
        assert_eq!(normalize("/.."), "/");
        assert_eq!(normalize("shop_data"), "shop_data");
    }

    #[test]
    fn only_what_belongs_to_the_node_is_a_system_path() {
        let system = "/ /etc /etc/ /etc/localtime /etc/ssh/keys /srv/../etc/passwd /tmp /var /var/lib /var/log \
                      /lib/modules /dev/sda /run/dbus /srv/app.sock /var/lib/docker/volumes";
        for path in system.split_whitespace() {
            assert!(is_system_path(path), "{path}");
        }
        let data = "/etc/myapp /etc/hosts.d /var/log/app /tmp/app /var/lib/app /run/media/disk /library /srv legacy.sock";
        for path in data.split_whitespace() {
            assert!(!is_system_path(path), "{path}");
        }
    }

    #[test]
    fn only_a_local_bind_has_a_device() {
        let options = |flags: &str| [("o".into(), flags.into()), ("device".into(), "/srv/a/".into())].into();
        assert_eq!(bind_device("local", &options("rw,bind")).as_deref(), Some("/srv/a"));
        assert_eq!(bind_device("", &options("addr=192.0.2.1")), None);
        assert_eq!(bind_device("example/block", &options("bind")), None);
    }
}
