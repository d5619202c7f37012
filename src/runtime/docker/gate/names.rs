//! Provides `/etc/hosts` and `/etc/resolv.conf` for a container with a gate, in place of the engine.
//!
//! Before version 28, the engine runs itself again for every start, even in the network `none`. That costs more than the rest of
//! the start. A container whose networking is disabled avoids it, but the engine then writes neither file (ADR 0043).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};

use bollard::models::{ContainerCreateBody, ContainerInspectResponse, HostConfig, Mount};
use quorate_base::Timestamp;

use crate::docker::create;
use crate::docker::host::Host;
use crate::work::Work;

const HOSTS: &str = "/etc/hosts";
const RESOLV_CONF: &str = "/etc/resolv.conf";
const HOSTS_EXTENSION: &str = "hosts";
/// The files are written before their container is created, which takes less time than this.
const SETTLING_TIME: Duration = Duration::from_secs(600);
/// Every user of a container can read the files.
const MODE: u32 = 0o644;
/// The first engine that sets up the network `none` without running itself again.
const FIRST_FAST_ENGINE: u32 = 28;
/// The first engine that leaves IPv6 enabled on a container's loopback interface.
const FIRST_IPV6_LOOPBACK_ENGINE: u32 = 26;

const IPV4_HOSTS: &str = "127.0.0.1\tlocalhost\n";
const IPV6_HOSTS: &str = "::1\tlocalhost ip6-localhost ip6-loopback\n\
                          fe00::0\tip6-localnet\n\
                          ff00::0\tip6-mcastprefix\n\
                          ff02::1\tip6-allnodes\n\
                          ff02::2\tip6-allrouters\n";

/// The two files of one container, in the agent's data directory.
#[derive(Debug)]
pub(super) struct NameFiles {
    hosts: PathBuf,
    resolv_conf: PathBuf,
}

impl NameFiles {
    pub(super) fn beside(marker: &Path) -> Self {
        Self {
            hosts: marker.with_added_extension(HOSTS_EXTENSION),
            resolv_conf: marker.with_added_extension("resolv"),
        }
    }

    /// Writes the files from a container's settings. Like the engine's, they are written again for every run.
    pub(super) async fn write(&self, settings: &HostConfig) -> io::Result<()> {
        let files = [
            (self.hosts.clone(), hosts(settings, has_ipv6())),
            (self.resolv_conf.clone(), resolv_conf(settings, &fs::read(RESOLV_CONF).unwrap_or_default())),
        ];
        let write_all = move || files.iter().try_for_each(|(path, content)| write_if_changed(path, content));
        tokio::task::spawn_blocking(write_all).await.map_err(io::Error::other)?
    }

    pub(super) fn exist(&self) -> bool {
        self.hosts.exists() && self.resolv_conf.exists()
    }

    pub(super) async fn remove(&self) {
        // The hosts file goes last, because the sweep finds both by it.
        for path in [&self.resolv_conf, &self.hosts] {
            let _best_effort = tokio::fs::remove_file(path).await;
        }
    }

    /// Disables the engine's networking in the request, and mounts the files.
    pub(super) fn apply(&self, body: &mut ContainerCreateBody, engine: &Host) {
        body.network_disabled = Some(true);
        let settings = body.host_config.get_or_insert_default();
        // As the engine's own files are.
        let read_only = settings.readonly_rootfs;
        for (source, target) in [(&self.hosts, HOSTS), (&self.resolv_conf, RESOLV_CONF)] {
            let mount = Mount { read_only, ..create::read_only_bind(source, target) };
            settings.mounts.get_or_insert_default().push(mount);
        }
        // Otherwise `localhost` would reach `::1` first, where a program that listens on IPv4 alone refuses connections.
        if engine.is_older_than(FIRST_IPV6_LOOPBACK_ENGINE) && has_ipv6() {
            let sysctls = settings.sysctls.get_or_insert_default();
            sysctls.insert("net.ipv6.conf.all.disable_ipv6".to_owned(), "1".to_owned());
        }
    }
}

/// The names of the containers that have files in `directory`, except for those that may not have been created yet.
pub(super) fn settled_in(directory: &Path, now: Timestamp) -> BTreeSet<String> {
    let now = UNIX_EPOCH + now.since(Timestamp::default());
    let container_of = |entry: fs::DirEntry| {
        let path = entry.path();
        if path.extension()? != HOSTS_EXTENSION {
            return None;
        }
        let age = now.duration_since(entry.metadata().ok()?.modified().ok()?).ok()?;
        let container = path.file_stem()?.to_str()?.to_owned();
        (age > SETTLING_TIME).then_some(container)
    };
    fs::read_dir(directory).into_iter().flatten().flatten().filter_map(container_of).collect()
}

