//! DRBD's settings for a disk, and the record of how it was handed to the kernel. Both are in memory, and end with the boot.
//!
//! The kernel runs `drbdadm` for each event of a device, and drops the connection if that does not know it. So each disk has a
//! resource file. Its handlers replace those that the machine's own configuration has for all resources.

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use quorate_base::durable;
use quorate_wire::agent::DiskLink;
use serde::{Deserialize, Serialize};

use super::catch_up::{handler_after, handler_before};
use crate::volumes::disk::private_dir;

const DIRECTORY: &str = "/run/quorate-disks";
/// Debian's `/etc/drbd.conf` includes it.
const INCLUDING_FILE: &str = "/etc/drbd.d/quorate.res";
const RECORD_EXTENSION: &str = "json";
/// A link to the disk's directory, whose own path may not be safe in a handler.
const LINK_EXTENSION: &str = "files";

/// A disk that fails is given up, so that the other one serves. Holes stay holes when a new standby is filled.
///
/// A catch-up starts slowly, and then keeps as much in flight as the link carries in 0.2 s. That is how long a write queues
/// behind it, however narrow the link is.
const DISK_OPTIONS: [(&str, &str); 8] = [
    ("on-io-error", "detach"),
    ("al-extents", "1237"),
    ("rs-discard-granularity", "65536"),
    ("resync-rate", "2M"),
    ("c-plan-ahead", "3"),
    ("c-delay-target", "2"),
    ("c-fill-target", "0"),
    ("c-min-rate", "20M"),
];
/// The rates that DRBD takes, in KiB per second.
const RATES_KIB: std::ops::RangeInclusive<u64> = 250..=2 << 20;
/// What blocks are compared by. ext4's metadata ends in its own CRC32C, and so would hide differences from that.
const DIGEST: (&str, &str) = ("verify-alg", "sha256");
/// A silent peer is noticed within 2.5 s, and one whose disk hangs within 9 s. Timeouts are in tenths of a second.
///
/// `timeout` must exceed those 2.5 s: each time a blocked send reaches it, the wait for the peer's answer to a ping starts over.
/// Such a send also holds up all writes for several timeouts after the peer is given up. So the send buffer is as large
/// as DRBD allows.
const NET_OPTIONS: [(&str, &str); 10] = [
    ("protocol", "C"),
    ("ping-int", "1"),
    ("ping-timeout", "15"),
    ("timeout", "30"),
    ("ko-count", "3"),
    ("connect-int", "1"),
    ("sndbuf-size", "10M"),
    ("max-buffers", "8000"),
    ("max-epoch-size", "8000"),
    ("cram-hmac-alg", "sha256"),
];
/// Events that need no reaction, because the agent reads the state.
const IGNORED_EVENTS: [&str; 9] = [
    "unfence-peer",
    "before-resync-source",
    "initial-split-brain",
    "split-brain",
    "out-of-sync",
    "local-io-error",
    "pri-lost",
    "pri-lost-after-sb",
    "pri-on-incon-degr",
];

/// Whether the kernel suspends a primary's writes when it loses the standby.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Guard {
    /// A disk must be like this to become the primary without its peer.
    #[default]
    Off,
    On,
}

impl Guard {
    pub(super) const fn fencing(self) -> &'static str {
        match self {
            Self::Off => "dont-care",
            Self::On => "resource-and-stonith",
        }
    }
}

/// A [`DiskLink`] whose values are safe in commands and rules.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Endpoints {
    pub(super) peer_node: u32,
    pub(super) own: Ipv4Addr,
    pub(super) peer: Ipv4Addr,
    pub(super) port: u16,
    secret: String,
    #[serde(default)]
    pub(super) has_digests: bool,
}

impl Endpoints {
    pub(super) fn of(link: &DiskLink) -> Option<Self> {
        let is_plain =
            !link.secret.is_empty() && link.secret.bytes().all(|byte| byte.is_ascii_alphanumeric());
        Some(Self {
            peer_node: link.peer_node,
            own: link.own_address.parse().ok()?,
            peer: link.peer_address.parse().ok()?,
            port: link.port.try_into().ok()?,
            secret: is_plain.then(|| link.secret.clone())?,
            has_digests: link.has_digests,
        })
    }

