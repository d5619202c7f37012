//! Records which inodes and names of a file system change, with fanotify.
//!
//! The mark covers the whole file system. Unlike a watch on each directory, it has no limit, misses no new directory, and names the
//! inode, so a write through any hard link shows. All trees on one file system share it, so a write costs one event.
//!
//! No event announces a write through a memory mapping or with AIO. Such a file is still open, or its closing is an event.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Mutex, Weak};

use nix::sys::fanotify::{EventFFlags, Fanotify, InitFlags, MarkFlags, MaskFlags};
use rustix::io::Errno;

use crate::BUFFER_SIZE;
use crate::node::Node;
use crate::root::is_normal;

/// `FAN_REPORT_FID | FAN_REPORT_DFID_NAME`, which need Linux 5.9.
const REPORT_HANDLES: u32 = 0x200 | 0xc00;
/// The types of an event's records: the handle of the object, and that of its directory with its name.
const OBJECT: u8 = 1;
const DIRECTORY_AND_NAME: u8 = 2;
const NAME_EVENTS: MaskFlags = MaskFlags::FAN_CREATE.union(MaskFlags::FAN_DELETE).union(MaskFlags::FAN_MOVE);
const INODE_EVENTS: MaskFlags =
    MaskFlags::FAN_MODIFY.union(MaskFlags::FAN_ATTRIB).union(MaskFlags::FAN_CLOSE_WRITE);
/// A tree that is further behind is scanned in full.
const MAX_CHANGES: usize = 1 << 16;

/// By device.
static LOGS: Mutex<BTreeMap<u64, Weak<Mutex<Log>>>> = Mutex::new(BTreeMap::new());

/// The low half of an inode number. Two inodes with the same key only cost a needless look.
pub(super) type InodeKey = u32;

pub(super) fn inode_key(inode: u64) -> InodeKey {
    inode as InodeKey
}

/// Where the handles of a file system have the inode number. Only local ones are listed, since no other reports every change.
#[derive(Clone, Copy)]
struct Layout {
    handle_types: &'static [u32],
    offset: usize,
}

impl Layout {
    fn of(file_system: u32) -> Option<Self> {
        let (handle_types, offset): (&'static [u32], usize) = match file_system {
            // ext4 and F2FS
            0xef53 | 0xf2f5_2010 => (&[1], 0),
            // XFS
            0x5846_5342 => (&[1, 0x81], 0),
            // Btrfs
            0x9123_683e => (&[0x4d], 0),
            // tmpfs
            0x0102_1994 => (&[1], 4),
            _ => return None,
        };
        cfg!(target_endian = "little").then_some(Self { handle_types, offset })
    }

    /// The inode in a `fanotify_event_info_fid`, and the name that follows it.
    fn read(self, record: &[u8]) -> Option<(InodeKey, &[u8])> {
        let handle_length = u32::from_ne_bytes(field(record, 12)?) as usize;
        let handle_type = u32::from_ne_bytes(field(record, 16)?);
        let (handle, rest) = record.get(20..)?.split_at_checked(handle_length)?;
        let inode = u32::from_ne_bytes(field(handle, self.offset)?);
        let name = rest.split(|&byte| byte == 0).next()?;
        self.handle_types.contains(&handle_type).then_some((inode, name))
    }
}

fn field<const LENGTH: usize>(bytes: &[u8], offset: usize) -> Option<[u8; LENGTH]> {
    bytes.get(offset..)?.first_chunk().copied()
}

/// An inode that has changed, and for a directory perhaps the name that has come or gone.
type Change = (InodeKey, Option<Box<[u8]>>);

/// The latest changes of one file system.
struct Log {
    group: Fanotify,
    layout: Layout,
    changes: VecDeque<Change>,
    /// The number of the oldest change that is still known.
    first: u64,
}

impl Log {
    fn open(directory: &Node) -> Option<Self> {
        let layout = Layout::of(rustix::fs::fstatfs(directory).ok()?.f_type as u32)?;
        let flags =
            InitFlags::FAN_CLOEXEC | InitFlags::FAN_NONBLOCK | InitFlags::from_bits_retain(REPORT_HANDLES);
        let group = Fanotify::init(flags, EventFFlags::O_RDONLY).ok()?;
        let scope = MarkFlags::FAN_MARK_ADD | MarkFlags::FAN_MARK_FILESYSTEM;
        group.mark(scope, NAME_EVENTS | INODE_EVENTS | MaskFlags::FAN_ONDIR, directory, Some(".")).ok()?;
        Some(Self { group, layout, changes: VecDeque::new(), first: 0 })
    }

    /// Unmounting removes the mark without an event, and the device's number may be used again.
    fn is_marked(&self) -> bool {
        let marks = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", self.group.as_raw_fd()));
        marks.is_ok_and(|marks| marks.contains("fanotify sdev:"))
    }