/// Whether the files save time on this engine, and the agent can write what the engine would.
pub(super) fn suit(settings: &HostConfig, work: &Work, engine: &Host) -> bool {
    let mounted = work.spec.mounts.iter().map(|mount| mount.target.as_str());
    let delivered = work.secrets.mounts.iter().map(|(_, target)| target.as_str());
    let in_memory = settings.tmpfs.iter().flatten().map(|(target, _)| target.as_str());
    let replaces_a_file = mounted.chain(delivered).chain(in_memory).any(covers_a_file);
    // Only the engine knows the address of `host-gateway`.
    let has_only_addresses = settings.extra_hosts.iter().flatten().all(|entry| host_line(entry).is_some());
    let needs_engines_search_list = settings.dns_search.is_none() && engine.has_own_search_list;
    engine.is_older_than(FIRST_FAST_ENGINE)
        && has_only_addresses
        && !replaces_a_file
        && !needs_engines_search_list
}

/// The settings of a container that was created with the files.
pub(super) fn settings_of(container: &ContainerInspectResponse) -> Option<&HostConfig> {
    let is_network_disabled = container.config.as_ref()?.network_disabled == Some(true);
    container.host_config.as_ref().filter(|_| is_network_disabled)
}

fn covers_a_file(target: &str) -> bool {
    [HOSTS, RESOLV_CONF].iter().any(|file| Path::new(file).starts_with(target))
}

fn has_ipv6() -> bool {
    Path::new("/proc/sys/net/ipv6").exists()
}

fn hosts(settings: &HostConfig, has_ipv6: bool) -> String {
    let mut content = IPV4_HOSTS.to_owned();
    if has_ipv6 {
        content += IPV6_HOSTS;
    }
    content.extend(settings.extra_hosts.iter().flatten().filter_map(|entry| host_line(entry)));
    content
}

/// The line for an entry of the form `NAMES:ADDRESS`.
fn host_line(entry: &str) -> Option<String> {
    let (names, address) = entry.split_once(':')?;
    let address: IpAddr = address.parse().ok()?;
    Some(format!("{address}\t{names}\n"))
}

/// A container without a search list of its own gets the one in `of_node`. The domain `.` stands for an empty list.
fn resolv_conf(settings: &HostConfig, of_node: &[u8]) -> String {
    let mut search = settings.dns_search.clone().unwrap_or_default();
    if search.is_empty() {
        let (node, _unknown_lines) = resolv_conf::Config::parse_with_errors(of_node);
        search.extend(node.get_last_search_or_domain().cloned());
    }
    search.retain(|domain| domain != ".");
    let options = settings.dns_options.clone().unwrap_or_default();

    let mut content = String::new();
    content.extend(settings.dns.iter().flatten().map(|server| format!("nameserver {server}\n")));
    for (keyword, words) in [("search", search), ("options", options)] {
        if !words.is_empty() {
            content += &format!("{keyword} {}\n", words.join(" "));
        }
    }
    content
}

/// An intact file is left alone, so that a full disk does not prevent a restart.
fn write_if_changed(path: &Path, content: &str) -> io::Result<()> {
    // The container can write to the file, so it may have any size.
    let has_same_size_and_mode = fs::metadata(path).is_ok_and(|found| {
        found.len() == content.len() as u64 && found.permissions().mode() & 0o7777 == MODE
    });
    if has_same_size_and_mode && fs::read(path)? == content.as_bytes() {
        return Ok(());
    }
    if let Some(directory) = path.parent() {
        fs::create_dir_all(directory)?;
    }
    fs::write(path, content)?;
    fs::set_permissions(path, fs::Permissions::from_mode(MODE))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn the_hosts_file_ends_with_the_containers_entries() {
        let settings = from_value(json!({"ExtraHosts": ["web.shop web:10.2.0.2", "six:::2"]})).unwrap();
        assert_eq!(hosts(&settings, false), "127.0.0.1\tlocalhost\n10.2.0.2\tweb.shop web\n::2\tsix\n");
        assert!(hosts(&settings, true).contains("\n::1\tlocalhost "));
        assert_eq!(host_line("node:host-gateway"), None);
    }

    #[test]
    fn the_search_list_is_the_containers_or_else_the_nodes() {
        let of_node = b"# generated\nnameserver 192.0.2.1\nunknown line\nsearch a.test b.test\n";
        for (search, line) in [
            (json!(null), "search a.test b.test\n"),
            (json!([]), "search a.test b.test\n"),
            (json!(["own.test"]), "search own.test\n"),
            (json!(["."]), ""),
        ] {
            let settings = json!({"Dns": ["10.2.0.1"], "DnsSearch": search, "DnsOptions": ["ndots:0"]});
            let expected = format!("nameserver 10.2.0.1\n{line}options ndots:0\n");
            assert_eq!(resolv_conf(&from_value(settings).unwrap(), of_node), expected);
        }
    }

    #[test]
    fn a_mount_at_or_above_a_file_covers_it() {
        for (target, expected) in [("/etc", true), ("/etc/hosts", true), ("/etc/nginx", false), ("/e", false)]
        {
            assert_eq!(covers_a_file(target), expected, "{target}");
        }
    }
}