    /// Whether both lead to the same disk. Digests can be added to a connection that is up.
    pub(super) fn is_same_link(&self, other: &Self) -> bool {
        *self == Self { has_digests: self.has_digests, ..other.clone() }
    }

    /// As `drbdsetup` takes them.
    pub(super) fn addresses(&self) -> String {
        let Self { own, peer, port, .. } = self;
        format!("ipv4:{own}:{port} ipv4:{peer}:{port}")
    }

    pub(super) fn flags(&self) -> String {
        format!("{} --shared-secret={}", flags(&net_options(Some(self))), self.secret)
    }
}

/// A disk that the kernel has. An agent that is restarted or upgraded reads this, so fields can only be added.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Attachment {
    pub(super) id: String,
    pub(super) directory: PathBuf,
    pub(super) minor: u32,
    pub(super) data_loop: PathBuf,
    pub(super) metadata_loop: PathBuf,
    pub(super) guard: Guard,
    /// Those of the last attempt to connect.
    pub(super) endpoints: Option<Endpoints>,
    /// The most KiB per second of a catch-up or a comparison. 0 if the disk has the settings of an earlier release.
    #[serde(default)]
    pub(super) rate_kib: u64,
    /// Those of the files that the loop devices have.
    #[serde(default)]
    pub(super) inodes: Option<[u64; 2]>,
}

/// The rate for DRBD that is nearest to a limit in bytes per second, of which 0 is none.
pub(super) fn rate_kib(limit: u64) -> u64 {
    if limit == 0 { *RATES_KIB.end() } else { (limit >> 10).clamp(*RATES_KIB.start(), *RATES_KIB.end()) }
}

fn net_options(endpoints: Option<&Endpoints>) -> Vec<(&'static str, &'static str)> {
    let digest = endpoints.is_some_and(|ends| ends.has_digests).then_some(DIGEST);
    NET_OPTIONS.into_iter().chain(digest).collect()
}

fn flags(options: &[(&str, &str)]) -> String {
    Vec::from_iter(options.iter().map(|(name, value)| format!("--{name}={value}"))).join(" ")
}

fn statements(options: &[(&str, &str)]) -> String {
    Vec::from_iter(options.iter().map(|(name, value)| format!("{name} {value};"))).join(" ")
}

pub(super) fn digest_flag() -> String {
    flags(&[DIGEST])
}

pub(super) fn disk_flags(rate_kib: u64) -> String {
    format!("{} --c-max-rate={rate_kib}k", flags(&DISK_OPTIONS))
}

pub(super) fn resource_name(id: &str) -> String {
    format!("quorate-{id}")
}

fn file(id: &str, extension: &str) -> PathBuf {
    Path::new(DIRECTORY).join(format!("{id}.{extension}"))
}

/// The IDs of the disks that the kernel has, of any agent of this machine.
pub(super) fn running_disks() -> Vec<String> {
    let files = fs::read_dir(DIRECTORY).into_iter().flatten().flatten().map(|entry| entry.path());
    let records =
        files.filter(|file| file.extension().is_some_and(|extension| extension == RECORD_EXTENSION));
    records.filter_map(|file| Some(file.file_stem()?.to_str()?.to_owned())).collect()
}

/// Has `drbdadm` read the resource files.
pub(super) fn include() -> io::Result<()> {
    let line = format!("include \"{DIRECTORY}/*.res\";\n");
    if fs::read_to_string(INCLUDING_FILE).is_ok_and(|text| text == line) {
        return Ok(());
    }
    Path::new(INCLUDING_FILE).parent().map_or(Ok(()), fs::create_dir_all)?;
    durable::replace(INCLUDING_FILE.as_ref(), line.as_bytes())
}

/// Undoes [`include()`].
pub(super) fn exclude() {
    let _absent = fs::remove_file(INCLUDING_FILE);
}