    fn end(&self) -> u64 {
        self.first + self.changes.len() as u64
    }

    /// Takes in every event that the kernel has queued. After a gap, no earlier position is valid.
    fn catch_up(&mut self) {
        let mut buffer = vec![0; BUFFER_SIZE];
        let limit = self.end() + MAX_CHANGES as u64;
        let mut is_complete = true;
        loop {
            match rustix::io::read(&self.group, buffer.as_mut_slice()) {
                Ok(length) if self.end() < limit => is_complete &= self.parse(&buffer[..length]).is_some(),
                Err(Errno::INTR) => {}
                Err(Errno::AGAIN) => break,
                Ok(_) | Err(_) => {
                    is_complete = false;
                    break;
                }
            }
        }
        if !is_complete {
            self.first = self.end() + 1;
            self.changes.clear();
        }
    }

    /// Each event is a `fanotify_event_metadata` and its records. `None` if one cannot be read, or stands for lost ones.
    fn parse(&mut self, mut events: &[u8]) -> Option<()> {
        while !events.is_empty() {
            let (event, later) = events.split_at_checked(u32::from_ne_bytes(field(events, 0)?) as usize)?;
            events = later;
            let mask = MaskFlags::from_bits_retain(u64::from_ne_bytes(field(event, 8)?));
            if mask.contains(MaskFlags::FAN_Q_OVERFLOW) {
                return None;
            }
            let mut records = event.get(u16::from_ne_bytes(field(event, 6)?).into()..)?;
            let mut object = None;
            let mut place = None;
            while !records.is_empty() {
                let (record, rest) =
                    records.split_at_checked(u16::from_ne_bytes(field(records, 2)?).into())?;
                records = rest;
                match *record.first()? {
                    OBJECT => object = Some(self.layout.read(record)?.0),
                    DIRECTORY_AND_NAME => place = Some(self.layout.read(record)?),
                    _ => return None,
                }
            }
            match (object, place) {
                (None, None) => return None,
                (Some(_), _) if !mask.intersects(NAME_EVENTS) => {}
                // A directory's own change has the name `.`.
                _ => self
                    .push(place.map(|(directory, name)| (directory, is_normal(name).then(|| name.into())))?),
            }
            if let Some(inode) = object {
                self.push((inode, None));
            }
        }
        Some(())
    }

    fn push(&mut self, change: Change) {
        if self.changes.len() == MAX_CHANGES {
            self.changes.pop_front();
            self.first += 1;
        }
        self.changes.push_back(change);
    }
}

/// What has changed between two positions, anywhere on the file system.
#[derive(Default)]
pub(super) struct Changes {
    pub(super) inodes: BTreeSet<InodeKey>,
    /// The names that have come or gone in those that are directories.
    pub(super) names: BTreeMap<InodeKey, BTreeSet<Vec<u8>>>,
}

/// A moment in the changes of a file system, which are recorded for as long as any position exists.
#[derive(Clone)]
pub(super) struct Position {
    log: Arc<Mutex<Log>>,
    device: u64,
    number: u64,
}

impl fmt::Debug for Position {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "change {} of device {}", self.number, self.device)
    }
}

impl Position {
    /// `None` if the kernel, the file system or the rights of this process do not allow it.
    pub(super) fn now(directory: &Node, device: u64) -> Option<Self> {
        let mut logs = LOGS.lock().ok()?;
        logs.retain(|_, log| log.strong_count() > 0);
        let shared = logs.get(&device).and_then(Weak::upgrade);
        let log = match shared.filter(|log| log.lock().is_ok_and(|log| log.is_marked())) {
            Some(log) => log,
            None => Arc::new(Mutex::new(Log::open(directory)?)),
        };
        logs.insert(device, Arc::downgrade(&log));
        let number = {
            let mut log = log.lock().ok()?;
            log.catch_up();
            log.end()
        };
        Some(Self { log, device, number })
    }

    /// Whether some of the changes since then are unknown by now.
    pub(super) fn is_lost(&self) -> bool {
        let Ok(mut log) = self.log.lock() else { return true };
        log.catch_up();
        self.number < log.first
    }

    /// The changes up to a later position, unless some are unknown.
    pub(super) fn changes_until(&self, later: &Self) -> Option<Changes> {
        let log = self.log.lock().ok().filter(|_| Arc::ptr_eq(&self.log, &later.log))?;
        let start = self.number.checked_sub(log.first)? as usize;
        let end = later.number.checked_sub(log.first)? as usize;
        let mut changes = Changes::default();
        for (inode, name) in log.changes.iter().take(end).skip(start) {
            changes.inodes.insert(*inode);
            if let Some(name) = name {
                changes.names.entry(*inode).or_default().insert(name.to_vec());
            }
        }
        Some(changes)
    }
}
