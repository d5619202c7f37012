//! Reads the state of a DRBD 8.4 device, which takes no program.

use std::collections::BTreeMap;
use std::{fs, io};

use quorate_model::disk::{Data, Link, Peer};

use super::tools::STATUS_FILE;

const SECTOR_BYTES: u64 = 512;
/// The states of a connection that is being lost or sought.
const CONNECTING: [&str; 9] = [
    "Unconnected",
    "Timeout",
    "BrokenPipe",
    "NetworkFailure",
    "ProtocolError",
    "TearDown",
    "WFConnection",
    "WFReportParams",
    "Disconnecting",
];
/// Those in which this disk gets what it lacks, or is about to.
const RECEIVING: [&str; 5] = ["StartingSyncT", "WFBitMapT", "WFSyncUUID", "SyncTarget", "PausedSyncT"];
/// Those in which the other disk does.
const SENDING: [&str; 4] = ["StartingSyncS", "WFBitMapS", "SyncSource", "PausedSyncS"];

/// What the kernel says about a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Status {
    pub(super) is_primary: bool,
    pub(super) data: Data,
    pub(super) link: Link,
    pub(super) is_suspended: bool,
    /// While the other disk catches up, what it still lacks.
    pub(super) unsent_bytes: Option<u64>,
    /// What a comparison has found to differ.
    pub(super) differing_bytes: u64,
    pub(super) is_comparing: bool,
    /// Whether a flush has failed. DRBD only logs that, stops flushing, and acknowledges the writes that were lost.
    pub(super) has_lost_writes: bool,
    /// Whether its own disk has requests to answer.
    pub(super) has_local_requests: bool,
    /// Changes with each write to its own disk.
    pub(super) written_kib: u64,
}

/// `None` if the kernel has no such device.
pub(super) fn status(minor: u32) -> Option<Status> {
    all().remove(&minor)
}

/// All devices, by their numbers.
pub(super) fn all() -> BTreeMap<u32, Status> {
    parse(&fs::read_to_string(STATUS_FILE).unwrap_or_default())
}

/// Whether any resource has this device number.
pub(super) fn is_taken(minor: u32) -> bool {
    fs::exists(format!("/sys/block/drbd{minor}")).unwrap_or(true)
}

/// The size of a device.
pub(super) fn size_bytes(minor: u32) -> Option<u64> {
    Some(number(&format!("/sys/block/drbd{minor}/size"))? * SECTOR_BYTES)
}

/// A counter of the file system on a device. `None` unless it is mounted somewhere.
pub(super) fn file_system_counter(minor: u32, name: &str) -> Option<u64> {
    number(&format!("/sys/fs/ext4/drbd{minor}/{name}"))
}

/// Whether the file system on a device refuses writes. After an error, kernels from 6.15 on say so by an option of its own.
pub(super) fn is_read_only(minor: u32) -> bool {
    let options = fs::read_to_string(format!("/proc/fs/ext4/drbd{minor}/options")).unwrap_or_default();
    options.lines().any(|option| matches!(option, "ro" | "emergency_ro" | "shutdown"))
}

/// Withholds this many blocks of the file system on a device from all writers, including root.
pub(super) fn withhold_blocks(minor: u32, blocks: u64) -> io::Result<()> {
    fs::write(format!("/sys/fs/ext4/drbd{minor}/reserved_clusters"), blocks.to_string())
}

fn number(file: &str) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

fn parse(text: &str) -> BTreeMap<u32, Status> {
    let device = |(states, counters): (&str, &str)| {
        let (minor, states) = states.split_once(':')?;
        Some((minor.trim().parse().ok()?, parse_device(states, counters)?))
    };
    text.lines().zip(text.lines().skip(1).chain([""])).filter_map(device).collect()
}

fn field<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split_ascii_whitespace().find_map(|word| word.strip_prefix(name))
}