impl Attachment {
    pub(super) fn load(id: &str) -> Option<Self> {
        serde_json::from_slice(&fs::read(file(id, RECORD_EXTENSION)).ok()?).ok()
    }

    pub(super) fn save(&self) -> io::Result<()> {
        private_dir(DIRECTORY.as_ref())?;
        let link = file(&self.id, LINK_EXTENSION);
        if !fs::read_link(&link).is_ok_and(|target| target == self.directory) {
            let _absent = fs::remove_file(&link);
            std::os::unix::fs::symlink(&self.directory, link)?;
        }
        let host = nix::unistd::gethostname()?;
        durable::replace_private(&file(&self.id, "res"), self.resource(&host.to_string_lossy()).as_bytes())?;
        durable::replace_private(&file(&self.id, RECORD_EXTENSION), &serde_json::to_vec(self)?)
    }

    pub(super) fn forget(&self) {
        for extension in ["res", LINK_EXTENSION, RECORD_EXTENSION] {
            let _absent = fs::remove_file(file(&self.id, extension));
        }
    }

    pub(super) fn device(&self) -> PathBuf {
        format!("/dev/drbd{}", self.minor).into()
    }

    /// It has all the kernel's settings, so that an operator's `drbdadm adjust all` changes none.
    fn resource(&self, host: &str) -> String {
        let name = resource_name(&self.id);
        let ignored = statements(&IGNORED_EVENTS.map(|event| (event, "\"exit 0\"")));
        let directory = file(&self.id, LINK_EXTENSION);
        let handler = |script: String| format!("\"cd {} && {script}\"", directory.display());
        let catch_up = statements(&[
            ("before-resync-target", &handler(handler_before())),
            ("after-resync-target", &handler(handler_after())),
        ]);
        let disk = statements(&DISK_OPTIONS);
        let fencing = self.guard.fencing();
        let rate = self.rate_kib.max(*RATES_KIB.start());
        let net = statements(&net_options(self.endpoints.as_ref()));
        let secret = self.endpoints.as_ref().map_or("none", |ends| &ends.secret);
        // The file is invalid without two addresses that no other resource has.
        let [high, low] = (self.minor as u16).to_be_bytes();
        let unconnected = [1, 2].map(|last| format!("127.{high}.{low}.{last}:1"));
        let connected =
            |ends: &Endpoints| [ends.own, ends.peer].map(|address| format!("{address}:{}", ends.port));
        let [own, peer] = self.endpoints.as_ref().map_or(unconnected, connected);
        let devices = format!(
            "device minor {}; disk {}; meta-disk {};",
            self.minor,
            self.data_loop.display(),
            self.metadata_loop.display()
        );
        // Without quotes, a host name such as `proxy` or `101` is another token.
        // A handler that fails leaves the writes suspended, until the agent has asked the cluster.
        format!(
            "resource {name} {{
  handlers {{ fence-peer \"exit 1\"; {catch_up} {ignored} }}
  disk {{ fencing {fencing}; c-max-rate {rate}k; {disk} }}
  net {{ shared-secret \"{secret}\"; {net} }}
  on \"{host}\" {{ {devices} address ipv4 {own}; }}
  on peer-of-{name} {{ {devices} address ipv4 {peer}; }}
}}
"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_text_from_an_order_reaches_a_command() {
        let link = DiskLink {
            peer_node: 2,
            own_address: "10.210.1.1".into(),
            peer_address: "10.210.2.1".into(),
            port: 61500,
            secret: "a1".into(),
            has_digests: true,
        };
        let addresses = Endpoints::of(&link).map(|ends| ends.addresses());
        assert_eq!(addresses.as_deref(), Some("ipv4:10.210.1.1:61500 ipv4:10.210.2.1:61500"));
        for bad in [
            DiskLink { secret: "a\"; }".into(), ..link.clone() },
            DiskLink { secret: String::new(), ..link.clone() },
            DiskLink { peer_address: "10.0.0.1 accept".into(), ..link.clone() },
            DiskLink { port: 1 << 16, ..link.clone() },
        ] {
            assert_eq!(Endpoints::of(&bad), None);
        }
    }
}
