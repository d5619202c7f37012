//! The header file, which identifies a data directory's owner.

use std::fmt::Write as _;
use std::io;
use std::sync::{Arc, Mutex};

use quorate_base::ClusterId;
use quorate_base::sync::lock;

use crate::StorageError;
use crate::files::{Files, replace};

/// The header's file name.
pub(crate) const HEADER: &str = "header";

/// The version of the directory's layout that this build reads and writes.
pub const DATA_VERSION: u32 = 1;

/// Prefix of the epoch that retired a store.
const RETIRED: &str = "retired ";

/// Who a data directory belongs to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// Version of the directory's layout.
    pub version: u32,
    /// The manager's configured name.
    pub node: String,
    /// The Raft id, drawn when the store was made. Never used for another store.
    pub raft_id: u64,
    /// The cluster, once this manager has joined or formed one.
    pub cluster: Option<ClusterId>,
    /// The cluster's epoch, raised by disaster recovery.
    pub epoch: u64,
    /// Whether the log store was created. From then on a missing one is damage:
    /// it may have held votes.
    pub(crate) ready: bool,
    /// The epoch in which the cluster was recovered without this directory, which must not be used again.
    pub retired: Option<u64>,
}

impl Header {
    fn encode(&self) -> String {
        let cluster = self.cluster.map_or_else(|| "-".to_owned(), |c| c.to_string());
        let store = match self.retired {
            Some(epoch) => format!("{RETIRED}{epoch}"),
            None if self.ready => "ready".to_owned(),
            None => "new".to_owned(),
        };
        let mut text = format!(
            "quorate-data {}\nnode {}\nraft-id {:016x}\ncluster {cluster}\nepoch {}\nstore {store}\n",
            self.version, self.node, self.raft_id, self.epoch,
        );
        let crc = crc32fast::hash(text.as_bytes());
        // Writing to a string can't fail.
        let _ = writeln!(text, "crc32 {crc:08x}");
        text
    }

    /// Reads a header; the error says what is wrong with it.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Header, String> {
        let text = std::str::from_utf8(bytes).map_err(|e| format!("it is not text: {e}"))?;
        let (body, crc) = text.rsplit_once("crc32 ").ok_or("its checksum is missing")?;
        if format!("{:08x}", crc32fast::hash(body.as_bytes())) != crc.trim() {
            return Err("checksum mismatch".to_owned());
        }
        let mut lines = body.lines();
        let mut field = |name: &'static str| {
            let line = lines.next().and_then(|l| l.split_once(' '));
            line.filter(|(n, _)| *n == name).map(|(_, v)| v).ok_or(format!("its line {name:?} is missing"))
        };
        let number = |name: &str, text: &str, radix| {
            u64::from_str_radix(text, radix).map_err(|e| format!("invalid {name} {text:?}: {e}"))
        };
        let version = number("version", field("quorate-data")?, 10)? as u32;
        let node = field("node")?.to_owned();
        let raft_id = number("raft-id", field("raft-id")?, 16)?;
        let cluster = match field("cluster")? {
            "-" => None,
            id => Some(id.parse().map_err(|e| format!("its cluster is invalid: {e}"))?),
        };
        let epoch = number("epoch", field("epoch")?, 10)?;
        let store = field("store")?;
        let retired = store.strip_prefix(RETIRED).map(|by| number("epoch", by, 10)).transpose()?;
        let ready = store == "ready" || retired.is_some();
        Ok(Header { version, node, raft_id, cluster, epoch, ready, retired })
    }
}

/// The header and its durable file. A cheap handle.
#[derive(Debug, Clone)]
pub struct HeaderStore {
    files: Arc<dyn Files>,
    header: Arc<Mutex<Header>>,
    /// Serializes changes. `header` is never locked across a flush, because async workers read it.
    changing: Arc<Mutex<()>>,
}

impl HeaderStore {
    pub(crate) fn new(files: Arc<dyn Files>, header: Header) -> HeaderStore {
        HeaderStore { files, header: Arc::new(Mutex::new(header)), changing: Arc::default() }
    }

    /// The header as stored.
    pub fn get(&self) -> Header {
        lock(&self.header).clone()
    }

    /// The cluster, once known.
    pub fn cluster(&self) -> Option<ClusterId> {
        lock(&self.header).cluster
    }

    /// The cluster's epoch; 0 while it is formed.
    pub fn epoch(&self) -> u64 {
        lock(&self.header).epoch
    }

    /// Persists this manager's cluster. With epoch 0, bootstrap is in progress and the cluster may still
    /// change. Blocks.
    ///
    /// # Errors
    /// If the header names another cluster, or writing fails.
    pub fn join_cluster(&self, cluster: ClusterId, epoch: u64) -> Result<(), StorageError> {
        let _changing = lock(&self.changing);
        let current = self.get();
        if current.cluster == Some(cluster) && current.epoch == epoch {
            return Ok(());
        }
        if let Some(other) = current.cluster.filter(|c| *c != cluster && current.epoch != 0) {
            let path = self.files.path(HEADER).display().to_string();
            return Err(StorageError::damaged(path, format!("it belongs to cluster {other}, not {cluster}")));
        }
        self.write(Header { cluster: Some(cluster), epoch, ..current })
    }

    /// Persists that `epoch` superseded this store, so that it cannot be opened again. Blocks.
    ///
    /// # Errors
    /// If writing fails.
    pub fn retire(&self, epoch: u64) -> Result<(), StorageError> {
        let _changing = lock(&self.changing);
        self.write(Header { retired: Some(epoch), ..self.get() })
    }

    /// Replaces the header. Once the store is open, the caller must hold `changing`.
    pub(crate) fn write(&self, header: Header) -> Result<(), StorageError> {
        replace(&*self.files, HEADER, header.encode().as_bytes())
            .map_err(|e| StorageError::io_at("writing the header", self.files.path(HEADER), e))?;
        *lock(&self.header) = header;
        Ok(())
    }
}

/// Reads the header of a directory; `None` if it has none.
pub(crate) fn read(files: &dyn Files) -> io::Result<Option<Vec<u8>>> {
    crate::files::read(files, HEADER)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        let cluster = Some(ClusterId::from_u128(7));
        let node = "m 1".to_owned();
        let raft_id = u64::MAX;
        Header { version: 1, node, raft_id, cluster, epoch: 3, ready: true, retired: None }
    }

    #[test]
    fn a_header_reads_back() {
        for (cluster, retired) in [(None, None), (header().cluster, None), (header().cluster, Some(7))] {
            let h = Header { cluster, retired, ..header() };
            assert_eq!(Header::decode(h.encode().as_bytes()).unwrap(), h);
        }
    }

    #[test]
    fn damage_is_named() {
        let text = header().encode();
        let changed = text.replace("epoch 3", "epoch 4");
        assert_eq!(Header::decode(changed.as_bytes()).unwrap_err(), "checksum mismatch");
        assert_eq!(Header::decode(&text.as_bytes()[..20]).unwrap_err(), "its checksum is missing");
        assert!(Header::decode(&[0xff, 0xfe]).unwrap_err().starts_with("it is not text"));
    }
}
