//! How the data directories of well-known databases are recognised.

/// A directory that has all the names of one of these lists is a database.
pub(crate) const MARKERS: [&[&str]; 8] = [
    // PostgreSQL
    &["PG_VERSION"],
    // MySQL and MariaDB
    &["ibdata1"],
    &["aria_log_control"],
    // MongoDB
    &["WiredTiger"],
    // LevelDB and RocksDB
    &["CURRENT", "LOCK"],
    // etcd
    &["wal", "snap"],
    // Prometheus
    &["wal", "chunks_head"],
    // Redis
    &["appendonly.aof.manifest"],
];
