//! `/config`: the settings in effect, by the names that the configuration file has for them.

use quorate_base::time::format_duration;
use serde_json::{Value, json};

use crate::config::{Address, ManagerConfig};

/// Renders all settings. The destructuring is exhaustive, so each new field forces a decision: a secret must be
/// shown only as set or unset.
pub(crate) fn of(config: &ManagerConfig) -> Value {
    let ManagerConfig {
        name,
        zone,
        data_dir,
        disk_reserve,
        api,
        drain,
        agents,
        raft,
        admin,
        managers,
        join,
        consensus,
        security,
        settings,
        suspect_for,
        resync,
        compare,
        watches,
        backup,
        version,
        log: _,
    } = config;
    let at = |address: &Address| json!({ "listen": address.listen, "advertise": address.advertise });
    let timers = consensus.timers;
    let mut all = json!({
        "version": version,
        "node": { "name": name.as_str(), "data_dir": data_dir, "disk_reserve": disk_reserve },
        "api": at(api),
        "agents": at(agents),
        "raft": at(raft),
        "admin": at(admin),
        "cluster": {
            "managers": managers.iter().map(|(name, at)| (name.as_str(), at)).collect::<Vec<_>>(),
            "join": join,
        },
        "tls": { "mode": security.to_string() },
        // These apply only to a new cluster.
        "scheduler": { "strategy": settings.strategy.as_str() },
        "nodes": {
            "lease": format_duration(settings.node_lease),
            "orphan_after": format_duration(settings.orphan_after),
            "resync": format_duration(*resync),
        },
        "tasks": { "history": settings.task_history },
        "watches": { "open": watches.open, "revisions": watches.revisions, "bytes": watches.bytes },
    });
    if let Some(zone) = zone {
        all["node"]["zone"] = zone.as_str().into();
    }
    if let Some(wait) = suspect_for {
        all["nodes"]["suspect_for"] = format_duration(*wait).into();
    }
    if let Some(backup) = backup {
        all["backup"] =
            json!({ "dir": backup.dir, "every": format_duration(backup.every), "keep": backup.keep });
    }
    all["api"]["drain_delay"] = format_duration(*drain).into();
    all["raft"]["heartbeat"] = format_duration(timers.heartbeat).into();
    all["raft"]["election_timeout"] =
        json!([format_duration(timers.election_min), format_duration(timers.election_max)]);
    all["raft"]["compare_every"] = format_duration(*compare).into();
    all["raft"]["snapshot_every"] = consensus.snapshot_every.into();
    all
}