fn parse_device(states: &str, counters: &str) -> Option<Status> {
    let connection = field(states, "cs:")?;
    let counter = |name| field(counters, name).and_then(|number| number.parse().ok()).unwrap_or(0u64);
    // A device with neither a disk nor a connection shows no more.
    let (role, peer_role) = field(states, "ro:").and_then(|both| both.split_once('/')).unwrap_or_default();
    let (disk, peer_disk) = field(states, "ds:").and_then(|both| both.split_once('/')).unwrap_or_default();
    let is_sending = SENDING.contains(&connection);
    let is_comparing = connection == "VerifyS";
    let out_of_sync_bytes = counter("oos:") << 10;
    let is_settled =
        role == "Primary" && peer_disk == "UpToDate" && (is_comparing || connection == "Connected");
    let differing_bytes = if is_settled { out_of_sync_bytes } else { 0 };
    let link = match connection {
        "StandAlone" | "Unconfigured" => Link::None,
        _ if CONNECTING.contains(&connection) => Link::Connecting,
        _ => Link::Connected(Peer {
            is_primary: peer_role == "Primary",
            is_up_to_date: peer_disk == "UpToDate" && !is_sending && differing_bytes == 0,
            differs: differing_bytes > 0 && !is_comparing,
        }),
    };
    let data = match disk {
        "" | "Diskless" | "Failed" => Data::Failed,
        "UpToDate" | "Consistent" if !RECEIVING.contains(&connection) => Data::UpToDate,
        "Outdated" if !RECEIVING.contains(&connection) => Data::Outdated,
        _ => Data::Inconsistent,
    };
    Some(Status {
        is_primary: role == "Primary",
        data,
        link,
        is_suspended: !role.is_empty() && states.split_ascii_whitespace().last()?.starts_with('s'),
        unsent_bytes: is_sending.then_some(out_of_sync_bytes),
        differing_bytes,
        is_comparing,
        has_lost_writes: data != Data::Failed && field(counters, "wo:").is_some_and(|mode| mode != "f"),
        has_local_requests: counter("lo:") > 0,
        written_kib: counter("dw:"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "version: 8.4.11 (api:1/proto:86-101)
srcversion: 059B1B470318F053F5077D5
 0: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r-----
    ns:0 nr:8 dw:8 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0

61500: cs:WFConnection ro:Primary/Unknown ds:UpToDate/DUnknown C s-----
    ns:0 nr:0 dw:4364 dr:1125 al:14 bm:0 lo:0 pe:0 ua:0 ap:1 ep:1 wo:f oos:0
61501: cs:WFBitMapS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:0 nr:0 dw:4364 dr:1125 al:14 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:2048
61502: cs:WFBitMapT ro:Secondary/Primary ds:UpToDate/UpToDate C r-----
    ns:0 nr:0 dw:0 dr:0 al:8 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:2048
61503: cs:Unconfigured
61504: cs:StandAlone ro:Primary/Unknown ds:Diskless/DUnknown   r-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:0
61505: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate C r-----
    ns:0 nr:8 dw:8 dr:0 al:0 bm:0 lo:2 pe:0 ua:0 ap:0 ep:1 wo:d oos:0
61506: cs:VerifyS ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:8 nr:0 dw:8 dr:900 al:0 bm:0 lo:0 pe:9 ua:0 ap:0 ep:1 wo:f oos:4
\t[>....................] verified:  0.1% (4092/4096)M
\tfinish: 0:10:00 speed: 900 (900) want: 4,096 K/sec
61507: cs:Connected ro:Primary/Secondary ds:UpToDate/UpToDate C r-----
    ns:8 nr:0 dw:8 dr:900 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:4
";

    #[test]
    fn a_disk_that_is_about_to_catch_up_does_not_count_as_up_to_date() {
        let connected =
            |is_primary, is_up_to_date| Link::Connected(Peer { is_primary, is_up_to_date, differs: false });
        for (minor, is_primary, data, link, is_suspended, unsent_bytes) in [
            (0, false, Data::UpToDate, connected(true, true), false, None),
            (61500, true, Data::UpToDate, Link::Connecting, true, None),
            (61501, true, Data::UpToDate, connected(false, false), false, Some(2 << 20)),
            (61502, false, Data::Inconsistent, connected(true, true), false, None),
            (61503, false, Data::Failed, Link::None, false, None),
            (61504, true, Data::Failed, Link::None, false, None),
        ] {
            let found = parse(TEXT)[&minor];
            assert_eq!(
                found,
                Status { is_primary, data, link, is_suspended, unsent_bytes, ..found },
                "{minor}"
            );
            assert!(!found.has_lost_writes, "{minor}");
        }
        assert_eq!(parse(TEXT).len(), 9);
    }

    #[test]
    fn a_failed_flush_and_differing_blocks_are_seen_behind_up_to_date() {
        let all = parse(TEXT);
        assert!(all[&61505].has_lost_writes && all[&61505].has_local_requests);
        for (minor, differs) in [(61506, false), (61507, true)] {
            assert_eq!(
                all[&minor].link,
                Link::Connected(Peer { is_primary: false, is_up_to_date: false, differs })
            );
            assert_eq!(all[&minor].differing_bytes, 4096);
        }
    }
}
