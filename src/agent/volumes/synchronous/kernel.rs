//! Reads the state of a DRBD 8.4 device, which takes no program.

use std::fs;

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
}

/// `None` if the kernel has no such device.
pub(super) fn status(minor: u32) -> Option<Status> {
    parse(&fs::read_to_string(STATUS_FILE).ok()?, minor)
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

fn number(file: &str) -> Option<u64> {
    fs::read_to_string(file).ok()?.trim().parse().ok()
}

fn parse(text: &str, minor: u32) -> Option<Status> {
    let start = format!("{minor}:");
    let mut lines = text.lines().skip_while(|line| line.split_whitespace().next() != Some(&start));
    let words: Vec<&str> = lines.next()?.split_whitespace().collect();
    let field = |name: &str| words.iter().find_map(|word| word.strip_prefix(name));
    let connection = field("cs:")?;
    // A device with neither a disk nor a connection shows no more.
    let (role, peer_role) = field("ro:").and_then(|both| both.split_once('/')).unwrap_or_default();
    let (disk, peer_disk) = field("ds:").and_then(|both| both.split_once('/')).unwrap_or_default();
    let is_sending = SENDING.contains(&connection);
    let link = match connection {
        "StandAlone" | "Unconfigured" => Link::None,
        _ if CONNECTING.contains(&connection) => Link::Connecting,
        _ => Link::Connected(Peer {
            is_primary: peer_role == "Primary",
            is_up_to_date: peer_disk == "UpToDate" && !is_sending,
        }),
    };
    let data = match disk {
        "" | "Diskless" | "Failed" => Data::Failed,
        "UpToDate" | "Consistent" if !RECEIVING.contains(&connection) => Data::UpToDate,
        "Outdated" if !RECEIVING.contains(&connection) => Data::Outdated,
        _ => Data::Inconsistent,
    };
    let out_of_sync =
        lines.next().and_then(|line| line.split_whitespace().find_map(|word| word.strip_prefix("oos:")));
    let unsent_kib: Option<u64> = out_of_sync.and_then(|number| number.parse().ok());
    Some(Status {
        is_primary: role == "Primary",
        data,
        link,
        is_suspended: field("ro:").is_some() && words.last()?.starts_with('s'),
        unsent_bytes: unsent_kib.filter(|_| is_sending).map(|kib| kib << 10),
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
";

    #[test]
    fn a_disk_that_is_about_to_catch_up_does_not_count_as_up_to_date() {
        let connected = |is_primary, is_up_to_date| Link::Connected(Peer { is_primary, is_up_to_date });
        for (minor, is_primary, data, link, is_suspended, unsent_bytes) in [
            (0, false, Data::UpToDate, connected(true, true), false, None),
            (61500, true, Data::UpToDate, Link::Connecting, true, None),
            (61501, true, Data::UpToDate, connected(false, false), false, Some(2 << 20)),
            (61502, false, Data::Inconsistent, connected(true, true), false, None),
            (61503, false, Data::Failed, Link::None, false, None),
            (61504, true, Data::Failed, Link::None, false, None),
        ] {
            let expected = Status { is_primary, data, link, is_suspended, unsent_bytes };
            assert_eq!(parse(TEXT, minor), Some(expected), "{minor}");
        }
        assert_eq!(parse(TEXT, 6150), None);
    }
}
